package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

const snapshotCreateHelp = `Creates a snapshot to read from. Use it for reports and exports that need many reads of the
same state. The flag --snapshot of "epaxos get" and "epaxos range" reads from it, at any
replica.

Each replica keeps up to 16 snapshots until their time to live ends. It deletes them
earlier if it restarts, if its disk gets full, or after 1 GiB of writes. Reads work as long
as one replica still has the snapshot.`

// snapshotJSON is the JSON output of the commands that create and release snapshots.
type snapshotJSON struct {
	Snapshot string `json:"snapshot"`
	State    string `json:"state"` // kept or released
	TTLMS    int64  `json:"ttl_ms,omitempty"`
}

func printSnapshotID(c *cli.ClientFlags, s *snapshotJSON) error {
	switch c.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, s)
	case cli.FormatRaw:
		_, err := fmt.Fprintln(c.Env.Stdout, s.Snapshot)
		return err
	default:
	}
	t := cli.NewTable(c.Env.Stdout, "SNAPSHOT", "STATE")
	t.AddRow(s.Snapshot, s.State)
	return t.Flush()
}

func snapshotCreateCommand(env *cli.Env) *cobra.Command {
	ttl := cli.TTLFlag{TTL: 10 * time.Minute, Min: time.Second, Max: clients.SnapshotTTLMax}
	cmd := cli.ClientCommand(env, &cobra.Command{
		Use: "create", Short: "Create a snapshot to read from", Args: cobra.NoArgs,
		Long: snapshotCreateHelp,
		Example: "  S=$(epaxos snapshot create --ttl 5m -o raw)\n" +
			"  epaxos range --prefix orders/ --all --snapshot $S\n" +
			"  epaxos snapshot release $S",
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, _ []string) error {
		snapshot, err := client.CreateSnapshot(ctx, ttl.TTL)
		if err != nil {
			return err
		}
		return printSnapshotID(c, &snapshotJSON{
			Snapshot: snapshot.ID().String(), State: "kept", TTLMS: ttl.TTL.Milliseconds(),
		})
	})
	cmd.Flags().Var(&ttl, "ttl", "`time` after which the replicas delete it")
	return cmd
}

func snapshotReleaseCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use: "release SNAPSHOT", Short: "Delete a snapshot that is no longer needed", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
		id, err := clients.ParseSnapshotID(args[0])
		if err != nil {
			return cli.UsageErrorf("%v", err)
		}
		if err := client.OpenSnapshot(id).Release(ctx); err != nil {
			return err
		}
		return printSnapshotID(c, &snapshotJSON{Snapshot: id.String(), State: "released"})
	})
}
