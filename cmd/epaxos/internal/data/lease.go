package data

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const leaseHelp = `Keys that are attached to a lease are deleted when the lease ends. Use it to announce
running processes: if a process crashes, its keys disappear after the time to live. Grant a
lease, attach keys to it with --lease, and keep it alive. Writing a key again without
--lease detaches it.`

func leaseCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "lease", Short: "Create keys that disappear when their owner stops",
		Long: leaseHelp, GroupID: cli.GroupCoordination,
		Example: "  L=$(epaxos lease grant --ttl 30s -o raw)\n" +
			"  epaxos put workers/7 here --lease $L\n" +
			"  epaxos lease keep $L --loop",
	}
	cmd.AddCommand(
		leaseGrantCommand(env), leaseKeepCommand(env), leaseListCommand(env), leaseShowCommand(env), leaseRevokeCommand(env),
	)
	return cmd
}

func printLease(c *cli.ClientFlags, id clients.LeaseID, state string, ttl time.Duration) error {
	return printLeases(c, []clients.LeaseID{id}, state, ttl)
}

func printLeases(c *cli.ClientFlags, ids []clients.LeaseID, state string, ttl time.Duration) error {
	t := cli.NewTable(c.Env.Stdout, "LEASE", "STATE", "TTL")
	for _, id := range ids {
		err := error(nil)
		switch c.Output {
		case cli.FormatJSON:
			err = cli.PrintJSON(c.Env.Stdout, kvjson.Lease{Lease: id.String(), State: state, TTL: ttl.Seconds()})
		case cli.FormatRaw:
			_, err = fmt.Fprintln(c.Env.Stdout, id)
		default:
			t.AddRow(id, state, formatTTL(ttl))
		}
		if err != nil {
			return err
		}
	}
	if c.Output != cli.FormatTable {
		return nil
	}
	return t.Flush()
}

func formatTTL(ttl time.Duration) string {
	if ttl == 0 {
		return "-"
	}
	return ttl.String()
}

func leaseGrantCommand(env *cli.Env) *cobra.Command {
	ttl := leaseTTLFlag(time.Minute)
	cmd := cli.ClientCommand(env, &cobra.Command{Use: "grant", Short: "Create a lease", Args: cobra.NoArgs},
		func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, _ []string) error {
			lease, err := client.GrantLease(ctx, ttl.TTL)
			if err != nil {
				return err
			}
			lease.Close() // it is kept alive by whoever gets its id
			return printLease(c, lease.ID(), "granted", ttl.TTL)
		})
	cmd.Flags().Var(&ttl, "ttl", "the lease ends if it is not kept alive for this time")
	return cmd
}

func leaseKeepCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env, Formats: cli.AllFormats}
	var loop bool
	cmd := &cobra.Command{
		Use: "keep LEASE", Short: "Keep a lease alive", Args: cobra.ExactArgs(1),
		Long: "Renews a lease, which restarts its time to live. With --loop, it continues until it is interrupted, or\n" +
			"exits with 1 if the lease has ended. Interrupting it does not end the lease." + cli.ExitHelpSuffix,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.Flags().BoolVar(&loop, "loop", false, "continue until interrupted")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		id, err := clients.ParseLeaseID(args[0])
		if err != nil {
			return cli.UsageErrorf("%v", err)
		}
		if loop {
			return c.WithClientNoDeadline(ctx, func(ctx context.Context, client *clients.Client) error {
				return keepLease(ctx, c, client, id)
			})
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			ttl, err := client.KeepAliveOnce(ctx, id)
			if err != nil {
				return err
			}
			return printLease(c, id, "alive", ttl)
		})
	})
	return cmd
}

// keepLease keeps a lease alive until it is lost or the command is interrupted.
func keepLease(ctx context.Context, c *cli.ClientFlags, client *clients.Client, id clients.LeaseID) error {
	first, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	lease, err := client.ResumeLease(first, id)
	if err != nil {
		return err
	}
	defer lease.Close()
	if err := printLease(c, id, "alive", lease.TTL()); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case <-lease.Done():
		return fmt.Errorf("lease %v: %w", id, lease.Err())
	}
}

func leaseListCommand(env *cli.Env) *cobra.Command {
	toJSON := func(s clients.LeaseInfo) sessionInfoJSON {
		return sessionInfoJSON{s.ID.String(), s.Holder, s.TTL.Seconds(), s.Idle.Seconds(), s.Count}
	}
	return listSessionsOrLeasesCommand(env, "leases", (*clients.Client).Leases, toJSON,
		"With -o raw, it prints only the IDs.")
}

// listSessionsOrLeasesCommand returns the subcommand "list" of "lease" or "session". what is the plural for the help,
// and more is appended to the help.
func listSessionsOrLeasesCommand[T any](
	env *cli.Env, what string, list func(*clients.Client, context.Context) iter.Seq2[T, error],
	toJSON func(T) sessionInfoJSON, more string,
) *cobra.Command {
	return cli.PagedCommand(env, cli.MarkReadOnly(&cobra.Command{
		Use: "list", Short: "List all " + what, Args: cobra.NoArgs,
		Long: "Lists all " + what + ", with the time to live, the time since the last keep-alive, and the client\n" +
			"that opened each. " + more,
	}), func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, _ []string) error {
		all := []sessionInfoJSON{}
		for info, err := range list(client, ctx) {
			if err != nil {
				return err
			}
			all = append(all, toJSON(info))
		}
		if c.Output == cli.FormatJSON {
			return cli.PrintJSON(c.Env.Stdout, all)
		}
		if c.Output == cli.FormatRaw {
			for _, s := range all {
				if _, err := fmt.Fprintln(c.Env.Stdout, s.ID); err != nil {
					return fmt.Errorf("write the output: %w", err)
				}
			}
			return nil
		}
		t := cli.NewTable(c.Env.Stdout, "ID", "TTL", "SILENT", "KEYS", "HOLDER")
		for _, s := range all {
			t.AddRow(s.ID, formatSeconds(s.TTL), formatSeconds(s.Idle), s.Keys, cli.Printable([]byte(s.Holder)))
		}
		return t.Flush()
	})
}

// sessionInfoJSON is a session or a lease in a list, as JSON.
type sessionInfoJSON struct {
	ID     string  `json:"id"`
	Holder string  `json:"holder"`
	TTL    float64 `json:"ttl_s"`
	Idle   float64 `json:"silent_s"`
	Keys   int     `json:"keys"`
}

func formatSeconds(s float64) string { return fmt.Sprintf("%.0fs", s) }

func leaseShowCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use: "show LEASE", Short: "Print the keys of a lease", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
		id, err := clients.ParseLeaseID(args[0])
		if err != nil {
			return cli.UsageErrorf("%v", err)
		}
		info, err := client.LeaseInfo(ctx, id)
		if err != nil {
			return err
		}
		if c.Output == cli.FormatJSON {
			s := kvjson.Lease{Lease: args[0], State: "alive", TTL: info.TTL.Seconds()}
			for _, key := range info.Keys {
				s.Keys = append(s.Keys, kvjson.Key(key))
			}
			return cli.PrintJSON(c.Env.Stdout, s)
		}
		if c.Output == cli.FormatTable {
			if err := printLease(c, id, "alive", info.TTL); err != nil {
				return err
			}
			fmt.Fprintf(c.Env.Stdout, "\n%s\n", formatKeyCount(len(info.Keys)))
		}
		for _, key := range info.Keys {
			if _, err := fmt.Fprintln(c.Env.Stdout, cli.Printable([]byte(key))); err != nil {
				return fmt.Errorf("write the output: %w", err)
			}
		}
		return nil
	})
}

func leaseRevokeCommand(env *cli.Env) *cobra.Command {
	return cli.PagedCommand(env, &cobra.Command{
		Use: "revoke LEASE…", Short: "End leases and delete their keys", Args: cobra.MinimumNArgs(1),
		Example: "  epaxos lease list -o raw | xargs epaxos lease revoke     # all of them",
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
		var ids []clients.LeaseID
		for _, text := range args {
			id, err := clients.ParseLeaseID(text)
			if err != nil {
				return cli.UsageErrorf("%v", err)
			}
			ids = append(ids, id)
		}
		var revoked []clients.LeaseID
		var failed error
		for _, id := range ids {
			_, err := client.LeaseInfo(ctx, id)
			if errors.Is(err, clients.ErrLeaseGone) { // RevokeLease would return no error
				failed = errors.Join(failed, fmt.Errorf("there is no lease %v: it has ended, or never existed", id))
				continue
			}
			if err == nil {
				err = client.RevokeLease(ctx, id)
			}
			if err != nil {
				failed = errors.Join(failed, fmt.Errorf("revoke lease %v: %w", id, err))
				break
			}
			revoked = append(revoked, id)
		}
		if len(revoked) == 0 {
			return failed
		}
		return errors.Join(failed, printLeases(c, revoked, "revoked", 0))
	})
}
