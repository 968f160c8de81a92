package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/internal/wire"
)

func snapshotCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Create, read and back up snapshots",
		Long: `A snapshot is the state of the cluster at one moment, the same on every replica. It contains
every write that was acknowledged before it was created. Read from it with the flag
--snapshot of "epaxos get" and "epaxos range", or save it to a file as a backup, for
"epaxos form --restore". The snapshot of a user who is no administrator only contains the
keys that this user may read.`,
		GroupID: cli.GroupCluster,
	}
	cmd.AddCommand(
		snapshotCreateCommand(env), snapshotReleaseCommand(env),
		cli.MarkReadOnly(snapshotSaveCommand(env)), snapshotVerifyCommand(env),
	)
	return cmd
}

// saveTimeout is the default of --timeout for "snapshot save". It is long enough for large states over slow links.
const saveTimeout = time.Hour

func snapshotSaveCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var replica uint32
	var isStale bool
	var merge mergeFlags
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a backup of a running cluster, or of stopped replicas",
		Long: `Saves the state of a running cluster to a file. The backup is consistent: it contains every
write that was acknowledged before the command started. It appears under its name only
when it is complete and verified. FILE can also be a pipe, or - for standard output: then
verify the copy with "epaxos snapshot verify". Never redirect it to the name of an earlier
backup, because the shell empties that file even if this command fails.

With --stale, the backup is the state of one running replica, which can be a learner. That
needs no quorum, but the backup lacks the writes that this replica has not received. It says
so, with the time of its newest request, and "epaxos check" does not count it.` +
			mergeHelp + cli.ExitHelpSuffix,
		Example: "  epaxos snapshot save backup.snapshot --profile cluster/client.yaml\n" +
			"  (umask 077; set -o pipefail; epaxos snapshot save - | gzip > new.gz) && mv new.gz backup.snapshot.gz\n" +
			"  epaxos snapshot save standby.snapshot --stale --endpoint perth.example:7400\n" +
			"  epaxos snapshot save last.snapshot --dir /mnt/paris/data --dir /mnt/perth/data",
		Args: cobra.ExactArgs(1),
	}
	c.AddFlags(cmd, saveTimeout)
	c.DialTimeout = changeTimeout
	cmd.Flags().Uint32Var(&replica, "replica", 0, "`ID` of the replica to read from; 0 is the nearest")
	cmd.Flags().StringArrayVar(&merge.dirs, "dir", nil, "data `directory` of a stopped replica; repeat it to merge them")
	cmd.Flags().BoolVar(&isStale, "stale", false, "save the state of one replica, without a quorum")
	cmd.Flags().BoolVar(&merge.yes, "yes", false, "with --dir: save the backup although it may lack the listed writes")
	cmd.Flags().Lookup("timeout").Usage = "time limit for the whole command; it fails earlier if no replica responds"
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		err := cli.RefuseFlags(cmd.Flags(), "requires --dir", "yes")
		if len(merge.dirs) > 0 {
			err = cli.RefuseFlags(cmd.Flags(), "cannot be combined with --dir", "replica", "stale")
		}
		if err != nil {
			return err
		}
		pipe, err := openPipe(args[0]) // it waits for a reader, so signals must still end the process
		if err != nil {
			return err
		}
		var stream io.Writer
		if pipe != nil {
			stream = pipe
			defer pipe.Close() // it has no buffer
		} else if args[0] == cli.Stdio {
			stream = c.Env.Stdout
		}
		ctx, stop := cli.CancelOnSignal(ctx)
		defer stop()
		if len(merge.dirs) > 0 {
			if pipe != nil {
				defer context.AfterFunc(ctx, func() { pipe.Close() })() // the reader may have stopped
			}
			return saveMerged(ctx, c, &merge, args[0], stream)
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			if pipe != nil {
				defer context.AfterFunc(ctx, func() { pipe.Close() })() // the reader may have stopped
			}
			return saveRunning(ctx, c, client, replica, isStale, args[0], stream)
		})
	})
	return cmd
}

// saveRunning saves a backup of a running cluster or replica to stream, or to a new file if that is nil.
func saveRunning(
	ctx context.Context, c *cli.ClientFlags, client *clients.Client, replica uint32, isStale bool,
	path string, stream io.Writer,
) error {
	if err := cli.CheckMember(ctx, client, replica); err != nil {
		return err
	}
	if replica != 0 {
		if _, err := cli.FetchStatus(ctx, client, epaxos.ReplicaID(replica)); err != nil {
			return fmt.Errorf("replica %d does not respond: %w", replica, err)
		}
	}
	info, err := writeBackup(c.Env, path, stream, func(to io.Writer) error {
		return saveSnapshot(ctx, c.Env, client, epaxos.ReplicaID(replica), isStale, to)
	})
	if err != nil {
		return err
	}
	if !isStale { // a replica that was cut off a week ago must not silence the alert
		recordBackup(ctx, c.Env, client)
	}
	if stream != nil {
		return nil
	}
	return printBackup(c.Env, c.Output, path, info)
}

// openPipe opens a FIFO for writing, or a pipe such as /dev/fd/63. It returns nil if the path is something else.
func openPipe(path string) (*os.File, error) {
	info, err := os.Stat(path)
	if err != nil || info.Mode().Type() != fs.ModeNamedPipe {
		return nil, nil
	}
	// In a shared directory, another user could have created the FIFO in order to read all data.
	if stat, ok := info.Sys().(*syscall.Stat_t); !ok || int(stat.Uid) != os.Geteuid() {
		return nil, fmt.Errorf("save a snapshot: the pipe %s belongs to another user: if you trust it, save to - and "+
			"redirect the output", path)
	}
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return nil, fmt.Errorf("save a snapshot: %w", err)
	}
	if opened, err := pipe.Stat(); err != nil || !os.SameFile(info, opened) {
		return nil, errors.Join(fmt.Errorf("save a snapshot: %s was replaced while we opened it", path), pipe.Close())
	}
	return pipe, nil
}

// saveSnapshot writes a backup of a running cluster, or with isStale, of one of its replicas.
func saveSnapshot(
	ctx context.Context, env *cli.Env, client *clients.Client, replica epaxos.ReplicaID, isStale bool, out io.Writer,
) (err error) {
	beginCtx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	withProgress := func() io.Writer {
		saved := progress.NewByteMeter("saving the backup", progress.LinePrinter(env.Stderr))
		if mayLackVoters := isStale && replica == 0; !mayLackVoters { // a status of any replica would wait for a voter
			if status, err := client.Admin().Status(beginCtx, replica); err == nil {
				saved.SetTotal(int64(status.StateBytes))
			}
		}
		return io.MultiWriter(out, saved)
	}
	if isStale {
		err = client.Admin().SaveStaleBackup(ctx, withProgress(), replica)
	} else {
		err = saveNewSnapshot(ctx, beginCtx, client, replica, withProgress())
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		err = fmt.Errorf("save the backup: %w", context.Cause(ctx)) // the cause names the signal
	}
	return err
}

// backupBeginningsMax is how many snapshots a backup tries, if each is gone before its first part.
const backupBeginningsMax = 20

// saveNewSnapshot creates a snapshot within beginCtx, and saves it. A purge between these two steps keeps the backup
// from beginning, so it then tries another snapshot.
func saveNewSnapshot(ctx, beginCtx context.Context, client *clients.Client, at epaxos.ReplicaID, out io.Writer) error {
	for attempt := 1; ; attempt++ {
		snapshot, err := client.CreateSnapshot(beginCtx, time.Minute) // Save extends it
		if err != nil {
			return err
		}
		watched := &watchedWriter{Writer: out}
		err = snapshot.Save(ctx, watched, clients.AtReplica(at))
		_ = snapshot.Release(context.WithoutCancel(ctx)) // if this fails, the snapshot expires
		if !errors.Is(err, clients.ErrSnapshotGone) || watched.isUsed || attempt == backupBeginningsMax {
			return err
		}
	}
}

// watchedWriter notes whether anything was written.
type watchedWriter struct {
	io.Writer
	isUsed bool
}

func (w *watchedWriter) Write(p []byte) (int, error) {
	w.isUsed = true
	return w.Writer.Write(p)
}

// recordBackup tells the cluster that a backup is complete. The backup is good even if this fails.
func recordBackup(ctx context.Context, env *cli.Env, client *clients.Client) {
	if client.FormatLevel() < wire.FormatOfBackupRecords {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := client.Admin().RecordBackup(ctx); err != nil {
		fmt.Fprintf(env.Stderr, "the backup is complete, but \"epaxos check\" and the alerts may not know of it: %v\n", err)
	}
}

// writeBackup calls write with stream, or with a new file if that is nil. It only describes a backup in a file.
func writeBackup(env *cli.Env, path string, stream io.Writer, write func(io.Writer) error) (backup.Info, error) {
	var info backup.Info
	if stream != nil {
		return info, write(stream)
	}
	file, err := backup.Create(path)
	if err != nil {
		return info, err
	}
	if err := write(file); err != nil {
		return info, errors.Join(err, file.Abort())
	}
	if err := file.Commit(); err != nil {
		return info, err
	}
	// We do not use CheckRestorable, because the replicas may be newer than this program.
	return backup.Read(path, progress.LinePrinter(env.Stderr), nil)
}

func snapshotVerifyCommand(env *cli.Env) *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:   "verify FILE",
		Short: "Verify a backup",
		Long: `Checks a backup as "epaxos form --restore" does, and prints what it contains. Exits with 1
if it cannot be restored. FILE can also be a pipe, or - for standard input.`,
		Example: "  gunzip < backup.snapshot.gz | epaxos snapshot verify -",
		Args:    cobra.ExactArgs(1),
	}
	cli.AddOutputFlag(cmd.Flags(), &output, cli.FormatTable, cli.FormatJSON)
	cmd.RunE = cli.RunFunc(func(_ context.Context, args []string) error {
		in, err := env.Open(args[0])
		if err != nil {
			return fmt.Errorf("read the snapshot: %w", err)
		}
		defer in.Close() // read only
		info, err := backup.CheckRestorable(progress.Reader(in, "checking the backup", progress.LinePrinter(env.Stderr)), nil)
		if err != nil {
			return fmt.Errorf("read the snapshot %s: %w", args[0], err)
		}
		return printBackup(env, output, args[0], info)
	})
	return cmd
}

// backupJSON describes a backup file. It is the JSON output of "snapshot save" and "snapshot verify".
type backupJSON struct {
	File      string           `json:"file"`
	Created   time.Time        `json:"created,omitzero"`
	Cluster   string           `json:"cluster"`
	LineageID epaxos.LineageID `json:"history"`
	Epoch     uint64           `json:"epoch"`
	Voters    int              `json:"voters"`
	Format    uint32           `json:"format"`
	Parts     int              `json:"parts"`
	Keys      uint64           `json:"keys"`
	Bytes     uint64           `json:"bytes"`

	OtherStateMachine bool `json:"other_state_machine,omitempty"`

	Stale     bool      `json:"stale,omitempty"`     // whether it may lack acknowledged writes
	StateTime time.Time `json:"state_time,omitzero"` // from when a stale one is, if that is known
}

func newBackupJSON(file string, info backup.Info) *backupJSON {
	return &backupJSON{
		File: file, Created: info.CreatedAt, Cluster: hex.EncodeToString(info.Cluster[:]),
		LineageID: info.Members.LineageID, Epoch: uint64(info.Members.Epoch),
		Voters: len(info.Members.Voters), Format: info.Members.Format,
		Parts: info.PartCount, Keys: info.KeyCount, Bytes: info.Bytes, OtherStateMachine: info.HasNonKVValues,
		Stale: info.IsStale, StateTime: info.StateTime,
	}
}

func printBackup(env *cli.Env, output, file string, info backup.Info) error {
	s := newBackupJSON(file, info)
	if output == cli.FormatJSON {
		return cli.PrintJSON(env.Stdout, s)
	}
	created := "at an unknown time"
	if !s.Created.IsZero() {
		created = s.Created.Format(time.DateTime) + " UTC"
	}
	fmt.Fprintf(env.Stdout, "%s is sound: %d keys, %s, saved %s\nfrom cluster %s, lineage %v, epoch %d\n", file, s.Keys,
		formatBytes(s.Bytes), created, s.Cluster, s.LineageID, s.Epoch)
	if s.Stale {
		fmt.Fprintln(env.Stdout, info.StaleWarning())
	}
	if s.OtherStateMachine {
		fmt.Fprintln(env.Stdout, "its values are of another state machine: only replicas with that one can restore it")
	}
	return nil
}
