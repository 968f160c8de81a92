package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
)

func readsCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reads",
		Short: "Choose the replicas that serve linearizable reads locally",
		Long: `Lists and changes the local readers of prefixes. A local reader serves linearizable reads
of its prefixes without asking other replicas. In return, each write of these keys waits
until all their local readers know it. Applications need no change.

If a local reader fails, these writes wait once, for at most 2 s and a round trip. Local
reads rely on the rates of clocks: a paused virtual machine can return an old value.
See docs/local-reads.md.`,
		Example: "  epaxos reads set config/ --at va,ca,or\n" +
			"  epaxos reads list\n" +
			"  epaxos reads remove config/",
		GroupID: cli.GroupCluster,
	}
	cmd.AddCommand(cli.MarkReadOnly(readsListCommand(env)), readsSetCommand(env), readsRemoveCommand(env))
	return cmd
}

func readsListCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the prefixes and their local readers",
		Long: `Lists the prefixes and their local readers.

  GRANTS  whether the reader has enough read grants now; if not, it asks other replicas.
          It is "unreachable" if the reader has not answered within 3 s.` + cli.ExitHelpSuffix,
		Args: cobra.NoArgs,
	}
	c.AddFlags(cmd, cli.StatusTimeout)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			all, newest, err := cli.FetchStatusesAndNewest(ctx, client)
			if err != nil {
				return err
			}
			list := newLocalReadsJSON(&newest.Members, all)
			if c.Output == cli.FormatJSON {
				return cli.PrintJSON(env.Stdout, list)
			}
			return printLocalReads(env, list)
		})
	})
	return cmd
}

func readsSetCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	var at []string
	cmd := &cobra.Command{
		Use:   "set PREFIX --at REPLICAS",
		Short: "Set the local readers of a prefix",
		Long: `Makes these voters the only local readers of a prefix. The prefix "" contains all keys.
Like a change of the members, this begins a new epoch.` + cli.ExitHelpSuffix,
		Example: "  epaxos reads set config/ --at va,ca,or\n" +
			"  epaxos reads set flags/ --at 1,2",
		Args: cobra.ExactArgs(1),
	}
	c.addFlags(cmd, changeTimeout, false)
	cmd.Flags().StringSliceVar(&at, "at", nil, "IDs or names of the `voters`, separated by commas (required)")
	markRequired(cmd, "at")
	cli.AllowEmptyArgument(cmd)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if slices.Contains(at, "") {
			return cli.UsageErrorf("--at: must be a list of IDs or names, such as 1,2 or va,ca")
		}
		if len(args[0]) > clients.LocalPrefixBytesMax || !utf8.ValidString(args[0]) {
			return cli.UsageErrorf("the prefix must be UTF-8, with at most %d bytes", clients.LocalPrefixBytesMax)
		}
		c.WarnAboutPrefix(args[0])
		return c.withMembers(ctx, func(ctx context.Context) error {
			readers := make([]epaxos.ReplicaID, len(at))
			for i, text := range at {
				var err error
				if readers[i], err = findVoter(&c.members, strings.TrimSpace(text)); err != nil {
					return fmt.Errorf("--at: %w", err)
				}
				if c.statusOf(readers[i]) == nil {
					c.progressf("replica %d does not respond: it serves local reads when it is back", readers[i])
				}
			}
			return c.setLocalReaders(ctx, args[0], readers)
		})
	})
	return cmd
}

func readsRemoveCommand(env *cli.Env) *cobra.Command {
	c := &memberChange{Env: env}
	cmd := &cobra.Command{
		Use:   "remove PREFIX",
		Short: "End the local reads of a prefix",
		Long: `Removes the local readers of a prefix. Its keys stay. Longer and shorter prefixes keep
their readers.` + cli.ExitHelpSuffix,
		Args: cobra.ExactArgs(1),
	}
	c.addFlags(cmd, changeTimeout, false)
	cli.AllowEmptyArgument(cmd)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.withMembers(ctx, func(ctx context.Context) error { return c.setLocalReaders(ctx, args[0], nil) })
	})
	return cmd
}

// findVoter returns the voter with an ID, or else the only voter with this name.
func findVoter(members *clients.Members, text string) (epaxos.ReplicaID, error) {
	all := slices.Concat(members.Voters, members.Learners)
	matches := func(m clients.Member) bool { return m.Name == text }
	if hasID := func(m clients.Member) bool { return fmt.Sprint(m.Replica) == text }; slices.ContainsFunc(all, hasID) {
		matches = hasID
	}
	var found []epaxos.ReplicaID
	var voters []string
	for _, m := range members.Voters {
		if matches(m) {
			found = append(found, m.Replica)
		}
		voters = append(voters, fmt.Sprintf("%d (%s)", m.Replica, cli.Sanitize(m.Name)))
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return 0, fmt.Errorf("%s have the name %q: use IDs", formatReplicas(found), text)
	case slices.ContainsFunc(members.Learners, matches):
		return 0, fmt.Errorf("replica %q is a learner: only voters can be local readers", text)
	default:
		return 0, fmt.Errorf("no replica has the ID or name %q: the voters are %s", text, strings.Join(voters, ", "))
	}
}

// setLocalReaders replaces the local readers of a prefix if they differ, and prints the result.
func (c *memberChange) setLocalReaders(ctx context.Context, prefix string, readers []epaxos.ReplicaID) error {
	next := c.members.Clone()
	next.SetLocalReaders(prefix, readers)
	state := fmt.Sprintf("prefix %q has no local readers", prefix)
	if len(readers) > 0 {
		readers = slices.Compact(slices.Sorted(slices.Values(readers)))
		state = fmt.Sprintf("prefix %q is read locally at %s", prefix, formatReplicas(readers))
	}
	if next.SameAs(&c.members) {
		c.progressf("%s; nothing was changed, see \"epaxos reads list\"", state)
	} else {
		if err := c.propose(ctx, next); err != nil {
			return err
		}
		c.progressf("%s from epoch %d on", state, c.members.Epoch)
	}
	if c.Output != cli.FormatJSON {
		return nil // new statuses would take seconds while a replica is down
	}
	if err := c.awaitEpoch(ctx, c.members.Epoch); err != nil {
		return err
	}
	return cli.PrintJSON(c.Env.Stdout, newLocalReadsJSON(&c.members, c.statuses))
}

// localReadsJSON is the JSON output of the subcommands of "epaxos reads".
type localReadsJSON struct {
	Epoch    uint64            `json:"epoch"`
	Prefixes []localPrefixJSON `json:"prefixes"`
}

type localPrefixJSON struct {
	Prefix  string            `json:"prefix"`
	Readers []localReaderJSON `json:"readers"`
}

type localReaderJSON struct {
	Replica   epaxos.ReplicaID `json:"replica"`
	Name      string           `json:"name,omitempty"`
	Reachable bool             `json:"reachable"`
	HasGrants bool             `json:"has_grants"`
}

func newLocalReadsJSON(members *clients.Members, all []cli.ReplicaStatus) localReadsJSON {
	list := localReadsJSON{Epoch: members.Epoch, Prefixes: []localPrefixJSON{}}
	for _, l := range members.LocalReads {
		prefix := localPrefixJSON{Prefix: l.Prefix}
		for _, id := range l.Readers {
			member, _, _ := members.Find(id)
			reader := localReaderJSON{Replica: id, Name: member.Name}
			if i := slices.IndexFunc(all, func(r cli.ReplicaStatus) bool { return r.Replica == id && r.Reachable }); i >= 0 {
				s := all[i].Status
				reader.Reachable = true
				reader.HasGrants = s.HasGrants && s.Members.Epoch == members.Epoch // grants end with their epoch (rule B8)
			}
			prefix.Readers = append(prefix.Readers, reader)
		}
		list.Prefixes = append(list.Prefixes, prefix)
	}
	return list
}

func printLocalReads(env *cli.Env, list localReadsJSON) error {
	if len(list.Prefixes) == 0 {
		fmt.Fprintln(env.Stdout, "no prefix has local readers")
		return nil
	}
	t := cli.NewTable(env.Stdout, "PREFIX", "READER", "NAME", "GRANTS")
	for _, l := range list.Prefixes {
		prefix := cli.Choose(l.Prefix == "", strconv.Quote(""), cli.Printable([]byte(l.Prefix)))
		for _, r := range l.Readers {
			grants := cli.Choose(r.Reachable, cli.Choose(r.HasGrants, "yes", "no"), "unreachable")
			t.AddRow(prefix, r.Replica, cli.Sanitize(r.Name), grants)
		}
	}
	return t.Flush()
}

// printLocalReadStatus prints the table about local reads in "epaxos status", if there are local readers.
func printLocalReadStatus(env *cli.Env, all []cli.ReplicaStatus) error {
	newest := cli.NewestStatus(all)
	if newest == nil || len(newest.Members.LocalReads) == 0 {
		return nil
	}
	fmt.Fprintln(env.Stdout)
	t := cli.NewTable(env.Stdout, "REPLICA", "LOCAL READER", "GRANTS", "LOCAL READS", "READER WAITS")
	for _, one := range all {
		isReader := newest.Members.IsLocalReader(one.Replica)
		if !one.Reachable {
			t.AddRow(one.Replica, cli.Choose(isReader, "yes", "no"), "-", "-", "-")
			continue
		}
		s := one.Status
		grants := cli.Choose(isReader, cli.Choose(s.HasGrants, "yes", "no"), "-")
		t.AddRow(one.Replica, cli.Choose(isReader, "yes", "no"), grants, s.LocalReads, s.ReaderWaits)
	}
	return t.Flush()
}
