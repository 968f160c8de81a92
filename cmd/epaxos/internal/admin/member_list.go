package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

func memberListCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the members of the cluster",
		Long: `Lists the members of the cluster.

  EPOCH   number of the membership that the replica knows; all should be equal
  LAG     commands that a voter is behind, or the age of a learner's state
  SILENT  time since a voter that is behind last made progress` + cli.ExitHelpSuffix,
		Args: cobra.NoArgs,
	}
	c.AddFlags(cmd, cli.StatusTimeout)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			all, _, err := cli.FetchStatusesAndNewest(ctx, client)
			if err != nil {
				return err
			}
			return printMembers(c, all)
		})
	})
	return cmd
}

// memberListJSON is the JSON output of "epaxos member list".
type memberListJSON struct {
	Cluster     string           `json:"cluster"`
	Epoch       uint64           `json:"epoch"`
	F           int              `json:"f"`
	E           int              `json:"e"`
	SlowQuorum  int              `json:"slow_quorum"`
	FastQuorum  int              `json:"fast_quorum"`
	Format      uint32           `json:"format"`
	NextReplica epaxos.ReplicaID `json:"next_replica"`
	Members     []memberJSON     `json:"members"`

	Waiting []clients.WaitingReplica `json:"waiting,omitempty"` // empty replicas that ask to join
}

type memberJSON struct {
	Replica          epaxos.ReplicaID `json:"replica"`
	Name             string           `json:"name,omitempty"`
	Addr             string           `json:"addr"`
	Role             clients.Role     `json:"role"`
	State            string           `json:"state"`
	Reachable        bool             `json:"reachable"`
	Epoch            uint64           `json:"epoch,omitempty"` // the epoch that the replica is in
	Formats          []uint32         `json:"formats,omitempty"`
	Lag              uint64           `json:"lag_instances"`
	LagMS            int64            `json:"lag_progress_ms"` // time since its last progress, if it is behind
	BlocksTruncation bool             `json:"holds_back"`      // whether the others keep their logs for it
	AgeMS            int64            `json:"age_ms"`          // maximum age of a learner's state
}

// printMembers prints the members of the newest epoch that any replica has reported.
func printMembers(c *cli.ClientFlags, all []cli.ReplicaStatus) error {
	newest := cli.NewestStatus(all)
	if newest == nil {
		return cli.ErrNoState
	}
	list := newMemberListJSON(newest, all)
	if c.Output == cli.FormatJSON {
		return cli.PrintJSON(c.Env.Stdout, list)
	}
	fmt.Fprintf(c.Env.Stdout, "cluster %s: epoch %d of %s, f=%d, e=%d; quorums: %d slow, %d fast; format level %d\n\n",
		cli.Sanitize(list.Cluster), list.Epoch, formatMemberCounts(newest), list.F, list.E, list.SlowQuorum,
		list.FastQuorum, list.Format)
	t := cli.NewTable(c.Env.Stdout, "REPLICA", "NAME", "ADDRESS", "ROLE", "STATE", "EPOCH", "LAG", "SILENT")
	for _, m := range list.Members {
		epoch := "-"
		lag := "-"
		silent := "-"
		if m.Reachable {
			epoch = fmt.Sprint(m.Epoch)
		}
		if m.Lag > 0 || m.Reachable {
			lag = fmt.Sprint(m.Lag)
		}
		if m.Reachable && m.Role == clients.RoleLearner {
			lag = (time.Duration(m.AgeMS) * time.Millisecond).String()
		}
		if m.Lag > 0 {
			silent = (time.Duration(m.LagMS) * time.Millisecond).Truncate(time.Second).String()
		}
		t.AddRow(m.Replica, cli.Sanitize(m.Name), cli.Sanitize(m.Addr), m.Role, m.State, epoch, lag, silent)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if diagnosis := cli.Diagnose(all); len(diagnosis.Problems) > 0 {
		fmt.Fprintf(c.Env.Stdout, "\n%s\n", cli.FormatDiagnosis(&diagnosis))
	}
	printWarningsAndTransfers(c.Env, all)
	printLaggingVoter(c.Env, all)
	printWaitingReplicas(c.Env.Stdout, all)
	return nil
}

func formatMemberCounts(s *server.Status) string {
	voters, learners := len(s.Members.Voters), len(s.Members.Learners)
	text := fmt.Sprintf("%d %s", voters, cli.Plural(voters, "voter"))
	if learners > 0 {
		text += fmt.Sprintf(" and %d %s", learners, cli.Plural(learners, "learner"))
	}
	return text
}

func newMemberListJSON(newest *server.Status, all []cli.ReplicaStatus) memberListJSON {
	m := &newest.Members
	list := memberListJSON{
		Cluster: newest.Cluster, Epoch: m.Epoch, F: m.F, E: m.E, SlowQuorum: newest.SlowQuorum,
		FastQuorum: newest.FastQuorum, Format: m.Format, NextReplica: m.NextReplica, Waiting: waitingReplicas(m, all),
	}
	for _, v := range m.Voters {
		list.Members = append(list.Members, newMemberJSON(v, clients.RoleVoter, newest, all))
	}
	for _, l := range m.Learners {
		list.Members = append(list.Members, newMemberJSON(l, clients.RoleLearner, newest, all))
	}
	return list
}

func newMemberJSON(m clients.Member, role clients.Role, newest *server.Status, all []cli.ReplicaStatus) memberJSON {
	one := memberJSON{Replica: m.Replica, Name: m.Name, Addr: m.Addr, Role: role, State: formatAbsence(all, m.Replica)}
	for _, r := range all {
		if !r.Reachable {
			continue
		}
		if r.Replica == m.Replica {
			one.Reachable = true
			one.State = formatState(r.Status)
			one.Epoch = r.Status.Members.Epoch
			one.Formats, one.AgeMS = r.Status.Formats, r.Status.Transfer.LagMS
		}
		if r.Status.Members.Epoch != newest.Members.Epoch {
			continue
		}
		for _, lag := range r.Status.Lags {
			if lag.Replica == m.Replica && lag.Instances > one.Lag {
				one.Lag, one.LagMS = lag.Instances, lag.ProgressMS
			}
		}
		one.BlocksTruncation = one.BlocksTruncation || r.Status.HeldBy == m.Replica
	}
	return one
}
