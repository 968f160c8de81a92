package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
)

const leaseHelp = `Keys that are attached to a lease are deleted when the lease ends. Use it to announce
running processes: if a process crashes, its keys disappear after the time to live. Grant a
lease, attach keys to it with --lease, and keep it alive. Writing a key again without
--lease detaches it.`

func leaseCommand(sh *shell) *cobra.Command {
	cmd := &cobra.Command{
		Use: "lease", Short: "Create keys that disappear when their owner stops",
		Long: leaseHelp, GroupID: groupData,
		Example: "  L=$(epaxos lease grant --ttl 30s -o raw)\n" +
			"  epaxos put workers/7 here --lease $L\n" +
			"  epaxos lease keep $L --loop",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(leaseGrant(sh), leaseKeep(sh), leaseList(sh), leaseShow(sh), leaseRevoke(sh))
	return cmd
}

// shownLease is the JSON output of these commands.
type shownLease struct {
	Lease string    `json:"lease"`
	State string    `json:"state"` // granted, alive or revoked
	TTL   float64   `json:"ttl_s,omitempty"`
	Keys  []keyText `json:"keys,omitempty"`
}

func (c *connection) showLease(id clients.LeaseID, state string, ttl time.Duration) error {
	return c.showLeases([]clients.LeaseID{id}, state, ttl)
}

func (c *connection) showLeases(ids []clients.LeaseID, state string, ttl time.Duration) error {
	t := newTable(c.sh.out, "LEASE", "STATE", "TTL")
	for _, id := range ids {
		err := error(nil)
		switch c.output {
		case formJSON:
			err = printJSON(c.sh.out, shownLease{Lease: id.String(), State: state, TTL: ttl.Seconds()})
		case formRaw:
			_, err = fmt.Fprintln(c.sh.out, id)
		default:
			t.row(id, state, leaseTTL(ttl))
		}
		if err != nil {
			return err
		}
	}
	if c.output != formTable {
		return nil
	}
	return t.flush()
}

func leaseTTL(ttl time.Duration) string {
	if ttl == 0 {
		return "-"
	}
	return ttl.String()
}

func leaseGrant(sh *shell) *cobra.Command {
	var ttl time.Duration
	cmd := sessionAct(sh, &cobra.Command{Use: "grant", Short: "Create a lease", Args: cobra.NoArgs},
		func(ctx context.Context, c *connection, client *clients.Client, _ []string) error {
			if ttl < time.Second || ttl > clients.LeaseTTLMax {
				return usage("--ttl %v: must be between 1s and %v", ttl, clients.LeaseTTLMax)
			}
			lease, err := client.GrantLease(ctx, ttl)
			if err != nil {
				return err
			}
			lease.Close() // it is kept alive by whoever gets its id
			return c.showLease(lease.ID(), "granted", ttl)
		})
	cmd.Flags().DurationVar(&ttl, "ttl", time.Minute, "the lease ends if it is not kept alive for this time")
	return cmd
}

func leaseKeep(sh *shell) *cobra.Command {
	c := &connection{sh: sh, forms: []string{formTable, formJSON, formRaw}}
	var loop bool
	cmd := &cobra.Command{
		Use: "keep LEASE", Short: "Keep a lease alive", Args: cobra.ExactArgs(1),
		Long: "Renews a lease, which restarts its time to live. With --loop, it continues until it is interrupted, or\n" +
			"exits with 1 if the lease has ended. Interrupting it does not end the lease." + clientHelp,
	}
	c.addFlags(cmd, timeoutDefault)
	cmd.Flags().BoolVar(&loop, "loop", false, "continue until interrupted")
	cmd.RunE = does(func(ctx context.Context, args []string) error {
		id, err := clients.ParseLeaseID(args[0])
		if err != nil {
			return usage("%v", err)
		}
		if loop {
			return c.hold(ctx, func(ctx context.Context, client *clients.Client) error { return c.keepLease(ctx, client, id) })
		}
		return c.with(ctx, func(ctx context.Context, client *clients.Client) error {
			ttl, err := client.KeepAliveOnce(ctx, id)
			if err != nil {
				return err
			}
			return c.showLease(id, "alive", ttl)
		})
	})
	return cmd
}

// keepLease keeps a lease alive until it is lost or the command is interrupted.
func (c *connection) keepLease(ctx context.Context, client *clients.Client, id clients.LeaseID) error {
	first, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	lease, err := client.ResumeLease(first, id)
	if err != nil {
		return err
	}
	defer lease.Close()
	if err := c.showLease(id, "alive", lease.TTL()); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case <-lease.Done():
		return fmt.Errorf("lease %v: %w", id, lease.Err())
	}
}

func leaseList(sh *shell) *cobra.Command {
	show := func(s clients.LeaseInfo) shownInfo {
		return shownInfo{s.ID.String(), s.Holder, s.TTL.Seconds(), s.Idle.Seconds(), s.Count}
	}
	return listCommand(sh, "leases", (*clients.Client).Leases, show, "With -o raw, it prints only the IDs.")
}

// listCommand lists leases, or other sessions.
func listCommand[T any](
	sh *shell, what string, list func(*clients.Client, context.Context) iter.Seq2[T, error], show func(T) shownInfo,
	more string,
) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "list", Short: "List all " + what, Args: cobra.NoArgs,
		Long: "Lists all " + what + ", with the time to live, the time since the last keep-alive, and the client\n" +
			"that opened each. " + more,
	}, func(ctx context.Context, c *connection, client *clients.Client, _ []string) error {
		all := []shownInfo{}
		for info, err := range list(client, ctx) {
			if err != nil {
				return err
			}
			all = append(all, show(info))
		}
		if c.output == formJSON {
			return printJSON(c.sh.out, all)
		}
		if c.output == formRaw {
			for _, s := range all {
				if _, err := fmt.Fprintln(c.sh.out, s.ID); err != nil {
					return fmt.Errorf("write the output: %w", err)
				}
			}
			return nil
		}
		t := newTable(c.sh.out, "ID", "TTL", "SILENT", "KEYS", "HOLDER")
		for _, s := range all {
			t.row(s.ID, seconds(s.TTL), seconds(s.Silent), s.Keys, printable([]byte(s.Holder)))
		}
		return t.flush()
	})
}

// shownInfo is a session or a lease in a list, as JSON.
type shownInfo struct {
	ID     string  `json:"id"`
	Holder string  `json:"holder"`
	TTL    float64 `json:"ttl_s"`
	Silent float64 `json:"silent_s"`
	Keys   int     `json:"keys"`
}

func seconds(s float64) string { return fmt.Sprintf("%.0fs", s) }

func leaseShow(sh *shell) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "show LEASE", Short: "Print the keys of a lease", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, c *connection, client *clients.Client, args []string) error {
		id, err := clients.ParseLeaseID(args[0])
		if err != nil {
			return usage("%v", err)
		}
		info, err := client.LeaseInfo(ctx, id)
		if err != nil {
			return err
		}
		if c.output == formJSON {
			s := shownLease{Lease: args[0], State: "alive", TTL: info.TTL.Seconds()}
			for _, key := range info.Keys {
				s.Keys = append(s.Keys, keyText(key))
			}
			return printJSON(c.sh.out, s)
		}
		if c.output == formTable {
			if err := c.showLease(id, "alive", info.TTL); err != nil {
				return err
			}
			fmt.Fprintf(c.sh.out, "\n%s\n", counted(len(info.Keys)))
		}
		for _, key := range info.Keys {
			if _, err := fmt.Fprintln(c.sh.out, printable([]byte(key))); err != nil {
				return fmt.Errorf("write the output: %w", err)
			}
		}
		return nil
	})
}

func leaseRevoke(sh *shell) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "revoke LEASE…", Short: "End leases and delete their keys", Args: cobra.MinimumNArgs(1),
		Example: "  epaxos lease list -o raw | xargs epaxos lease revoke     # all of them",
	}, func(ctx context.Context, c *connection, client *clients.Client, args []string) error {
		var ids []clients.LeaseID
		for _, text := range args {
			id, err := clients.ParseLeaseID(text)
			if err != nil {
				return usage("%v", err)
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
		return errors.Join(failed, c.showLeases(revoked, "revoked", 0))
	})
}

var errNoLease = errors.New("must be 32 hexadecimal digits, or - for none")

// parseLease reads a lease in a transaction.
func parseLease(text string) (clients.LeaseID, error) {
	if text == "-" {
		return clients.LeaseID{}, nil
	}
	id, err := clients.ParseLeaseID(text)
	if err != nil {
		return id, fmt.Errorf("lease %q: %w", text, errNoLease)
	}
	return id, nil
}
