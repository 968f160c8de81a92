package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

func explainCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "explain KEY",
		Short: "Show what is in flight on a key, and what waits for what",
		Long: `Shows which writes to a key are in flight, and why they are not finished. Reads of
several keys are included.

Writes to the same key run one after the other, in the same order on all replicas. A
write is finished when its replica has the votes of a quorum and all earlier writes are
finished. "3.17" is the 17th write that replica 3 leads for its clients. If the members
have changed, the epoch comes first, as in "e2:3.17".

You need the right to read the key.` + cli.ExitHelpSuffix,
		Args: cobra.ExactArgs(1), GroupID: cli.GroupCluster,
	}
	c.AddFlags(cmd, cli.StatusTimeout)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			list := func(ctx context.Context, replica epaxos.ReplicaID) ([]clients.CommandInfo, error) {
				return client.Admin().InFlight(ctx, replica, args[0])
			}
			all, status, err := fetchCommandLists(ctx, client, 0, list)
			if err != nil {
				return err
			}
			if c.Output == cli.FormatJSON {
				return cli.PrintJSON(env.Stdout, all)
			}
			return newExplanation(all, status).print(env, args[0])
		})
	})
	return cmd
}

// explanation combines what all replicas know about the commands in flight on a key.
type explanation struct {
	commands              []clients.CommandInfo // oldest first
	downReplicas          []epaxos.ReplicaID    // replicas that seem to be down
	runningButUnreachable []epaxos.ReplicaID    // replicas that are running, but do not respond to us
	laggingReplicas       []epaxos.ReplicaID    // replicas that have not executed commands which are finished
	replicaCount          int
	quorumSize            int
	anchor                epaxos.ReplicaID
}

func newExplanation(all []commandList, status *server.Status) *explanation {
	e := &explanation{replicaCount: len(all), quorumSize: status.SlowQuorum, anchor: status.Anchor}
	for _, one := range all {
		if !one.Reachable && status.IsConnectedTo(one.Replica) {
			e.runningButUnreachable = append(e.runningButUnreachable, one.Replica)
		} else if !one.Reachable || suspectsPeer(status, one.Replica) {
			e.downReplicas = append(e.downReplicas, one.Replica)
		}
	}
	unasked := slices.Concat(e.downReplicas, e.runningButUnreachable)
	known := map[string]int{}
	for _, one := range all {
		for _, command := range one.Commands {
			leads := command.Leader == one.Replica
			if !leads && !slices.Contains(unasked, command.Leader) && !reportsCommand(all, command.Leader, command.ID) {
				if !slices.Contains(e.laggingReplicas, one.Replica) {
					e.laggingReplicas = append(e.laggingReplicas, one.Replica)
				}
				continue
			}
			at, found := known[command.ID]
			switch {
			case !found || command.ID == "":
				known[command.ID] = len(e.commands)
				e.commands = append(e.commands, command)
			case leads, len(command.MissingVotes) > 0 && e.commands[at].Leader != one.Replica:
				e.commands[at] = command // prefer the report of its leader, and then that of a recovering replica
			}
		}
	}
	slices.SortStableFunc(e.commands, func(a, b clients.CommandInfo) int { return cmp.Compare(b.Micros, a.Micros) })
	return e
}

// reportsCommand reports whether the list of a replica contains the command with this ID.
func reportsCommand(all []commandList, replica epaxos.ReplicaID, id string) bool {
	at := slices.IndexFunc(all, func(one commandList) bool { return one.Replica == replica })
	return at >= 0 && slices.ContainsFunc(all[at].Commands, func(c clients.CommandInfo) bool { return c.ID == id })
}

func (e *explanation) print(env *cli.Env, key string) error {
	if len(e.commands) > 0 {
		t := cli.NewTable(env.Stdout, "WRITE", "REPLICA", "KEY", "AGE", "STATE")
		for i := range e.commands {
			c := &e.commands[i]
			t.AddRow(cmp.Or(c.ID, "-"), c.Leader, formatKeysOrTask(c), formatMicros(c.Micros), e.describeState(c))
		}
		if err := t.Flush(); err != nil {
			return err
		}
		fmt.Fprintln(env.Stdout)
	}
	fmt.Fprintln(env.Stdout, e.advice(key))
	if e.anchor != 0 && len(e.commands) > 0 {
		fmt.Fprintf(env.Stdout, "Replica %d is the anchor: it leads the writes of keys that several replicas use.\n",
			e.anchor)
	}
	return nil
}

// describeState says what a command waits for.
func (e *explanation) describeState(c *clients.CommandInfo) string {
	leaderDown := slices.Contains(e.downReplicas, c.Leader)
	switch {
	case c.Phase == clients.PhaseQueue:
		return fmt.Sprintf("%d queued: %s", c.Requests, cmp.Or(c.Limit, "the replica is busy"))
	case c.Phase == clients.PhaseExecution && c.WaitsFor != "":
		return "committed; waits for " + e.blockerName(c)
	case c.Phase == clients.PhaseExecution:
		return "committed; runs next"
	case leaderDown && c.RecoveredBy != 0:
		return fmt.Sprintf("replica %d does not respond; replica %d tries to finish it", c.Leader, c.RecoveredBy)
	case leaderDown:
		return fmt.Sprintf("replica %d does not respond; another one must finish it", c.Leader)
	case c.AwaitedReader != 0:
		return describeReaderWait(c)
	case len(c.MissingVotes) > 0:
		return "waits for votes; none yet from " + formatReplicas(c.MissingVotes)
	default:
		return "waits for votes"
	}
}

// blockerName names the command that another one waits for. This can be one on another key, if a transaction uses both.
func (e *explanation) blockerName(c *clients.CommandInfo) string {
	if slices.ContainsFunc(e.commands, func(other clients.CommandInfo) bool { return other.ID == c.WaitsFor }) {
		return c.WaitsFor
	}
	for _, w := range c.WaitedFor {
		if w.ID == c.WaitsFor && len(w.Keys) > 0 {
			return fmt.Sprintf("%s on %s", w.ID, formatKeys(w.Keys, w.MoreKeys))
		}
	}
	return c.WaitsFor
}

// advice returns the closing sentence of "epaxos explain": what delays the writes to the key, and what to do about it.
func (e *explanation) advice(key string) string {
	queued := func(c clients.CommandInfo) bool { return c.Phase == clients.PhaseQueue && c.Limit == perKeyLimitName }
	leaderDown := func(c clients.CommandInfo) bool { return slices.Contains(e.downReplicas, c.Leader) }
	switch {
	case e.replicaCount-len(e.downReplicas) < e.quorumSize:
		return fmt.Sprintf("Only %d of %d replicas respond, but a write needs %d: start %s, or repair the network.",
			e.replicaCount-len(e.downReplicas), e.replicaCount, e.quorumSize, formatReplicas(e.downReplicas))
	case len(e.commands) == 0 && len(e.laggingReplicas) > 0:
		return fmt.Sprintf("All writes to %s are finished, but %s has not executed some of them yet.",
			cli.Printable([]byte(key)), formatReplicas(e.laggingReplicas))
	case len(e.commands) == 0 && len(e.downReplicas)+len(e.runningButUnreachable) > 0:
		return fmt.Sprintf("The replicas that respond know of no write to %s in flight, but there is no response from %s.",
			cli.Printable([]byte(key)), formatReplicas(slices.Concat(e.downReplicas, e.runningButUnreachable)))
	case len(e.commands) == 0:
		return fmt.Sprintf("No write to %s is in flight. \"epaxos slow\" lists earlier ones.", cli.Printable([]byte(key)))
	case slices.ContainsFunc(e.commands, leaderDown):
		return fmt.Sprintf("Wait: the others finish the writes of %s, usually within seconds. Later writes do not wait "+
			"for it.", formatReplicas(e.downReplicas))
	case slices.ContainsFunc(e.commands, queued):
		return "This key gets more writes than the cluster can order. Use several keys, or \"epaxos add\" for counters."
	case len(e.commands) > 1:
		return "These writes wait for each other. If this is too slow, send all writes to this key to one replica, use " +
			"several keys,\nor \"epaxos add\" for counters."
	default:
		return "Nothing else delays this write."
	}
}
