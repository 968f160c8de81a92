package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const rangeHelp = `Reads the keys with a prefix, the keys from FROM up to but not including TO, or all keys.
Keys are in the order of their bytes. An empty TO means that the range has no end.

A response can only contain so much. If there is more, the last line shows the next key.
With --all, the command reads everything, but in several steps: later keys can be newer.
--count-only does the same, unless you set --limit. Use --snapshot to read everything from
one moment.

With --reverse, it begins with the greatest key. FROM is still below TO, and the last line
shows the TO of the next page. To continue within a prefix, pass the prefix as FROM.

With -o raw, it prints one line for each key: the key, a tab and the value.`

// rangeFlags select a range of keys.
type rangeFlags struct {
	prefix string
	cmd    *cobra.Command
}

func (f *rangeFlags) register(c *cli.ClientFlags, cmd *cobra.Command) {
	f.cmd = cmd
	cmd.PreRun = func(*cobra.Command, []string) { c.WarnAboutPrefix(f.prefix) }
	cmd.Flags().StringVar(&f.prefix, "prefix", "", "use the keys that begin with this `prefix`; an empty one means all")
	cli.AllowEmpty(cmd.Flags(), "prefix")
}

// span returns the range that --prefix or the arguments FROM and TO select. The default is all keys.
func (f *rangeFlags) span(args []string) (clients.Span, error) {
	var span clients.Span
	switch prefixed := f.cmd.Flags().Changed("prefix"); {
	case prefixed && len(args) > 0:
		return span, cli.UsageErrorf("use either --prefix, or FROM and TO")
	case prefixed:
		return clients.Prefix(f.prefix), nil
	}
	if len(args) > 0 {
		span.From = args[0]
	}
	if len(args) > 1 {
		span.End = args[1]
	}
	return span, nil
}

// pageJSON is a part of a range, as JSON.
type pageJSON struct {
	Pairs   []kvjson.Pair    `json:"pairs,omitempty"`
	Count   int              `json:"count"`
	Next    kvjson.Key       `json:"next,omitempty"`
	Reverse bool             `json:"reverse,omitempty"` // whether Next is the end of the next page
	Replica epaxos.ReplicaID `json:"replica"`
	Fast    bool             `json:"fast"`
	Local   bool             `json:"local,omitempty"`  // whether a local reader has served a linearizable read
	AgeMS   *float64         `json:"age_ms,omitempty"` // maximum age of a stale read, if known
}

func rangeCommand(env *cli.Env) *cobra.Command {
	var flags rangeFlags
	var opts readFlags
	var limit int
	var keys, count, all, reverse bool
	c := newKeyCommand(env, &cobra.Command{
		Use:   "range [FROM [TO]]",
		Short: "Read a range of keys",
		Long:  rangeHelp,
		Example: "  epaxos range --prefix user/ --limit 10\n" +
			"  epaxos range --prefix feed/ --reverse --limit 10\n" +
			"  epaxos range feed/ feed/0016 --reverse --limit 10   # the page before feed/0016\n" +
			"  epaxos range user/a user/n --count-only\n" +
			"  epaxos range --keys-only --all -o raw",
		Args: cobra.MaximumNArgs(2),
	})
	c.UseTimeoutPerRequest(c.cmd)
	flags.register(&c.ClientFlags, c.cmd)
	cli.AllowEmptyArgument(c.cmd)
	opts.register(c.cmd)
	c.cmd.Flags().IntVar(&limit, "limit", 0,
		"maximum `number` of keys; with --all, per step; 0 is as many as fit into a response")
	c.cmd.Flags().BoolVar(&keys, "keys-only", false, "do not print the values")
	c.cmd.Flags().BoolVar(&count, "count-only", false, "only print the number of keys")
	c.cmd.Flags().BoolVar(&all, "all", false, "read the whole range, in several steps")
	c.cmd.Flags().BoolVar(&reverse, "reverse", false, "read in descending order")
	c.cmd.MarkFlagsMutuallyExclusive("keys-only", "count-only")
	var span clients.Span
	c.validate = func(args []string) (err error) {
		span, err = flags.span(args)
		return cmp.Or(err, opts.validate())
	}
	c.run = func(ctx context.Context, client *clients.Client, _ []string) error {
		if err := cli.CheckMember(ctx, client, opts.replica); err != nil {
			return err
		}
		options := []clients.RangeOption{clients.Limit(limit)}
		for _, option := range opts.options {
			options = append(options, option)
		}
		switch {
		case keys:
			options = append(options, clients.KeysOnly())
		case count:
			options = append(options, clients.CountOnly())
		}
		done := c.Env.NewSpanProgress(ctx, client, span)
		defer done.Stop()
		if count {
			done.SkipCount()
		}
		if reverse {
			options = append(options, clients.Reverse())
			done.SetReverse()
		}
		paging := pagingOptions{wantsAllPages: all || count && limit == 0, reverse: reverse}
		page, err := collectPages(span, paging, func(span clients.Span) (clients.Page, error) {
			page, err := client.Range(ctx, span, options...)
			if paging.wantsAllPages {
				done.AddPage(page)
			}
			return page, err
		})
		if err == nil && page.More() && page.Count != limit && c.Output != cli.FormatJSON {
			defer c.Warn("the range has more keys than fit into a response: add --all to read them")
		}
		return errors.Join(c.printPage(page, !count, reverse, &opts), err)
	}
	return c.cmd
}

// pagingOptions says which pages of a range a command wants.
type pagingOptions struct {
	wantsAllPages bool // otherwise only the first
	reverse       bool
}

// collectPages reads the first page of a range, or combines all its pages. If there is an error, the pages before it
// are returned.
func collectPages(
	span clients.Span, p pagingOptions, read func(clients.Span) (clients.Page, error),
) (clients.Page, error) {
	whole, err := read(span)
	for err == nil && p.wantsAllPages && whole.More() {
		var next clients.Page
		if next, err = read(cli.RestOfSpan(span, whole, p.reverse)); err == nil {
			whole.Pairs = append(whole.Pairs, next.Pairs...)
			whole.Count += next.Count
			whole.Next = next.Next
			whole.Replica = next.Replica
			whole.Fast = whole.Fast && next.Fast
			whole.Local = whole.Local && next.Local
			if whole.Age >= 0 && (next.Age < 0 || next.Age > whole.Age) {
				whole.Age = next.Age
			}
		}
	}
	return whole, err
}

func (c *keyCommand) printPage(page clients.Page, pairs, reverse bool, opts *readFlags) error {
	s := pageJSON{
		Pairs: kvjson.NewPairs(page.Pairs), Count: page.Count, Next: kvjson.Key(page.Next), Reverse: reverse,
		Replica: page.Replica, Fast: page.Fast,
		Local: page.Local, AgeMS: opts.ageMillis(page.Age),
	}
	if page.Replica == 0 { // there was no response
		return nil
	}
	switch c.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, s)
	case cli.FormatRaw:
		return c.printRaw(rawPage(page, pairs))
	}
	if pairs {
		t := cli.NewTable(c.Env.Stdout, "KEY", "VALUE", "VERSION")
		for i := range s.Pairs {
			p := &s.Pairs[i]
			t.AddRow(cli.Printable([]byte(p.Key)), printable(p.Value), p.Version)
		}
		if err := t.Flush(); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(c.Env.Stdout, "%s%s, read by replica %d %s\n", formatKeyCount(s.Count),
		formatContinuation(s.Next, reverse), s.Replica, opts.describePageSource(page))
	return err
}

// rawPage returns one line per key, with the value after a tab, or only the number of keys.
func rawPage(page clients.Page, pairs bool) []byte {
	if !pairs {
		return fmt.Appendln(nil, page.Count)
	}
	var text []byte
	for _, pair := range page.Pairs {
		text = append(text, pair.Key...)
		if pair.Value != nil {
			text = append(append(text, '\t'), pair.Value...)
		}
		text = append(text, '\n')
	}
	return text
}

// formatContinuation returns the words after a number of keys that say where a range continues, if it does.
func formatContinuation(next kvjson.Key, reverse bool) string {
	if next == "" {
		return ""
	}
	return cli.Choose(reverse, ", more before ", ", more from ") + cli.Printable([]byte(next))
}

func formatKeyCount(keys int) string {
	if keys == 1 {
		return "1 key"
	}
	return fmt.Sprintf("%d keys", keys)
}

func deleteCommand(env *cli.Env) *cobra.Command {
	var flags rangeFlags
	var previous, all bool
	c := newKeyCommand(env, &cobra.Command{
		Use:     "del KEY | --prefix PREFIX",
		Aliases: []string{"delete"},
		Short:   "Delete a key, or all keys with a prefix",
		Long: "Deletes a key, or all keys with a prefix. If there are many keys, it deletes them in several steps.\n" +
			"\"epaxos undo\" brings keys back. Exits with 1 if there was nothing to delete.",
		Example: "  epaxos del colour\n  epaxos del --prefix user/",
		Args:    cobra.MaximumNArgs(1),
	})
	c.UseTimeoutPerRequest(c.cmd)
	flags.register(&c.ClientFlags, c.cmd)
	c.cmd.Flags().BoolVar(&previous, "previous", false, "print the previous value")
	c.cmd.Flags().BoolVar(&all, "all", false, "with an empty prefix: delete all keys of the cluster")
	c.cmd.MarkFlagsMutuallyExclusive("prefix", "previous")
	prefixed := func() bool { return c.cmd.Flags().Changed("prefix") }
	c.validate = func(args []string) error {
		if prefixed() == (len(args) == 1) {
			return cli.UsageErrorf("use either a key or --prefix")
		}
		if all && !prefixed() {
			return cli.UsageErrorf("--all requires --prefix")
		}
		if prefixed() && flags.prefix == "" && !all {
			return cli.UsageErrorf("an empty prefix would delete every key of the cluster: add --all if you want that")
		}
		return nil
	}
	c.run = func(ctx context.Context, client *clients.Client, args []string) error {
		if prefixed() {
			return c.deletePrefixWithHint(ctx, client, flags.prefix)
		}
		del, op := client.Delete, "del"
		if previous {
			del, op = client.Take, "take"
		}
		result, err := del(ctx, args[0])
		if err != nil {
			return err
		}
		if err := c.printResult(kvjson.NewResult(op, args[0], result)); err != nil {
			return err
		}
		return failUnless(result.Found)
	}
	return c.cmd
}

// deletePrefixWithHint deletes all keys with a prefix. Even after Ctrl-C, it says how many are gone, and how to get
// them back.
func (c *keyCommand) deletePrefixWithHint(ctx context.Context, client *clients.Client, prefix string) error {
	ctx, stop := cli.CancelOnSignal(ctx)
	defer stop()
	allSteps := !c.cmd.Flags().Changed("request") // a request ID is for one write
	began, deleted := time.Now(), 0
	var requests []clients.RequestID
	done := c.Env.NewSpanProgress(ctx, client, clients.Prefix(prefix))
	defer done.Stop()
	err := c.deletePrefix(prefix, allSteps, func(span clients.Span) (clients.Page, error) {
		step := client.Begin(ctx, clients.OpDeleteRange(span))
		result, err := step.Wait()
		deleted += result.Page.Count
		requests = append(requests, step.RequestID())
		done.AddPage(result.Page)
		return result.Page, err
	})
	if deleted > 0 && c.Output == cli.FormatTable {
		printUndoHint(&c.ClientFlags, client, prefix, began, requests)
	}
	return err
}

func (c *keyCommand) deletePrefix(
	prefix string, allSteps bool, deleteRange func(clients.Span) (clients.Page, error),
) error {
	page, err := collectPages(clients.Prefix(prefix), pagingOptions{wantsAllPages: allSteps}, deleteRange)
	if err != nil && page.Count > 0 {
		err = partlyDeletedError(err)
	} else if page.More() {
		err = errors.New("keys are left, because --request covers one step: repeat the command with another one")
	}
	if err := c.printCount("deleted", page, err); err != nil {
		return err
	}
	return failUnless(page.Count > 0)
}

// partlyDeletedError returns the error of a command whose earlier steps have deleted keys. The exit code of the step
// that has failed would say that nothing was changed.
func partlyDeletedError(err error) error {
	if e, ok := errors.AsType[*clients.Error](err); ok && e.IsPermanent() {
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("only some keys were deleted: %w", err)}
	}
	return &cli.ExitError{
		Code: cli.ExitOutcomeUnknown, Err: fmt.Errorf("some keys were deleted, so repeat the command: %w", err),
	}
}

// printCount prints the number of keys that have been processed, even if there was an error.
func (c *keyCommand) printCount(done string, page clients.Page, err error) error {
	switch {
	case page.Replica == 0:
		return err
	case c.Output == cli.FormatJSON:
		err = errors.Join(cli.PrintJSON(c.Env.Stdout, pageJSON{
			Count: page.Count, Next: kvjson.Key(page.Next), Replica: page.Replica, Fast: page.Fast,
		}), err)
	case c.Output == cli.FormatRaw:
		err = errors.Join(c.printRaw(fmt.Appendln(nil, page.Count)), err)
	default:
		_, failed := fmt.Fprintf(c.Env.Stdout, "%s %s, by replica %d on the %s path\n",
			formatKeyCount(page.Count), done, page.Replica, commitPathName(page.Fast))
		err = errors.Join(failed, err)
	}
	return err
}
