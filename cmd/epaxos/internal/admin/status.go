package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

func statusCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of every replica",
		Long: `Shows whether writes work, the state of every replica, and the round-trip times between them.

  STATE      ok, or what is wrong; what to do follows the tables
  EXECUTED   commands executed in this epoch, one number for each replica that led them
  BEHIND     commands that the replica knows but has not executed yet
  LED        commands that this replica has led
  FAST       how many of them committed after one round trip
  FORWARDED  requests that it has sent to the home, because other replicas write their keys
  WAITING    commands and requests that are not finished

The build is the beginning of the SHA-256 of a replica's program, as "epaxos version" prints it.

Three, five or seven voters in different sites choose an anchor. It is the home, and a
request that is forwarded to it still takes about one round trip. For that, it needs one
deputy with five voters, and two with seven. While the anchor or a deputy is down, slow,
lossy or far away, the first line also names the voter that acts as the home.

If there are local readers (see "epaxos reads"), another table follows:

  GRANTS        whether the local reader has enough read grants now
  LOCAL READS   linearizable reads that it has served without asking other replicas
  READER WAITS  commands that had a quorum and waited for a local reader

The exit code is 4 if writes are blocked, or refused for lack of disk space.` +
			cli.ExitHelpSuffix,
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	c.AddFlags(cmd, cli.StatusTimeout)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			replicas, err := cli.FetchAllStatuses(ctx, client)
			if err != nil {
				return err
			}
			if c.Output == cli.FormatJSON {
				err = cli.PrintJSON(env.Stdout, replicas)
			} else {
				err = printStatus(c.Env, replicas)
			}
			if diagnosis := cli.Diagnose(replicas); err == nil && diagnosis.Writes != api.WritesWork {
				err = &cli.ExitError{Code: cli.ExitUnavailable, Err: errors.New(cli.Sanitize(diagnosis.Summary))}
			}
			return err
		})
	})
	return cmd
}

func printStatus(env *cli.Env, all []cli.ReplicaStatus) error {
	sample := cli.NewestStatus(all)
	if sample == nil {
		return cli.ErrNoState
	}
	up := len(cli.ReachableStatuses(all))
	fmt.Fprintf(env.Stdout, "cluster %s: %d of %d replicas respond; quorums: %d slow, %d fast%s\n\n",
		cli.Sanitize(sample.Cluster), up, len(all), sample.SlowQuorum, sample.FastQuorum, formatAnchor(all))
	t := cli.NewTable(env.Stdout, "REPLICA", "NAME", "ADDRESS", "STATE", "UPTIME", "EXECUTED", "BEHIND", "LED", "FAST",
		"FORWARDED", "WAITING", "DISK", "FREE")
	for _, one := range all {
		name, addr := cli.Sanitize(one.Name), cli.Sanitize(one.Addr)
		if !one.Reachable {
			t.AddRow(one.Replica, name, addr, formatAbsence(all, one.Replica), "-", "-", "-", "-", "-", "-", "-", "-", "-")
			continue
		}
		s := one.Status
		t.AddRow(one.Replica, name, addr, formatState(s), formatUptime(s), fmt.Sprint(s.Executed), s.Behind(), s.Led,
			formatFastPathShare(s), s.Forwarded, s.Pending+s.InFlight+s.Queued,
			formatBytes(s.DiskBytes), formatBytes(s.DiskFree))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(env.Stdout, "\nbuild: %s\n", formatBuilds(all))
	if names := sample.Commands; len(names) > 0 {
		fmt.Fprintf(env.Stdout, "commands: %s\n", cli.Sanitize(strings.Join(names, ", ")))
	}
	if err := printRoundTrips(env, all); err != nil {
		return err
	}
	if err := printLocalReadStatus(env, all); err != nil {
		return err
	}
	fmt.Fprintf(env.Stdout, "\n%s\n", cli.FormatDiagnosis(new(cli.Diagnose(all))))
	printWarningsAndTransfers(env, all)
	for _, f := range checkFunctions(all) {
		fmt.Fprintf(env.Stdout, "\n%s: see its log\n", f.detail)
	}
	printLaggingVoter(env, all)
	printWaitingReplicas(env.Stdout, all)
	return nil
}

// formatBuilds names the program that the replicas run. If they differ, it says which replica runs which.
func formatBuilds(all []cli.ReplicaStatus) string {
	var builds, byReplica []string
	for _, one := range all {
		if one.Reachable {
			build := cli.Sanitize(cmp.Or(one.Status.Build, "unknown"))
			builds = append(builds, build)
			byReplica = append(byReplica, fmt.Sprintf("%s at replica %d", build, one.Replica))
		}
	}
	if len(slices.Compact(builds)) == 1 {
		return builds[0]
	}
	return strings.Join(byReplica, ", ")
}

// formatAnchor names the anchor, its deputies, and the home if that is another voter, for the first line of "epaxos
// status". It searches all statuses, because learners do not know them.
func formatAnchor(all []cli.ReplicaStatus) (text string) {
	epoch := cli.NewestStatus(all).Members.Epoch
	at := slices.IndexFunc(all, func(one cli.ReplicaStatus) bool {
		return one.Reachable && one.Status.Members.Epoch == epoch && one.Status.Anchor != 0
	})
	if at < 0 {
		return ""
	}
	s := all[at].Status
	add := func(role string, id epaxos.ReplicaID, notes ...string) {
		m, _, _ := s.Members.Find(id)
		if id != s.Replica && !s.IsConnectedTo(id) {
			notes = append(notes, "down")
		}
		notes = slices.Insert(notes, 0, cli.Sanitize(m.Name))
		text += fmt.Sprintf("; %s: replica %d (%s)", role, id, strings.Join(notes, ", "))
	}
	if anchor, _, _ := s.Members.Find(s.Anchor); anchor.Name == s.Members.PreferredAnchor {
		add("anchor", s.Anchor, "chosen by an operator")
	} else {
		add("anchor", s.Anchor)
	}
	for _, deputy := range s.Deputies {
		add("deputy", deputy)
	}
	if s.Home != 0 && s.Home != s.Anchor {
		add("acting home", s.Home)
	}
	return text
}

// printWarningsAndTransfers prints the warnings of all replicas, and the state transfers to learners. The diagnosis
// shows the transfers to voters.
func printWarningsAndTransfers(env *cli.Env, all []cli.ReplicaStatus) {
	for _, one := range all {
		if !one.Reachable {
			continue
		}
		for _, warning := range one.Status.Warnings {
			fmt.Fprintf(env.Stdout, "\nreplica %d: %s\n", one.Replica, cli.Sanitize(warning))
		}
		if progress := one.Status.Transfer.Progress(); progress != "" && one.Status.Role == clients.RoleLearner {
			fmt.Fprintf(env.Stdout, "\nreplica %d %s\n", one.Replica, progress)
		}
	}
}

// lagThreshold is how long a voter may be behind without progress before we report it.
const lagThreshold = 10 * time.Second

// seesLaggingVoter reports whether a replica has long seen no progress of a voter. If only the link between them is
// broken, that voter is not behind: the replica just does not hear of its progress.
func seesLaggingVoter(s *server.Status, all []cli.ReplicaStatus) bool {
	responds := slices.ContainsFunc(all, func(r cli.ReplicaStatus) bool { return r.Reachable && r.Replica == s.HeldBy })
	isLinkBroken := !s.IsConnectedTo(s.HeldBy) && (responds || len(replicasConnectedTo(all, s.HeldBy)) > 0)
	return s.HeldBy != 0 && time.Duration(s.HeldMS)*time.Millisecond > lagThreshold && !isLinkBroken
}

// printLaggingVoter prints the voter that is farthest behind, and what the others keep for it.
func printLaggingVoter(env *cli.Env, all []cli.ReplicaStatus) {
	var longest *server.Status
	for _, one := range all {
		if one.Reachable && seesLaggingVoter(one.Status, all) && (longest == nil || one.Status.HeldMS > longest.HeldMS) {
			longest = one.Status
		}
	}
	if longest == nil {
		return
	}
	held := time.Duration(longest.HeldMS) * time.Millisecond
	fmt.Fprintf(env.Stdout, "\nreplica %d has been behind for %v. It catches up by itself when it can. Until then, "+
		"replica %d\nkeeps %s of memory and %s of disk space for it; both are limited.\n", longest.HeldBy,
		held.Truncate(time.Second), longest.Replica, formatBytes(longest.RetainedBytes),
		formatBytes(longest.LogBytes+longest.OldStateBytes))
}

// printRoundTrips prints the round-trip times that the replicas have measured.
func printRoundTrips(env *cli.Env, all []cli.ReplicaStatus) error {
	fmt.Fprintln(env.Stdout)
	head := []string{"ROUND TRIP"}
	for _, to := range all {
		head = append(head, fmt.Sprintf("TO %d", to.Replica))
	}
	t := cli.NewTable(env.Stdout, head...)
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
	return t.Flush()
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
			return cli.FormatMillis(time.Duration(peer.RTTMicros)*time.Microsecond) + formatPacketLoss(&peer)
		}
	}
	return "-"
}

// formatPacketLoss describes a lossy path. It returns nothing for a clean one.
func formatPacketLoss(peer *clients.PeerStatus) string {
	const visibleRatio = 0.0005
	switch {
	case peer.Connections > 1:
		return fmt.Sprintf(" (%.1f %% loss, %d connections)", 100*peer.LossRatio, peer.Connections)
	case peer.LossRatio >= visibleRatio:
		return fmt.Sprintf(" (%.1f %% loss)", 100*peer.LossRatio)
	default:
		return ""
	}
}

// formatState returns the value of the STATE column: what the diagnosis finds, or else a lesser problem.
func formatState(s *server.Status) string {
	switch state := s.State(); {
	case state != api.StateOK:
		return string(state)
	case s.SlownessMS > 0:
		return "slow"
	case s.LossPercent > 0:
		return "lossy"
	case len(s.Warnings) > 0:
		return "warning"
	default:
		return "ok"
	}
}

func formatUptime(s *server.Status) string {
	return (time.Duration(s.UptimeMS) * time.Millisecond).Truncate(time.Second).String()
}

func formatFastPathShare(s *server.Status) string {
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
