package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/daemon"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/server"
)

// "epaxos snapshot save --dir" saves a backup from the directories of stopped replicas. It prints what the backup
// lacks, and needs --yes if there is any sign of a lost write.

const mergeHelp = `

If the quorum is lost for good, stop all replicas, and name each data directory that is left
with --dir, of voters and learners. The backup then has every write that one of them has
executed, and is marked as possibly stale. The directories are only read. $TMPDIR needs room
for copies of them. The command lists each known write that it must leave out, and then needs
--yes. It refuses if it reaches a member that still has a quorum.`

// mergeFlags are the flags of "snapshot save" for stopped replicas.
type mergeFlags struct {
	dirs []string
	yes  bool
}

// mergeJSON is the JSON output of "snapshot save --dir". It lacks the fields of the backup if none was saved.
type mergeJSON struct {
	*backupJSON
	LeftOut    []leftOutJSON `json:"left_out"`
	Missing    []string      `json:"missing"`
	Running    []string      `json:"running"`
	LaterEpoch bool          `json:"later_epoch"`
	NotAsked   string        `json:"not_asked,omitempty"`
}

type leftOutJSON struct {
	User    string           `json:"user"`
	Request string           `json:"request,omitempty"`
	Status  string           `json:"status"`
	Keys    []leftOutKeyJSON `json:"keys,omitempty"`
	Change  string           `json:"change,omitempty"`
}

// leftOutKeyJSON is a key, or the range from Key to End. An empty End has no bound.
type leftOutKeyJSON struct {
	Key kvjson.Key  `json:"key"`
	End *kvjson.Key `json:"end,omitempty"`
}

var errUnconfirmed = errors.New("no backup was saved, because it may lack the writes above: add the directories of " +
	"further members if you can, or accept the loss with --yes")

// saveMerged merges directories, and writes the backup to stream, or to a new file if that is nil.
func saveMerged(ctx context.Context, c *cli.ClientFlags, flags *mergeFlags, path string, stream io.Writer) error {
	env, out := c.Env, c.Env.Stdout
	if path == cli.Stdio {
		out = env.Stderr
	}
	o, err := mergeOptions(c, flags.dirs)
	if err != nil {
		return err
	}
	if err := backup.CheckOutsideOf(flags.dirs, filepath.Dir(path)); err != nil && stream == nil {
		return cli.UsageErrorf("%v: save the backup elsewhere", err)
	}
	if env.OwnsProcess {
		daemon.LimitMemory(0, env.LookupEnv)
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var report *server.MergeReport
	info, err := writeBackup(env, path, stream, func(to io.Writer) (err error) {
		merged, err := server.Merge(ctx, o, env.StateMachine())
		if err != nil {
			return withMergeAdvice(err)
		}
		defer func() { err = errors.Join(err, merged.Close()) }()
		report = &merged.Report
		if c.Output != cli.FormatJSON {
			if err := printMergeReport(out, report); err != nil {
				return err
			}
		}
		if report.NeedsConfirmation() && !flags.yes {
			return errUnconfirmed
		}
		saved := progress.NewByteMeter("saving the backup", progress.LinePrinter(env.Stderr))
		return merged.WriteBackup(ctx, io.MultiWriter(to, saved))
	})
	hasFile := err == nil && stream == nil
	switch {
	case c.Output == cli.FormatJSON && report != nil:
		result := newMergeJSON(report)
		if hasFile {
			result.backupJSON = newBackupJSON(path, info)
		}
		return errors.Join(err, cli.PrintJSON(out, result))
	case hasFile:
		return printBackup(env, c.Output, path, info)
	default:
		return err
	}
}

// mergeOptions returns the options of a merge. The machine with the disks may have no profile.
func mergeOptions(c *cli.ClientFlags, dirs []string) (server.MergeOptions, error) {
	o := server.MergeOptions{Dirs: dirs, Progress: progress.LinePrinter(c.Env.Stderr)}
	if !c.NamesCluster() {
		return o, nil
	}
	access, err := c.LoadProfile()
	o.TLS, o.Endpoints = access.TLS, access.Endpoints
	return o, err
}

func withMergeAdvice(err error) error {
	advice := ""
	switch {
	case errors.Is(err, server.ErrHasQuorum):
		advice = "save the backup without --dir, or stop all replicas first. To replace a lost replica, see \"epaxos check\""
	case errors.Is(err, server.ErrCannotMerge):
		advice = "name fewer directories. To keep the writes of the others, save a backup of these, too, and compare " +
			"the two with \"epaxos export --backup\""
	case errors.Is(err, server.ErrDamaged):
		advice = "leave out the damaged directory. If you have copied it, copy it again, while its replica is stopped"
	default:
		return fmt.Errorf("no backup was saved: %w", err)
	}
	return fmt.Errorf("no backup was saved: %w\nWhat to do: %s", err, advice)
}

func printMergeReport(out io.Writer, r *server.MergeReport) error {
	names := func(all []string) string { return cli.Sanitize(strings.Join(all, ", ")) }
	if len(r.Missing) > 0 {
		fmt.Fprintf(out, "the directories of %s are missing: writes that only these knew are lost\n", names(r.Missing))
	}
	if len(r.Running) > 0 {
		fmt.Fprintf(out, "still running, perhaps with further writes: %s. Stop these, and add their directories\n",
			names(r.Running))
	}
	if r.NotAsked != "" {
		fmt.Fprintf(out, "the cluster may still be running, and was not asked, because %s: set --profile\n", r.NotAsked)
	}
	if r.HasLaterEpoch {
		fmt.Fprintln(out, "the cluster has gone on to a later epoch than these directories: all its writes are lost")
	}
	if len(r.LeftOut) == 0 {
		_, err := fmt.Fprintln(out, "no write that these directories know is left out")
		return err
	}
	fmt.Fprintln(out, "these writes are left out, although their clients may have got an acknowledgement:")
	t := cli.NewTable(out, "USER", "REQUEST", "STATUS", "KEYS")
	for _, w := range r.LeftOut {
		t.AddRow(cli.Sanitize(cmp.Or(w.User, "-")), cmp.Or(w.Request, "-"), w.Status, formatLeftOutKeys(&w))
	}
	return t.Flush()
}

func formatLeftOutKeys(w *server.LeftOutWrite) string {
	if w.Change != "" {
		return "(" + cli.Sanitize(w.Change) + ")"
	}
	keys := make([]string, len(w.Keys))
	for i, a := range w.Keys {
		keys[i] = cli.Printable([]byte(a.Key))
		if a.Range && a.End == "" {
			keys[i] += " to the end"
		} else if a.Range {
			keys[i] += " to " + cli.Printable([]byte(a.End))
		}
	}
	return strings.Join(keys, ", ")
}

func newMergeJSON(r *server.MergeReport) *mergeJSON {
	result := &mergeJSON{
		LeftOut: []leftOutJSON{}, Missing: append([]string{}, r.Missing...), Running: append([]string{}, r.Running...),
		LaterEpoch: r.HasLaterEpoch, NotAsked: r.NotAsked,
	}
	for _, w := range r.LeftOut {
		write := leftOutJSON{User: w.User, Request: w.Request, Status: w.Status, Change: w.Change}
		for _, a := range w.Keys {
			key := leftOutKeyJSON{Key: kvjson.Key(a.Key)}
			if a.Range {
				key.End = new(kvjson.Key(a.End))
			}
			write.Keys = append(write.Keys, key)
		}
		result.LeftOut = append(result.LeftOut, write)
	}
	return result
}
