package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/progress"
)

const importHelp = `Writes the keys of FILE, or of standard input for -. --format says what has written it:

  epaxos   epaxos export, or your own JSON Lines: {"key": "a", "value": "1", "ttl": "1h"}
  etcd     etcdctl get --prefix PREFIX -w json, or etcd's HTTP gateway
  consul   consul kv export, or Consul's HTTP API with ?recurse

With redis://HOST:PORT/DATABASE, or rediss:// for TLS, it copies the strings of a running
Redis with their TTLs. The password is in the URL or in $` + redisPasswordEnv + `. Unless you set
--prefix, the keys get that of the agent, redis/DATABASE/, so that Redis clients find them.

Keys that exist stay as they are, unless you set --overwrite. An import is not atomic. After
an error or an interruption, run it again.

It says how many keys it has left out, and why. The exit code is then 1, unless they have
only expired. It is also 1 if the source is empty or incomplete, such as an export that was
cut. See docs/import-export.md.`

func importCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var options importOptions
	var format string
	redis := redisSource{flags: c}
	cmd := &cobra.Command{
		Use: "import FILE | - | REDIS-URL", Short: "Write many keys: from an export, etcd, Consul or Redis",
		Long: importHelp + cli.ExitHelpSuffix, GroupID: cli.GroupData, Args: cobra.ExactArgs(1),
		Example: "  epaxos import shop.jsonl --dry-run\n" +
			"  etcdctl get --prefix '' -w json | epaxos import - --format etcd\n" +
			"  epaxos import redis://cache.example:6379/0",
	}
	addBulkFlags(c, cmd)
	flags := cmd.Flags()
	formats := cli.JoinChoices(slices.Sorted(maps.Keys(importFormats)))
	flags.StringVar(&format, "format", "epaxos", "`format` of the file: "+formats)
	flags.StringVar(&options.prefix, "prefix", "", "put this `prefix` before each key")
	cli.AllowEmpty(flags, "prefix")
	flags.BoolVar(&options.overwrite, "overwrite", false, "replace keys that exist, with their TTLs")
	flags.BoolVar(&options.dryRun, "dry-run", false,
		"check the input and your rights, and compare with the cluster, but write nothing")
	redis.addFlags(cmd)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		c.WarnAboutPrefix(options.prefix)
		var read recordSource
		done := progress.NewKeyMeter(progress.LinePrinter(env.Stderr))
		name, isURL := args[0], strings.Contains(args[0], "://")
		misplaced := cli.RefuseFlags(flags, "requires the URL of a Redis", redisFlagNames...)
		switch {
		case isURL && flags.Changed("format"):
			return cli.UsageErrorf("--format only applies to a file")
		case isURL:
			if err := redis.setURL(name); err != nil {
				return err
			}
			read = redis.read
			if !flags.Changed("prefix") {
				options.prefix = redis.agentPrefix()
			}
		case misplaced != nil:
			return misplaced
		case importFormats[format] == nil:
			return cli.UsageErrorf("--format %q: must be %s", format, formats)
		case name == cli.Stdio && env.SharedClient != nil:
			return cli.UsageErrorf("in the shell, import needs a file")
		default:
			in, err := env.Open(name)
			if err != nil {
				return err
			}
			defer in.Close() // read only
			read = jsonSource(cli.Choose(name == cli.Stdio, "<stdin>", name), done.TrackReader(in), importFormats[format])
		}
		ctx, stop := cli.CancelOnSignal(ctx)
		defer stop()
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			summary, err := importRecords(ctx, client, options, read, done)
			return cmp.Or(summary.print(c), summary.exitError(err))
		})
	})
	return cmd
}

// importSummary says what has become of the keys of an import.
type importSummary struct {
	DryRun           bool                    `json:"dry_run,omitempty"`
	Prefix           kvjson.Key              `json:"prefix,omitempty"`
	WrittenKeys      int                     `json:"written"`
	UnchangedKeys    int                     `json:"unchanged"`         // the cluster had them with the same value and TTL
	ExpiredKeys      int                     `json:"expired"`           // their TTL had ended
	MaybeWrittenKeys int                     `json:"unknown,omitempty"` // they may have been written
	LeftOut          map[string]*leftOutKeys `json:"left_out"`          // by reason
}

type leftOutKeys struct {
	Keys     int        `json:"keys"`
	FirstKey kvjson.Key `json:"first"`
}

func (s *importSummary) leaveOut(reason, key string) {
	if s.LeftOut[reason] == nil {
		s.LeftOut[reason] = &leftOutKeys{FirstKey: kvjson.Key(key)}
	}
	s.LeftOut[reason].Keys++
}

func (s *importSummary) print(c *cli.ClientFlags) error {
	if c.Output == cli.FormatJSON {
		return cli.PrintJSON(c.Env.Stdout, s)
	}
	text := formatKeyCount(s.WrittenKeys) + cli.Choose(s.DryRun, " would be written", " written")
	if s.Prefix != "" {
		text += ", with the prefix " + cli.Sanitize(string(s.Prefix))
	}
	add := func(keys int, what string) {
		if keys > 0 {
			text += "\n" + formatKeyCount(keys) + " " + what
		}
	}
	add(s.MaybeWrittenKeys, "may have been written")
	add(s.UnchangedKeys, "already had the same value")
	add(s.ExpiredKeys, "had expired")
	for _, reason := range slices.Sorted(maps.Keys(s.LeftOut)) {
		example := cli.Sanitize(string(s.LeftOut[reason].FirstKey))
		add(s.LeftOut[reason].Keys, fmt.Sprintf("left out, such as %.100s: %s", example, reason))
	}
	_, err := fmt.Fprintln(c.Env.Stdout, text)
	return err
}

// exitError returns the error of the command, given the one that has ended the import, if any.
func (s *importSummary) exitError(err error) error {
	switch {
	case err == nil:
		return failUnless(len(s.LeftOut) == 0)
	case s.DryRun && errors.Is(err, clients.ErrOutcomeUnknown): // the check of the rights has no effect
		return &cli.ExitError{Code: cli.ExitUnavailable, Err: errors.New("nothing was written: the cluster does not respond")}
	case s.DryRun || s.WrittenKeys+s.MaybeWrittenKeys == 0:
		return fmt.Errorf("nothing was written: %w", err)
	}
	// The exit code and the advice for the request that has failed would not be true for the earlier ones.
	text := fmt.Sprintf("the import has stopped after it has written %s, and is safe to repeat: %v",
		formatKeyCount(s.WrittenKeys), strings.Replace(err.Error(), "epaxos: ", "", 1))
	if s.MaybeWrittenKeys > 0 || clients.IsRetryable(err) {
		return &cli.ExitError{Code: cli.ExitOutcomeUnknown, Err: errors.New(text)}
	}
	return errors.New(text)
}
