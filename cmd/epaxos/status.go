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

func statusCommand(sh *shell) *cobra.Command {
	c := &connection{sh: sh}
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
			clientHelp,
		Args: cobra.NoArgs, GroupID: groupCluster,
	}
	c.addFlags(cmd, statusTimeout)
	cmd.RunE = does(func(ctx context.Context, _ []string) error {
		return c.with(ctx, func(ctx context.Context, client *clients.Client) error {
			replicas, err := askAll(ctx, client)
			if err != nil {
				return err
			}
			if c.output == formJSON {
				err = printJSON(sh.out, replicas)
			} else {
				err = showStatus(c.sh, replicas)
			}
			if err == nil && !slices.ContainsFunc(replicas, serves) {
				err = &failure{code: exitUnavailable, err: errors.New("no replica can reach a quorum, so writes are blocked: " +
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

// askAll fetches the status of all members, sorted by replica ID. If one of them is already in a newer epoch, it starts
// again with the members of that epoch.
func askAll(ctx context.Context, client *clients.Client) ([]replicaStatus, error) {
	known, err := ask(ctx, client, 0)
	if err != nil {
		return nil, err
	}
	for {
		all := membersOf(known)
		var asking sync.WaitGroup
		for i := range all {
			one := &all[i]
			asking.Go(func() {
				status, err := ask(ctx, client, one.Replica)
				if err != nil {
					one.Error = err.Error()
					return
				}
				one.Reachable, one.Status = true, status
			})
		}
		asking.Wait()
		newest := newestOf(all)
		if newest == nil || newest.Members.Epoch <= known.Members.Epoch || ctx.Err() != nil {
			return all, nil
		}
		known = newest
	}
}

func ask(ctx context.Context, client *clients.Client, replica epaxos.ReplicaID) (*server.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return client.Admin().Status(ctx, replica)
}

// told makes a text from a replica safe to print. It returns "-" if the text is empty.
func told(text string) string {
	if text == "" {
		return "-"
	}
	return printable([]byte(text))
}

func showStatus(sh *shell, all []replicaStatus) error {
	up := 0
	var some *server.Status
	for _, one := range all {
		if one.Reachable {
			up++
			some = one.Status
		}
	}
	if some == nil {
		return &failure{code: exitUnavailable, err: fmt.Errorf("no replica responded")}
	}
	fmt.Fprintf(sh.out, "cluster %s: %d of %d replicas respond; quorums: %d slow, %d fast\n\n",
		told(some.Cluster), up, len(all), some.SlowQuorum, some.FastQuorum)
	t := newTable(sh.out, "REPLICA", "NAME", "ADDRESS", "STATE", "UPTIME", "EXECUTED", "BEHIND", "LED", "FAST",
		"FORWARDED", "WAITING", "DISK", "FREE")
	for _, one := range all {
		name, addr := told(one.Name), told(one.Addr)
		if !one.Reachable {
			t.row(one.Replica, name, addr, "unreachable", "-", "-", "-", "-", "-", "-", "-", "-", "-")
			continue
		}
		s := one.Status
		t.row(one.Replica, name, addr, state(s), uptime(s), fmt.Sprint(s.Executed), s.Behind(), s.Led, fastShare(s),
			s.Forwarded, s.Pending+s.InFlight+s.Queued, amount(s.DiskBytes), amount(s.DiskFree))
	}
	if err := t.flush(); err != nil {
		return err
	}
	if err := showPaths(sh, all); err != nil {
		return err
	}
	for _, one := range all {
		if !one.Reachable {
			continue
		}
		for _, warning := range one.Status.Warnings {
			fmt.Fprintf(sh.out, "\nreplica %d: %s\n", one.Replica, told(warning))
		}
	}
	showHeld(sh, all)
	showEpochHeld(sh, all)
	return nil
}

// heldLong is how long a replica can prevent the deletion of old commands before we report it.
const heldLong = 10 * time.Second

// showHeld prints the replica that prevents the other replicas from deleting their logs.
func showHeld(sh *shell, all []replicaStatus) {
	var longest *server.Status
	for _, one := range all {
		if one.Reachable && (longest == nil || one.Status.HeldMS > longest.HeldMS) {
			longest = one.Status
		}
	}
	held := time.Duration(longest.HeldMS) * time.Millisecond
	if longest.HeldBy == 0 || held < heldLong {
		return
	}
	fmt.Fprintf(sh.out, "\nreplica %d is %d commands behind and has made no progress for %v. Until it catches up, the "+
		"others\ncannot delete their logs. Replica %d already keeps %s.\n", longest.HeldBy, longest.HeldInstances,
		held.Truncate(time.Second), longest.Replica, amount(longest.LogBytes))
}

// epochHeldMuch is how much disk space the initial state of an epoch can use before we report it.
const epochHeldMuch = 64 << 20

// showEpochHeld prints the voters for which the initial state of the epoch is still kept.
func showEpochHeld(sh *shell, all []replicaStatus) {
	newest := newestOf(all)
	if newest == nil {
		return
	}
	var most *server.Status
	for _, one := range all {
		if one.Reachable && one.Status.EpochHeld && (most == nil || one.Status.EpochBytes > most.EpochBytes) {
			most = one.Status
		}
	}
	if most == nil || most.EpochBytes < epochHeldMuch {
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
	fmt.Fprintf(sh.out, "\nSome voters have not entered epoch %d yet (%s). Until they do, the others keep its initial "+
		"state for them:\nreplica %d cannot free %s of disk space. Start these voters, or replace or remove them.\n",
		newest.Members.Epoch, cmp.Or(strings.Join(absent, ", "), "unknown"), most.Replica, amount(most.EpochBytes))
}

// showPaths prints the round-trip times that the replicas have measured.
func showPaths(sh *shell, all []replicaStatus) error {
	fmt.Fprintln(sh.out)
	head := []string{"ROUND TRIP"}
	for _, to := range all {
		head = append(head, fmt.Sprintf("TO %d", to.Replica))
	}
	t := newTable(sh.out, head...)
	for _, from := range all {
		if !from.Reachable {
			continue
		}
		cells := []any{fmt.Sprintf("from %d", from.Replica)}
		for _, to := range all {
			cells = append(cells, pathTo(from.Status, to.Replica))
		}
		t.row(cells...)
	}
	return t.flush()
}

func pathTo(from *server.Status, to epaxos.ReplicaID) string {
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
			return milliseconds(time.Duration(peer.RTTMicros) * time.Microsecond)
		}
	}
	return "-"
}

// state returns the value of the STATE column.
func state(s *server.Status) string {
	return cmp.Or(s.NotReady(), keyword(s.SlownessMS > 0, "slow", "ok"))
}

// serves reports whether a replica is able to serve writes.
func serves(one replicaStatus) bool {
	return one.Reachable && one.Status.Role == clients.RoleVoter && one.Status.NotReady() == ""
}

func uptime(s *server.Status) string {
	return (time.Duration(s.UptimeMS) * time.Millisecond).Truncate(time.Second).String()
}

func fastShare(s *server.Status) string {
	if s.Fast+s.Slow == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*float64(s.Fast)/float64(s.Fast+s.Slow))
}

// amount formats a number of bytes, such as "44.0KiB".
func amount(bytes uint64) string {
	value, units := float64(bytes), []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
	for len(units) > 1 && value >= 1024 {
		value, units = value/1024, units[1:]
	}
	if units[0] == "B" || value >= 100 {
		return fmt.Sprintf("%.0f%s", value, units[0])
	}
	return fmt.Sprintf("%.1f%s", value, units[0])
}
