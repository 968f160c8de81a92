package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

func slowCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	limit := 0
	cmd := &cobra.Command{
		Use:   "slow [REPLICA]",
		Short: "List the slowest writes, and why they were slow",
		Long: `Lists the slowest writes of the last five to ten minutes and those in flight, of one or
all replicas. Each replica remembers the 32 slowest writes that it has led.

  QUEUE    until the replica has proposed the write
  SYNC     until it was on the disk of this replica
  VOTES    until a quorum had voted: one round trip, or two on the slow path;
           for a key with local readers, also until they knew the write
  EXECUTE  until the commit was on disk and all earlier writes were executed
  WHY      what took longest

Only administrators can run it.` + cli.ExitHelpSuffix,
		Args: cobra.MaximumNArgs(1), GroupID: cli.GroupCluster,
	}
	c.AddFlags(cmd, cli.StatusTimeout)
	cmd.Flags().IntVar(&limit, "limit", 20, "`number` of writes to print, the slowest first; 0 is no limit")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		only := uint64(0)
		if len(args) > 0 {
			var err error
			if only, err = strconv.ParseUint(args[0], 10, 32); err != nil || only == 0 {
				return cli.UsageErrorf("replica %q: must be the ID of a replica", args[0])
			}
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			all, _, err := fetchCommandLists(ctx, client, epaxos.ReplicaID(only), client.Admin().SlowWrites)
			if err != nil {
				return err
			}
			slowest := keepSlowest(all, limit)
			if c.Output == cli.FormatJSON {
				return cli.PrintJSON(env.Stdout, all)
			}
			return printSlowWrites(env, all, slowest)
		})
	})
	return cmd
}

// commandList contains the commands that one replica has reported. It is the JSON output of "epaxos slow" and "epaxos
// explain".
type commandList struct {
	Replica   epaxos.ReplicaID      `json:"replica"`
	Name      string                `json:"name,omitempty"` // the name of the replica, such as "paris"
	Reachable bool                  `json:"reachable"`
	Error     string                `json:"error,omitempty"`
	Commands  []clients.CommandInfo `json:"commands"`
}

// fetchCommandLists calls list for all members in parallel. If the argument only is not 0, it calls list just for that
// replica. It also returns the status of the nearest replica.
func fetchCommandLists(
	ctx context.Context, client *clients.Client, only epaxos.ReplicaID,
	list func(context.Context, epaxos.ReplicaID) ([]clients.CommandInfo, error),
) ([]commandList, *server.Status, error) {
	known, err := cli.FetchStatus(ctx, client, 0)
	if err != nil {
		return nil, nil, err
	}
	var all []commandList
	for _, m := range cli.MembersOf(known) {
		if only == 0 || m.Replica == only {
			all = append(all, commandList{Replica: m.Replica, Name: m.Name})
		}
	}
	if len(all) == 0 {
		return nil, nil, fmt.Errorf("the cluster has no replica %d", only)
	}
	denied := make([]error, len(all))
	var wg sync.WaitGroup
	for i := range all {
		one := &all[i]
		wg.Go(func() {
			timeout := cli.StatusTimeout
			if suspectsPeer(known, one.Replica) {
				timeout /= 6
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			commands, err := list(ctx, one.Replica)
			if errors.Is(err, clients.ErrForbidden) {
				denied[i] = err
			} else if err != nil {
				one.Error = err.Error()
			}
			one.Reachable, one.Commands = err == nil, commands
		})
	}
	wg.Wait()
	return all, known, cmp.Or(denied...)
}

// suspectsPeer reports whether a replica has no connection to another one, or suspects that it has crashed.
func suspectsPeer(by *server.Status, replica epaxos.ReplicaID) bool {
	return slices.ContainsFunc(by.Peers, func(p clients.PeerStatus) bool {
		return p.Replica == replica && (!p.Up || p.Suspected)
	})
}

// slowWrite is a write, and the replica that has reported it.
type slowWrite struct {
	replicaList *commandList
	clients.CommandInfo
}

// keepSlowest returns the slowest writes of all lists, and removes the others from them. A limit of 0 keeps all.
func keepSlowest(all []commandList, limit int) (writes []slowWrite) {
	for i := range all {
		for _, command := range all[i].Commands {
			writes = append(writes, slowWrite{&all[i], command})
		}
		all[i].Commands = []clients.CommandInfo{}
	}
	slices.SortStableFunc(writes, func(a, b slowWrite) int { return cmp.Compare(b.Micros, a.Micros) })
	writes = writes[:min(len(writes), cmp.Or(limit, len(writes)))]
	for _, w := range writes {
		w.replicaList.Commands = append(w.replicaList.Commands, w.CommandInfo)
	}
	return writes
}

func printSlowWrites(env *cli.Env, all []commandList, rows []slowWrite) error {
	t := cli.NewTable(env.Stdout, "TIME", "STARTED", "REPLICA", "KEY", "QUEUE", "SYNC", "VOTES", "EXECUTE", "WHY")
	for i := range rows {
		r := &rows[i]
		started := "in flight"
		if r.Phase == "" {
			started = time.Since(r.Began).Truncate(time.Second).String() + " ago"
		}
		cells := []any{formatMicros(r.Micros), started, r.replicaList.Replica, formatKeysOrTask(&r.CommandInfo)}
		for _, phase := range clients.Phases[:4] {
			cell := "-"
			if spent, reached := r.Phases[phase]; reached {
				cell = formatMicros(spent)
			}
			cells = append(cells, cell)
		}
		t.AddRow(append(cells, slowReason(&r.CommandInfo)+formatCallAndRequestID(&r.CommandInfo))...)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	printUnresponsive(env, all)
	return nil
}

// formatCallAndRequestID names the command that a write calls, and its request ID, by which a trace or "epaxos history"
// finds it.
func formatCallAndRequestID(c *clients.CommandInfo) string {
	var parts []string
	if c.Call != "" {
		parts = append(parts, "call of "+cli.Sanitize(c.Call))
	}
	if c.Request != "" {
		parts = append(parts, "request "+cli.Sanitize(c.Request))
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// printUnresponsive prints which replicas have not responded.
func printUnresponsive(env *cli.Env, all []commandList) {
	var silent []epaxos.ReplicaID
	for _, one := range all {
		if !one.Reachable {
			silent = append(silent, one.Replica)
		}
	}
	if len(silent) > 0 {
		fmt.Fprintf(env.Stdout, "\n%s did not respond\n", formatReplicas(silent))
	}
}

// formatMicros formats microseconds with three digits.
func formatMicros(micros int64) string {
	d := time.Duration(micros) * time.Microsecond
	switch {
	case d >= time.Minute:
		return d.Round(time.Second).String()
	case d >= time.Second:
		return fmt.Sprintf("%.3gs", d.Seconds())
	default:
		return fmt.Sprintf("%.3gms", float64(micros)/1000)
	}
}

// formatKeysOrTask returns the value of the KEY column.
func formatKeysOrTask(c *clients.CommandInfo) string {
	if c.Task != "" && len(c.Keys) == 0 {
		return "(" + cli.Sanitize(c.Task) + ")"
	}
	return formatKeys(c.Keys, c.MoreKeys)
}

func formatKeys(keys []string, more int) string {
	if len(keys) == 0 {
		return "(session)" // a write has no keys if it is on a session, or if the user may not read them
	}
	names := make([]string, len(keys))
	for i, key := range keys {
		names[i] = cli.Printable([]byte(key))
	}
	if more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// perKeyLimitName is the setting that delays writes to a busy key.
const perKeyLimitName = "limits.in_flight_per_key"

// slowReason says what has delayed a write most.
func slowReason(c *clients.CommandInfo) string {
	longest := clients.PhaseQueue
	for _, phase := range clients.Phases {
		if c.Phases[phase] > c.Phases[longest] {
			longest = phase
		}
	}
	switch {
	case 2*c.StalledMicros > c.Micros:
		return "the replica was stopped, or its disk did not respond"
	case longest == clients.PhaseQueue && c.Limit == perKeyLimitName:
		return "too many writes to this key at once (" + c.Limit + ")"
	case longest == clients.PhaseQueue && c.Limit != "":
		return "too many writes at this replica at once (" + c.Limit + ")"
	case longest == clients.PhaseQueue:
		return "earlier writes came first: its user was throttled, or the replica or its disk was busy"
	case longest == clients.PhaseSync:
		return "saving it to the disk of this replica"
	case longest == clients.PhaseVotes:
		return describeVotes(c)
	case longest == clients.PhaseExecution && len(c.WaitedFor) > 0:
		return describeDependencyWaits(c)
	case longest == clients.PhaseExecution:
		return "saving its commit and executing it"
	default:
		return "preparing the response"
	}
}

// describeVotes describes a write that has spent most of its time until it was committed. The replica does not know on
// which keys the commands were that made a vote differ, or who has sent them.
func describeVotes(c *clients.CommandInfo) string {
	switch waiting := c.Phase == clients.PhaseVotes; {
	case c.Home != 0:
		return fmt.Sprintf("waited for replica %d, the home of its key", c.Home)
	case c.AwaitedReader != 0:
		return describeReaderWait(c)
	case waiting && len(c.MissingVotes) > 0:
		return "no vote yet from " + formatReplicas(c.MissingVotes)
	case waiting:
		return "is not committed yet"
	case c.RecoveredBy != 0:
		return fmt.Sprintf("its first attempt had no result, and replica %d recovered it", c.RecoveredBy)
	case c.LastVote == 0:
		return "waited for votes"
	case c.Disputed:
		return fmt.Sprintf("waited for the vote of replica %d, in a second round because a voter knew other commands",
			c.LastVote)
	case !c.Fast:
		return fmt.Sprintf("waited for the vote of replica %d, in a second round", c.LastVote)
	default:
		return fmt.Sprintf("waited for the vote of replica %d", c.LastVote)
	}
}

// describeReaderWait describes a write that waits for a local reader, or has waited for one.
func describeReaderWait(c *clients.CommandInfo) string {
	if c.Phase == clients.PhaseVotes {
		return fmt.Sprintf("has a quorum; waits for replica %d, a local reader", c.AwaitedReader)
	}
	return fmt.Sprintf("had a quorum, and waited %s for replica %d, a local reader", formatMicros(c.ReaderWaitMicros),
		c.AwaitedReader)
}

// describeDependencyWaits describes the commands that a write has waited for.
func describeDependencyWaits(c *clients.CommandInfo) string {
	w := &c.WaitedFor[0]
	waiting := w.ID == c.WaitsFor
	text := fmt.Sprintf("%s for a write of replica %d", cli.Choose(waiting, "waits", "waited"), w.Leader)
	if w.Task != "" {
		text = fmt.Sprintf("%s for %s, led by replica %d", cli.Choose(waiting, "waits", "waited"), cli.Sanitize(w.Task),
			w.Leader)
	} else if len(w.Keys) > 0 && !slices.Equal(w.Keys, c.Keys) {
		text += " to " + formatKeys(w.Keys, w.MoreKeys)
	}
	if w.RecoveredBy != 0 && !waiting {
		text += fmt.Sprintf(", which replica %d had to finish", w.RecoveredBy)
	}
	if others := len(c.WaitedFor) - 1 + c.MoreWaits; others > 0 && 2*w.Micros < c.Phases[clients.PhaseExecution] {
		text += fmt.Sprintf(" (%s), and for %d others", formatMicros(w.Micros), others)
	}
	return text
}

// formatReplicas returns a text like "replica 3" or "replicas 3, 4".
func formatReplicas(ids []epaxos.ReplicaID) string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = fmt.Sprint(id)
	}
	return cli.Choose(len(ids) == 1, "replica ", "replicas ") + strings.Join(names, ", ")
}
