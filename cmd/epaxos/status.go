package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

// statusTimeout is shorter than the timeout of operations, because there is no point in waiting for a crashed
// replica.
const statusTimeout = 3 * time.Second

func statusCommand(env *Env) *cobra.Command {
	c := &ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of every replica",
		Long: `Shows the state of every replica and the round-trip times between them.

  EXECUTED   commands executed, one number for each replica that led them
  BEHIND     commands that the replica knows but has not executed yet
  LED        commands that this replica has led
  FAST       how many of them committed after one round trip
  FORWARDED  requests that it has sent to the home of a key that several replicas write
  WAITING    commands and requests that are not finished

The exit code is 4 if no replica can serve writes.` +
			ExitHelpSuffix,
		Args: cobra.NoArgs, GroupID: groupCluster,
	}
	c.addFlags(cmd, statusTimeout)
	cmd.RunE = RunFunc(func(ctx context.Context, _ []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			replicas, err := FetchAllStatuses(ctx, client)
			if err != nil {
				return err
			}
			if c.output == FormatJSON {
				err = printJSON(env.Stdout, replicas)
			} else {
				err = printStatus(c.Env, replicas)
			}
			if err == nil && !slices.ContainsFunc(replicas, canServeWrites) {
				err = &ExitError{code: exitUnavailable, err: errors.New("no replica can reach a quorum, so writes are blocked: " +
					"start the replicas that are down, or repair the network between them")}
			}
			return err
		})
	})
	return cmd
}

// replicaStatus is the JSON output of "epaxos status" for one replica.
type replicaStatus struct {
	Replica   epaxos.ReplicaID `json:"replica"`
	Name      string           `json:"name,omitempty"`
	Addr      string           `json:"addr,omitempty"`
	Reachable bool             `json:"reachable"`
	Error     string           `json:"error,omitempty"`
	Status    *server.Status   `json:"status,omitempty"`
}

// FetchAllStatuses fetches the status of all members, sorted by replica ID. If one of them is already in a newer epoch, it starts
// again with the members of that epoch.
func FetchAllStatuses(ctx context.Context, client *clients.Client) ([]replicaStatus, error) {
	known, err := FetchStatus(ctx, client, 0)
	if err != nil {
		return nil, err
	}
	for {
		all := membersOf(known)
		var asking sync.WaitGroup
		for i := range all {
			one := &all[i]
			asking.Go(func() {
				status, err := FetchStatus(ctx, client, one.Replica)
				if err != nil {
					one.Error = err.Error()
					return
				}
				one.Reachable, one.Status = true, status
			})
		}
		asking.Wait()
		newest := NewestStatus(all)
		if newest == nil || newest.Members.Epoch <= known.Members.Epoch || ctx.Err() != nil {
			return all, nil
		}
		known = newest
	}
}

func FetchStatus(ctx context.Context, client *clients.Client, replica epaxos.ReplicaID) (*server.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return client.Admin().Status(ctx, replica)
}

// Sanitize makes a text from a replica safe to print. It returns "-" if the text is empty.
func Sanitize(text string) string {
	if text == "" {
		return "-"
	}
	return printable([]byte(text))
}

func printStatus(env *Env, all []replicaStatus) error {
	up := 0
	var sample *server.Status
	for _, one := range all {
		if one.Reachable {
			up++
			sample = one.Status
		}
	}
	if sample == nil {
		return &ExitError{code: exitUnavailable, err: fmt.Errorf("no replica responded")}
	}
	fmt.Fprintf(env.Stdout, "cluster %s: %d of %d replicas respond; quorums: %d slow, %d fast\n\n",
		Sanitize(sample.Cluster), up, len(all), sample.SlowQuorum, sample.FastQuorum)
	t := newTable(env.Stdout, "REPLICA", "NAME", "ADDRESS", "STATE", "UPTIME", "EXECUTED", "BEHIND", "LED", "FAST",
		"FORWARDED", "WAITING", "DISK", "FREE")
	for _, one := range all {
		name, addr := Sanitize(one.Name), Sanitize(one.Addr)
		if !one.Reachable {
			t.AddRow(one.Replica, name, addr, "unreachable", "-", "-", "-", "-", "-", "-", "-", "-", "-")
			continue
		}
		s := one.Status
		t.AddRow(one.Replica, name, addr, formatState(s), formatUptime(s), fmt.Sprint(s.Executed), s.Behind(), s.Led, formatFastShare(s),
			s.Forwarded, s.Pending+s.InFlight+s.Queued, formatBytes(s.DiskBytes), formatBytes(s.DiskFree))
	}
	if err := t.flush(); err != nil {
		return err
	}
	if err := printRoundTrips(env, all); err != nil {
		return err
	}
	for _, one := range all {
		if !one.Reachable {
			continue
		}
		for _, warning := range one.Status.Warnings {
			fmt.Fprintf(env.Stdout, "\nreplica %d: %s\n", one.Replica, Sanitize(warning))
		}
	}
	printBlockedTruncation(env, all)
	printRetainedEpoch(env, all)
	return nil
}

// blockedTruncationThreshold is how long a replica can prevent the deletion of old commands before we report it.
const blockedTruncationThreshold = 10 * time.Second

// printBlockedTruncation prints the replica that prevents the other replicas from deleting their logs.
func printBlockedTruncation(env *Env, all []replicaStatus) {
	var longest *server.Status
	for _, one := range all {
		if one.Reachable && (longest == nil || one.Status.HeldMS > longest.HeldMS) {
			longest = one.Status
		}
	}
	held := time.Duration(longest.HeldMS) * time.Millisecond
	if longest.HeldBy == 0 || held < blockedTruncationThreshold {
		return
	}
	fmt.Fprintf(env.Stdout, "\nreplica %d is %d commands behind and has made no progress for %v. Until it catches up, the "+
		"others\ncannot delete their logs. Replica %d already keeps %s.\n", longest.HeldBy, longest.HeldInstances,
		held.Truncate(time.Second), longest.Replica, formatBytes(longest.LogBytes))
}

// retainedEpochThreshold is how much disk space the initial state of an epoch can use before we report it.
const retainedEpochThreshold = 64 << 20

// printRetainedEpoch prints the voters for which the initial state of the epoch is still kept.
func printRetainedEpoch(env *Env, all []replicaStatus) {
	newest := NewestStatus(all)
	if newest == nil {
		return
	}
	var most *server.Status
	for _, one := range all {
		if one.Reachable && one.Status.EpochHeld && (most == nil || one.Status.EpochBytes > most.EpochBytes) {
			most = one.Status
		}
	}
	if most == nil || most.EpochBytes < retainedEpochThreshold {
		return
	}
	var absent []string
	for _, v := range newest.Members.Voters {
		for _, one := range all {
			if one.Replica == v.Replica && (!one.Reachable || one.Status.Members.Epoch < newest.Members.Epoch) {
				absent = append(absent, fmt.Sprint(v.Replica))
			}
		}
	}
	fmt.Fprintf(env.Stdout, "\nSome voters have not entered epoch %d yet (%s). Until they do, the others keep its initial "+
		"state for them:\nreplica %d cannot free %s of disk space. Start these voters, or replace or remove them.\n",
		newest.Members.Epoch, cmp.Or(strings.Join(absent, ", "), "unknown"), most.Replica, formatBytes(most.EpochBytes))
}

// printRoundTrips prints the round-trip times that the replicas have measured.
func printRoundTrips(env *Env, all []replicaStatus) error {
	fmt.Fprintln(env.Stdout)
	head := []string{"ROUND TRIP"}
	for _, to := range all {
		head = append(head, fmt.Sprintf("TO %d", to.Replica))
	}
	t := newTable(env.Stdout, head...)
	for _, from := range all {
		if !from.Reachable {
			continue
		}
		cells := []any{fmt.Sprintf("from %d", from.Replica)}
		for _, to := range all {
			cells = append(cells, formatRoundTrip(from.Status, to.Replica))
		}
		t.AddRow(cells...)
	}
	return t.flush()
}

func formatRoundTrip(from *server.Status, to epaxos.ReplicaID) string {
	for _, peer := range from.Peers {
		switch {
		case peer.Replica != to:
		case !peer.Up:
			return "down"
		case peer.Suspected:
			return "suspected"
		case peer.RTTMicros == 0:
			return "?"
		default:
			return FormatMillis(time.Duration(peer.RTTMicros) * time.Microsecond)
		}
	}
	return "-"
}

// formatState returns the value of the STATE column.
func formatState(s *server.Status) string {
	return cmp.Or(s.NotReady(), Choose(s.SlownessMS > 0, "slow", "ok"))
}

// canServeWrites reports whether a replica is able to serve writes.
func canServeWrites(one replicaStatus) bool {
	return one.Reachable && one.Status.Role == clients.RoleVoter && one.Status.NotReady() == ""
}

func formatUptime(s *server.Status) string {
	return (time.Duration(s.UptimeMS) * time.Millisecond).Truncate(time.Second).String()
}

func formatFastShare(s *server.Status) string {
	if s.Fast+s.Slow == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*float64(s.Fast)/float64(s.Fast+s.Slow))
}

// formatBytes formats a number of bytes, such as "44.0KiB".
func formatBytes(bytes uint64) string {
	value, units := float64(bytes), []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	for len(units) > 1 && value >= 1024 {
		value, units = value/1024, units[1:]
	}
	if units[0] == "B" || value >= 100 {
		return fmt.Sprintf("%.0f%s", value, units[0])
	}
	return fmt.Sprintf("%.1f%s", value, units[0])
}
