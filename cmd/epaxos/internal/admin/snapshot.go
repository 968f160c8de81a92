package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/wire"
)

func snapshotCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Create, read, back up and restore snapshots",
		Long: `A snapshot is the state of the cluster at one moment, the same on every replica. It contains
every write that was acknowledged before it was created. Read from it with the flag
--snapshot of "epaxos get" and "epaxos range", or save it to a file as a backup.`,
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		snapshotCreateCommand(env), snapshotReleaseCommand(env),
		snapshotSaveCommand(env), snapshotVerifyCommand(env), snapshotRestoreCommand(env),
	)
	return cmd
}

// saveTimeout is the default of --timeout for "snapshot save". It is long enough for large states over slow links.
const saveTimeout = time.Hour

func snapshotSaveCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var replica uint32
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a backup of a running cluster",
		Long: `Saves the state of a running cluster to a file. The backup is consistent: it contains every
write that was acknowledged before the command started. It appears under its name only
when it is complete and verified. With - as FILE, it goes to standard output: verify the
copy with "epaxos snapshot verify".` +
			cli.ExitHelpSuffix,
		Example: "  epaxos snapshot save backup.snapshot --profile cluster/client.yaml\n" +
			"  epaxos snapshot save - | gzip > backup.snapshot.gz",
		Args: cobra.ExactArgs(1),
	}
	c.AddFlags(cmd, saveTimeout)
	c.DialTimeout = changeTimeout
	cmd.Flags().Uint32Var(&replica, "replica", 0, "`ID` of the replica to read from; 0 is the nearest")
	cmd.Flags().Lookup("timeout").Usage = "time limit for the whole command; it fails earlier if no replica responds"
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		ctx, stop := cli.CancelOnSignal(ctx)
		defer stop()
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			if err := cli.CheckMember(ctx, client, replica); err != nil {
				return err
			}
			if replica != 0 {
				if _, err := cli.FetchStatus(ctx, client, epaxos.ReplicaID(replica)); err != nil {
					return fmt.Errorf("replica %d does not respond: %w", replica, err)
				}
			}
			info, err := saveSnapshot(ctx, client, epaxos.ReplicaID(replica), args[0], c.Env.Stdout)
			if err != nil || args[0] == stdoutFileName {
				return err
			}
			return printBackup(c.Env, c.Output, args[0], info)
		})
	})
	return cmd
}

// stdoutFileName is the file name that makes "snapshot save" write to standard output.
const stdoutFileName = "-"

func saveSnapshot(
	ctx context.Context, client *clients.Client, replica epaxos.ReplicaID, path string, out io.Writer,
) (info backup.Info, err error) {
	var file *backup.File
	if path != stdoutFileName {
		if file, err = backup.Create(path); err != nil {
			return info, err
		}
		out = file
	}
	createCtx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	snapshot, err := client.CreateSnapshot(createCtx, time.Minute) // Save extends it
	if err == nil {
		err = snapshot.Save(ctx, out, clients.AtReplica(replica))
		_ = snapshot.Release(context.WithoutCancel(ctx)) // if this fails, the snapshot expires
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		err = fmt.Errorf("save the backup: %w", context.Cause(ctx)) // the cause names the signal
	}
	switch {
	case file == nil:
		return info, err
	case err != nil:
		return info, errors.Join(err, file.Abort())
	}
	if err := file.Commit(); err != nil {
		return info, err
	}
	return backup.Read(path, nil)
}

func snapshotVerifyCommand(env *cli.Env) *cobra.Command {
	output := cli.FormatTable
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Verify a backup",
		Long:  "Verifies the checksums of a backup, and prints what it contains. Exits with 1 if it is damaged.",
		Args:  cobra.ExactArgs(1),
	}
	cmd.Flags().StringVarP(&output, "output", "o", cli.FormatTable, "output `format`: table or json")
	cmd.RunE = cli.RunFunc(func(_ context.Context, args []string) error {
		info, err := backup.Read(args[0], nil)
		if err != nil {
			return err
		}
		return printBackup(env, output, args[0], info)
	})
	return cmd
}

func snapshotRestoreCommand(env *cli.Env) *cobra.Command {
	var o bootstrap.Options
	var newAuthority bool
	cmd := &cobra.Command{
		Use:   "restore FILE --out DIR --addr HOST:PORT …",
		Short: "Create a cluster from a backup",
		Long: `Creates new replicas with the state of a backup. Stop the old replicas first. Clients keep
their certificates. If addresses change, update the endpoints in their profiles.

The restored cluster begins a new history. It rejects everything that clients remember of
the old one: sessions, request IDs, leases, snapshots and tokens. Watches start again with
"resync". Leases of the old cluster end soon after the start, and their keys are deleted.

Users get the rights that they had at the time of the backup. The command lists them.`,
		Example: "  epaxos snapshot restore backup.snapshot --cluster-dir cluster --out restored \\\n" +
			"      --addr a.example:7400 --addr b.example:7400 --addr c.example:7400",
		Args: cobra.ExactArgs(1),
	}
	flags := cmd.Flags()
	flags.StringVar(&o.Dir, "out", "", "`directory` to create (required)")
	flags.StringSliceVar(&o.Addrs, "addr", nil,
		"`host:port` of one replica, once for each, or separated by commas (required)")
	flags.StringSliceVar(&o.Names, "name", nil, "`site` or region of one replica, once for each")
	flags.StringVar(&o.OldClusterDir, "cluster-dir", "",
		"`directory` that init created for the cluster, which contains its authority (default: that of $"+cli.ProfileEnv+")")
	flags.BoolVar(&newAuthority, "new-authority", false,
		"create a cluster with a new authority; existing client certificates will not be valid")
	markRequired(cmd, "out")
	markRequired(cmd, "addr")
	cmd.MarkFlagsMutuallyExclusive("cluster-dir", "new-authority")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if o.OldClusterDir == "" && !newAuthority {
			profile, _ := env.LookupEnv(cli.ProfileEnv)
			if profile == "" {
				return cli.UsageErrorf("set --cluster-dir to the directory that init created, or use --new-authority if it is lost")
			}
			o.OldClusterDir = filepath.Dir(profile)
		}
		ctx, stop := cli.CancelOnSignal(ctx)
		defer stop()
		o.RaiseVersion = func(value []byte) ([]byte, error) {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx) // Restore deletes what it has created
			}
			return kv.Machine{}.AdvanceVersion(value)
		}
		layout, info, err := bootstrap.Restore(o, args[0])
		if errors.Is(err, bootstrap.ErrAuthority) {
			return fmt.Errorf("%w\nWhat to do: set --cluster-dir to the directory that \"epaxos init\" created for "+
				"the cluster, or use --new-authority if it is lost; all clients will then need new certificates", err)
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(env.Stdout, "restored %d keys, %s, of cluster %x\n", info.KeyCount, formatBytes(info.Bytes), info.Cluster)
		printNextSteps(env, o.Dir, layout)
		return printRestoredUsers(env, layout.Users)
	})
	return cmd
}

func printRestoredUsers(env *cli.Env, users []wire.User) error {
	fmt.Fprint(env.Stdout, "\nThese users have access. The backup knows nothing of later removals and revoked keys:\n"+
		"repeat them with \"epaxos access\" before you let clients reach the cluster.\n")
	t := cli.NewTable(env.Stdout, "USER", "ADMIN", "READ", "WRITE")
	for _, u := range users {
		t.AddRow(u.Name, yesOrDash(u.Admin), formatPrefixes(u.Read), formatPrefixes(u.Write))
	}
	return t.Flush()
}

// backupJSON describes a backup file. It is the JSON output of "snapshot save" and "snapshot verify".
type backupJSON struct {
	File      string           `json:"file"`
	Created   time.Time        `json:"created,omitzero"`
	Cluster   string           `json:"cluster"`
	HistoryID epaxos.HistoryID `json:"history"`
	Epoch     uint64           `json:"epoch"`
	Voters    int              `json:"voters"`
	Format    uint32           `json:"format"`
	Parts     int              `json:"parts"`
	Keys      uint64           `json:"keys"`
	Bytes     uint64           `json:"bytes"`
}

func printBackup(env *cli.Env, output, file string, info backup.Info) error {
	s := backupJSON{
		File: file, Created: info.CreatedAt, Cluster: hex.EncodeToString(info.Cluster[:]),
		HistoryID: info.Members.HistoryID, Epoch: uint64(info.Members.Epoch),
		Voters: len(info.Members.Voters), Format: info.Members.Format,
		Parts: info.PartCount, Keys: info.KeyCount, Bytes: info.Bytes,
	}
	if output == cli.FormatJSON {
		return cli.PrintJSON(env.Stdout, s)
	}
	created := "at an unknown time"
	if !s.Created.IsZero() {
		created = s.Created.Format(time.DateTime) + " UTC"
	}
	fmt.Fprintf(env.Stdout, "%s is sound: %d keys, %s, saved %s\nfrom cluster %s, history %v, epoch %d\n", file, s.Keys,
		formatBytes(s.Bytes), created, s.Cluster, s.HistoryID, s.Epoch)
	return nil
}
