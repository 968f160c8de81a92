package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// "epaxos member survivor" chooses the replica from which to continue after the loss of a quorum. People must not do
// that by hand, because the numbers of executed commands begin at 0 in each epoch.

const survivorHelp = `Names the replica from which to continue if the quorum is lost for good, with
"epaxos member force-new-cluster". First start every replica whose disk has survived, because
only those that respond are compared. It changes nothing.

The best one is in the latest epoch, and has executed the most commands there. A learner counts
no commands, so it is only chosen if no voter is in its epoch. The exit code is 1 if the cluster
still has a quorum.`

// survivorCandidateJSON is a replica that could continue the cluster.
type survivorCandidateJSON struct {
	Replica clients.ReplicaID `json:"replica"`
	Name    string            `json:"name"`
	Role    clients.Role      `json:"role"`
	api.Position
}

// survivorJSON is the JSON output of "epaxos member survivor".
type survivorJSON struct {
	Best       string                  `json:"best"`
	Candidates []survivorCandidateJSON `json:"candidates"` // the best one first
	Silent     []string                `json:"silent"`     // the members that could not be compared
}

func memberSurvivorCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use:   "survivor",
		Short: "Name the best replica to continue from after the loss of a quorum",
		Long:  survivorHelp,
		Args:  cobra.NoArgs,
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, _ []string) error {
		all, _, err := cli.FetchStatusesAndNewest(ctx, client)
		if err != nil {
			return err
		}
		if cli.Diagnose(all).Writes != api.WritesBlocked {
			return errors.New("the cluster has a quorum, so it needs no survivor: \"epaxos check\" says what to repair")
		}
		return printSurvivors(c, rankSurvivors(all))
	})
}

// rankSurvivors sorts the replicas that have a state. At least one must have responded with one.
func rankSurvivors(all []cli.ReplicaStatus) survivorJSON {
	ranking := survivorJSON{Silent: []string{}}
	for _, one := range all {
		if !one.Reachable || one.Status.Role == clients.RoleJoining {
			ranking.Silent = append(ranking.Silent, one.Name)
			continue
		}
		ranking.Candidates = append(ranking.Candidates, survivorCandidateJSON{
			Replica: one.Replica, Name: one.Name, Role: one.Status.Role, Position: one.Status.Position(),
		})
	}
	slices.SortStableFunc(ranking.Candidates, func(a, b survivorCandidateJSON) int { return b.Compare(a.Position) })
	ranking.Best = ranking.Candidates[0].Name
	return ranking
}

func printSurvivors(c *cli.ClientFlags, ranking survivorJSON) error {
	out := c.Env.Stdout
	switch c.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(out, ranking)
	case cli.FormatRaw:
		_, err := fmt.Fprintln(out, cli.Sanitize(ranking.Best))
		return err
	}
	t := cli.NewTable(out, "NAME", "ROLE", "EPOCH", "COMMANDS")
	for _, one := range ranking.Candidates {
		t.AddRow(cli.Sanitize(one.Name), cli.Sanitize(string(one.Role)), one.Epoch, one.Commands)
	}
	for _, name := range ranking.Silent {
		t.AddRow(cli.Sanitize(name), "does not respond", "-", "-")
	}
	if err := t.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "\nContinue from %s: stop it, and run \"epaxos member force-new-cluster\" on its "+
		"machine.\n", cli.Sanitize(ranking.Best))
	return err
}
