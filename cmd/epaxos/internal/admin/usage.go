package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// "epaxos usage" shows who fills the store. It is needed most when something is wrong, so it measures the keys with
// stale reads, which need neither a quorum nor disk space, and delay no write.

const usageHelp = `Shows how much is stored below each prefix, and who has written there lately, the largest
prefix first. A prefix ends with the separator, and includes the longer ones below it.

  KEYS     number of keys
  BYTES    size of these keys and their values, as a quota counts it
  CHANGES  puts, deletes and additions in the time of --since
  WRITTEN  size of the keys and values that were put in this time
  WRITER   the user who has written the most of it

It reads all keys with their values from the nearest replica, and their recent history.
KEYS and BYTES also work without a quorum. You need the right to read the prefix.`

// usageOptions are the flags of the command.
type usageOptions struct {
	prefix    string
	separator string
	depth     int
	since     time.Duration
	limit     int
}

// prefixUsage is a row of the output.
type prefixUsage struct {
	Prefix       kvjson.Key `json:"prefix"`
	Keys         uint64     `json:"keys"`
	Bytes        uint64     `json:"bytes"`
	Changes      uint64     `json:"changes"`
	WrittenBytes uint64     `json:"written_bytes"`
	// Writers has the written bytes of each user.
	Writers map[string]uint64 `json:"writers,omitempty"`
}

// usageJSON is the JSON output of "epaxos usage".
type usageJSON struct {
	Total    *prefixUsage   `json:"total"`
	Prefixes []*prefixUsage `json:"prefixes"` // the largest first
	More     int            `json:"more"`     // number of prefixes beyond --limit
	// ChangesComplete is false if the history lacks changes of this time, or was not read.
	ChangesComplete bool `json:"changes_complete"`
}

func usageCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var o usageOptions
	cmd := &cobra.Command{
		Use:   "usage",
		Short: "Show which prefixes fill the store, and who writes them",
		Long:  usageHelp + cli.ExitHelpSuffix,
		Example: "  epaxos usage\n" +
			"  epaxos usage --prefix shop/ --depth 2 --since 1h\n" +
			"  epaxos usage --prefix redis/0/ --separator :",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	c.UseTimeoutPerRequest(cmd)
	flags := cmd.Flags()
	flags.StringVar(&o.prefix, "prefix", "", "only the keys that begin with this `prefix`")
	flags.StringVar(&o.separator, "separator", "/", "`text` with which a prefix ends")
	flags.IntVar(&o.depth, "depth", 1, "`number` of levels below --prefix")
	flags.DurationVar(&o.since, "since", 10*time.Minute, "count the changes of this `time`; 0 counts none")
	flags.IntVar(&o.limit, "limit", 20, "`number` of prefixes to print; 0 is no limit")
	cli.AllowEmpty(flags, "prefix", "separator") // the rule for empty values would refuse a comma or a space
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		if o.separator == "" {
			return cli.UsageErrorf("--separator is empty: give it a value, or leave it out")
		}
		c.WarnAboutPrefix(o.prefix)
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			return showUsage(ctx, c, client, newUsageCounter(o))
		})
	})
	return cmd
}

// showUsage prints the size and the recent changes of each prefix. It prints the sizes even if the changes cannot be
// read.
func showUsage(ctx context.Context, c *cli.ClientFlags, client *clients.Client, u *usageCounter) error {
	if err := u.countKeys(ctx, c.Env, client); err != nil {
		return err
	}
	isComplete, err := u.countChanges(ctx, client)
	if err != nil {
		err = fmt.Errorf("the changes are missing, and --since 0 leaves them out: %w", err)
	} else if !isComplete && u.since > 0 {
		c.Warn("the history lacks some changes of this time, so there may be more: see \"epaxos history\"")
	}
	result := u.result()
	result.ChangesComplete = isComplete
	if c.Output == cli.FormatJSON {
		return errors.Join(cli.PrintJSON(c.Env.Stdout, result), err)
	}
	return errors.Join(printStorageUsage(c.Env.Stdout, &result), err)
}

// usageCounter adds each key and each change to all of its prefixes.
type usageCounter struct {
	usageOptions
	total    prefixUsage
	byPrefix map[string]*prefixUsage
}

func newUsageCounter(o usageOptions) *usageCounter {
	u := &usageCounter{usageOptions: o, byPrefix: map[string]*prefixUsage{}}
	u.total.Prefix = kvjson.Key(o.prefix)
	return u
}

// forPrefixes calls count for the total, and for each prefix of a key up to the depth.
func (u *usageCounter) forPrefixes(key string, count func(*prefixUsage)) {
	count(&u.total)
	end := len(u.prefix)
	for range u.depth {
		at := strings.Index(key[end:], u.separator)
		if at < 0 {
			return
		}
		end += at + len(u.separator)
		row := u.byPrefix[key[:end]]
		if row == nil {
			prefix := strings.Clone(key[:end]) // so that it does not keep the rest of its key in memory
			row = &prefixUsage{Prefix: kvjson.Key(prefix)}
			u.byPrefix[prefix] = row
		}
		count(row)
	}
}

func (u *usageCounter) countKeys(ctx context.Context, env *cli.Env, client *clients.Client) error {
	span := clients.Prefix(u.prefix)
	done := env.NewSpanProgress(ctx, client, span)
	defer done.Stop()
	for {
		page, err := client.Range(ctx, span, clients.Stale)
		if err != nil {
			return err
		}
		for _, pair := range page.Pairs {
			u.forPrefixes(pair.Key, func(row *prefixUsage) {
				row.Keys++
				row.Bytes += uint64(len(pair.Key) + len(pair.Value))
			})
		}
		if !page.More() {
			return nil
		}
		done.AddPage(page)
		span.From = page.Next
	}
}

// countChanges adds the changes since --since to their prefixes. It reports whether the history had all of them.
func (u *usageCounter) countChanges(ctx context.Context, client *clients.Client) (isComplete bool, err error) {
	if u.since == 0 {
		return false, nil
	}
	isComplete = true
	since := time.Now().Add(-client.ClockError() - u.since)
	for change, err := range client.History(ctx, clients.Prefix(u.prefix), since) {
		switch {
		case err != nil:
			return false, err
		case change.Type == clients.EventGap, change.Type == clients.EventExcluded:
			isComplete = false
		default:
			u.forPrefixes(change.Key, func(row *prefixUsage) { row.addChange(&change) })
		}
	}
	return isComplete, nil
}

func (p *prefixUsage) addChange(change *clients.Change) {
	p.Changes++
	if change.User == "" { // a TTL or a lease has ended
		return
	}
	var bytes uint64
	if change.New != nil {
		bytes = uint64(len(change.Key) + len(change.New.Value))
	}
	if p.Writers == nil {
		p.Writers = map[string]uint64{}
	}
	p.WrittenBytes += bytes
	p.Writers[change.User] += bytes
}

// topWriter returns the user who has written the most, or "".
func (p *prefixUsage) topWriter() string {
	users := slices.Sorted(maps.Keys(p.Writers))
	if len(users) == 0 {
		return ""
	}
	return slices.MaxFunc(users, func(a, b string) int { return cmp.Compare(p.Writers[a], p.Writers[b]) })
}

func (u *usageCounter) result() usageJSON {
	rows := slices.AppendSeq([]*prefixUsage{}, maps.Values(u.byPrefix))
	slices.SortFunc(rows, func(a, b *prefixUsage) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(b.Changes, a.Changes), cmp.Compare(a.Prefix, b.Prefix))
	})
	shown := min(len(rows), cmp.Or(u.limit, len(rows)))
	return usageJSON{Total: &u.total, Prefixes: rows[:shown], More: len(rows) - shown}
}

func printStorageUsage(out io.Writer, result *usageJSON) error {
	t := cli.NewTable(out, "PREFIX", "KEYS", "BYTES", "CHANGES", "WRITTEN", "WRITER")
	addRow := func(name string, p *prefixUsage) {
		t.AddRow(name, p.Keys, formatBytes(p.Bytes), p.Changes, formatBytes(p.WrittenBytes), cli.Sanitize(p.topWriter()))
	}
	for _, p := range result.Prefixes {
		addRow(cli.Printable([]byte(p.Prefix)), p)
	}
	addRow("(total)", result.Total)
	if err := t.Flush(); err != nil {
		return err
	}
	if result.More > 0 {
		fmt.Fprintf(out, "\nsmaller prefixes that --limit 0 would show: %d\n", result.More)
	}
	return nil
}
