package data

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/internal/wire"
)

const exportHelp = `Prints the keys with a prefix, or all keys, for "epaxos import". They are from one snapshot
of the cluster, or from a backup. Each key is a line of JSON:

  {"key":"","value":"` + exportBeginMark + `"}
  {"key":"cart/7","value":"3 books","expires":"2030-01-02T15:04:05Z"}
  {"key":{"base64":"/w=="},"value_base64":"AP8="}
  {"key":"","value":"` + exportEndMark + `"}

The first and the last line are no keys: they tell an import that the export is complete.
Keys with a lease, such as locks, are left out. See docs/import-export.md.`

type exporter struct {
	cli.ClientFlags
	prefix, backupPath string
}

func exportCommand(env *cli.Env) *cobra.Command {
	e := &exporter{Env: env, Formats: []string{cli.FormatJSON}}
	cmd := &cobra.Command{
		Use: "export", Short: "Print keys with their values and TTLs as JSON Lines",
		Long: exportHelp + cli.ExitHelpSuffix, GroupID: cli.GroupData, Args: cobra.NoArgs,
		Example: "  epaxos export --prefix shop/ > new.jsonl && mv new.jsonl shop.jsonl    # a failure keeps the old file\n" +
			"  epaxos export --prefix shop/ --backup monday.snapshot | epaxos import -",
	}
	addBulkFlags(&e.ClientFlags, cli.MarkReadOnly(cmd))
	cmd.Flags().StringVar(&e.prefix, "prefix", "", "only export the keys that begin with this `prefix`")
	cli.AllowEmpty(cmd.Flags(), "prefix")
	cmd.Flags().StringVar(&e.backupPath, "backup", "",
		"read this `file` of \"epaxos snapshot save\", or - for standard input")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		e.WarnAboutPrefix(e.prefix)
		if e.backupPath != "" {
			if err := cli.RefuseFlags(cmd.Flags(), "cannot be used with --backup", cli.SourceFlagNames...); err != nil {
				return err
			}
			return e.writeExport(ctx, e.readBackup)
		}
		// A replica has room for few snapshots, so we also release ours after a signal, or if the reader has left.
		ctx, stop := cli.CancelOnSignal(ctx)
		defer stop()
		ctx, restore := signal.NotifyContext(ctx, syscall.SIGPIPE)
		defer restore()
		return e.writeExport(ctx, func(ctx context.Context, emit func(record) error) error {
			return e.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
				return e.readCluster(ctx, client, emit)
			})
		})
	})
	return cmd
}

// writeExport writes the records to standard output, and their number to standard error. The first line comes before
// anything can fail, so that the failure also shows in a file to which several exports append.
func (e *exporter) writeExport(ctx context.Context, read recordSource) error {
	if err := printMark(e.Env.Stdout, exportBeginMark); err != nil {
		return err
	}
	out := bufio.NewWriterSize(e.Env.Stdout, 64<<10)
	exported, leased := 0, 0
	err := read(ctx, func(r record) error {
		if r.leftOutReason != "" {
			leased++
			return nil
		}
		exported++
		value := kvjson.NewValue(r.value)
		if string(r.value) == exportBeginMark || string(r.value) == exportEndMark {
			value = kvjson.Value{Bytes: r.value} // in base64, it cannot be mistaken for the first or last line
		}
		return cli.PrintJSONLine(out, recordJSON{kvjson.Key(r.key), value, r.expires.UTC()})
	})
	if err == nil {
		err = printMark(out, exportEndMark)
	}
	if err = cmp.Or(err, out.Flush()); err != nil {
		return fmt.Errorf("the export is incomplete, and ends after %s: %w", formatKeyCount(exported), err)
	}
	fmt.Fprintf(e.Env.Stderr, "%s exported\n", formatKeyCount(exported))
	if leased > 0 {
		fmt.Fprintf(e.Env.Stderr, "%s left out: %s\n", formatKeyCount(leased), reasonLeased)
	}
	return nil
}

func printMark(out io.Writer, mark string) error {
	return cli.PrintJSONLine(out, recordJSON{Text: &mark})
}

func (e *exporter) readCluster(ctx context.Context, client *clients.Client, emit func(record) error) error {
	snapshot, err := client.CreateSnapshot(ctx, exportSnapshotTTL)
	if err != nil {
		return err
	}
	defer keepSnapshot(ctx, snapshot)()
	span := clients.Prefix(e.prefix)
	done := e.Env.NewSpanProgress(ctx, client, span)
	defer done.Stop()
	for {
		page, err := snapshot.Range(ctx, span, clients.WithTTLs())
		if err != nil {
			return err
		}
		for _, pair := range page.Pairs {
			r := record{key: pair.Key, value: pair.Value, expires: pair.Expires}
			r.leftOutReason = cli.Choose(pair.Leased, reasonLeased, "")
			if err := emit(r); err != nil {
				return err
			}
		}
		if !page.More() {
			return nil
		}
		done.AddPage(page)
		span.From = page.Next
	}
}

// keepSnapshot extends a snapshot until release is called, however slowly the output is read. We ignore errors: reads
// report them if they matter, and the snapshot expires by itself.
func keepSnapshot(ctx context.Context, snapshot *clients.Snapshot) (release func()) {
	ctx, cancel := context.WithCancel(ctx)
	var extending sync.WaitGroup
	extending.Go(func() {
		for {
			select {
			case <-ctx.Done():
				_ = snapshot.Release(context.WithoutCancel(ctx))
				return
			case <-time.After(exportSnapshotTTL / 6):
				_ = snapshot.Extend(ctx, exportSnapshotTTL)
			}
		}
	})
	return func() { cancel(); extending.Wait() }
}

func (e *exporter) readBackup(_ context.Context, emit func(record) error) error {
	in, err := e.Env.Open(e.backupPath)
	if err != nil {
		return err
	}
	defer in.Close() // read only
	followed := progress.Reader(in, "reading the backup", progress.LinePrinter(e.Env.Stderr))
	_, err = backup.CheckRestorable(followed, func(part *wire.SnapshotPart) error {
		for _, entry := range part.Entries {
			key := string(entry.Key[1:])
			if epaxos.Space(entry.Key[0]) != epaxos.SpaceState || !strings.HasPrefix(key, e.prefix) {
				continue
			}
			saved, err := kv.ParseSaved(entry.Value)
			if err != nil {
				return errors.New("the backup has values of another state machine")
			}
			r := record{key: key, value: saved.Value, leftOutReason: cli.Choose(saved.Leased, reasonLeased, "")}
			if saved.ExpiresUnixMillis != 0 {
				r.expires = time.UnixMilli(int64(saved.ExpiresUnixMillis))
			}
			if saved.Found {
				if err := emit(r); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return err
}
