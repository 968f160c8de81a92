package data

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// How "epaxos undo" prints a plan, or what is left of it. There may be millions of keys, so few are kept.

const (
	// shownKeysMax limits the keys with each action that a table lists. It lists all conflicts, which are work for a
	// person.
	shownKeysMax = 10
	// We read the current values of the listed keys together, until there are pendingKeysMax of them, or their earlier
	// values have pendingBytesMax.
	pendingKeysMax  = 1024
	pendingBytesMax = 4 << 20
)

// keyTotals counts the keys of a plan.
type keyTotals struct {
	byAction       map[clients.UndoAction]int
	written        int // among those that are done
	halfUndone     int
	hasBlockingJob bool
}

func newKeyTotals() keyTotals { return keyTotals{byAction: map[clients.UndoAction]int{}} }

func (t *keyTotals) add(k *clients.UndoKey) {
	t.byAction[k.Action]++
	if k.IsWritten {
		t.written++
	}
	if k.IsHalfUndone {
		t.halfUndone++
	}
	if _, isJob := wire.ParseJobKey(k.BlockingKey); isJob {
		t.hasBlockingJob = true
	}
}

func (t *keyTotals) conflictError() error {
	switch conflicts := t.byAction[clients.UndoConflict]; {
	case t.halfUndone > 0:
		return fmt.Errorf("%d of the keys could not be undone, and %d of those are half undone: repair them first",
			conflicts, t.halfUndone)
	case conflicts > 0:
		return fmt.Errorf("%d of the keys could not be undone", conflicts)
	default:
		return nil
	}
}

func countKeys(undo *clients.Undo) (keyTotals, error) {
	totals := newKeyTotals()
	for k, err := range undo.Keys() {
		if err != nil {
			return totals, err
		}
		totals.add(&k)
	}
	return totals, nil
}

// listedKey is the plan for a key, with its current value.
type listedKey struct {
	clients.UndoKey
	current      *clients.HistoryValue // nil if the key does not exist
	knowsCurrent bool
}

func (k *listedKey) hasValues() bool { return k.Changes > 0 && k.Action != clients.UndoDone }

// undoPrinter prints one plan.
type undoPrinter struct {
	flags  *cli.ClientFlags
	client *clients.Client
	undo   *clients.Undo

	out          *bufio.Writer
	pending      []listedKey // their current values are still to be read
	pendingBytes int
	printedKeys  int
	readErr      error // once it is set, no further values are read
	writeErr     error
}

func (p *undoPrinter) isJSON() bool { return p.flags.Output == cli.FormatJSON }

// print prints a table, or one JSON object with keys, written and counts.
func (p *undoPrinter) print(ctx context.Context) (totals keyTotals, err error) {
	totals = newKeyTotals()
	p.out = bufio.NewWriter(p.flags.Env.Stdout)
	mayRead := p.readErr == nil
	if p.isJSON() {
		p.out.WriteString("{\"keys\": [\n")
	}
	var examples []clients.UndoKey
	for k, err := range p.undo.Keys() {
		if err != nil {
			return totals, err
		}
		totals.add(&k)
		switch {
		case p.isJSON() || k.Action == clients.UndoConflict:
			p.list(ctx, k)
		case k.Action != clients.UndoDone && totals.byAction[k.Action] <= shownKeysMax:
			examples = append(examples, k)
		}
	}
	p.printPending(ctx)
	if p.isJSON() {
		counts, _ := json.Marshal(totals.byAction) // a map of numbers
		fmt.Fprintf(p.out, "], \"written\": %d, \"counts\": %s}\n", totals.written, counts)
	} else {
		p.printExamples(ctx, examples, &totals)
		p.printTotals(&totals)
	}
	if mayRead && p.readErr != nil { // it is not wrapped, because its outcome is not that of the undo
		err = fmt.Errorf("the current values could not be read: %s", p.readErr.Error())
	}
	return totals, cmp.Or(p.writeErr, p.out.Flush(), err)
}

func (p *undoPrinter) printExamples(ctx context.Context, examples []clients.UndoKey, totals *keyTotals) {
	slices.SortStableFunc(examples, func(a, b clients.UndoKey) int { return strings.Compare(a.Key, b.Key) })
	actions := []clients.UndoAction{clients.UndoSkip, clients.UndoKeep, clients.UndoRestore, clients.UndoDelete}
	for _, action := range actions {
		for _, k := range examples {
			if k.Action == action {
				p.list(ctx, k)
			}
		}
		p.printPending(ctx)
		if more := totals.byAction[action] - shownKeysMax; more > 0 {
			fmt.Fprintf(p.out, "%s\t... and %d more, which -o json lists\n", action, more)
		}
	}
}

func (p *undoPrinter) printTotals(t *keyTotals) {
	counts := t.byAction
	fmt.Fprintf(p.out, "%d written, %d to restore, %d to delete, %d already undone, %d skipped, %d in conflict",
		t.written, counts[clients.UndoRestore], counts[clients.UndoDelete], counts[clients.UndoDone]-t.written,
		counts[clients.UndoSkip], counts[clients.UndoConflict])
	if kept := counts[clients.UndoKeep]; kept > 0 {
		fmt.Fprintf(p.out, ", %d kept for jobs", kept)
	}
	p.out.WriteString("\n")
}

// list prints a key, at the latest in the next printPending.
func (p *undoPrinter) list(ctx context.Context, k clients.UndoKey) {
	p.pending = append(p.pending, listedKey{UndoKey: k})
	if k.Earlier != nil {
		p.pendingBytes += len(k.Earlier.Value)
	}
	if len(p.pending) >= pendingKeysMax || p.pendingBytes >= pendingBytesMax {
		p.printPending(ctx)
	}
}

func (p *undoPrinter) printPending(ctx context.Context) {
	if p.readErr == nil {
		p.readErr = readCurrentValues(ctx, p.client, p.pending)
	}
	for i := range p.pending {
		k, isFirst := &p.pending[i], p.printedKeys == 0
		if p.isJSON() {
			p.out.WriteString(cli.Choose(isFirst, " ", ","))
			p.writeErr = cmp.Or(p.writeErr, cli.PrintJSONLine(p.out, k.asJSON()))
		} else {
			p.out.WriteString(cli.Choose(isFirst, undoTableHeader, "") + k.asLine())
		}
		p.printedKeys++
	}
	clear(p.pending)
	p.pending, p.pendingBytes = p.pending[:0], 0
}

func readCurrentValues(ctx context.Context, client *clients.Client, keys []listedKey) error {
	batch := client.Batch(ctx)
	var asked []*listedKey
	for i := range keys {
		if k := &keys[i]; k.hasValues() {
			batch.Add(clients.OpGet(k.Key))
			asked = append(asked, k)
		}
	}
	results, err := batch.Do()
	for i, r := range results {
		asked[i].knowsCurrent = r.Err == nil
		if r.Found {
			asked[i].current = &clients.HistoryValue{
				Value: r.Value, Version: r.Version, Expires: r.Expires, Leased: !r.Lease.IsZero(),
			}
		}
	}
	return err
}

const undoTableHeader = "ACTION\tKEY\tEARLIER\tCURRENT\tREASON\n"

func (k *listedKey) asLine() string {
	earlier, current := formatValue(k.Earlier, k.current), formatValue(k.current, k.Earlier)
	if k.OnlyAdds {
		earlier = fmt.Sprintf("(add %+d)", k.Delta)
	}
	if !k.knowsCurrent && k.hasValues() {
		current = `""... (not read)`
	}
	fields := []string{string(k.Action), cli.Sanitize(k.Key), earlier, current}
	if k.Reason != "" {
		fields = append(fields, cli.Choose(k.IsHalfUndone, "half undone; ", "")+cli.Sanitize(k.Reason))
	}
	return strings.Join(fields, "\t") + "\n"
}

type undoKeyJSON struct {
	Key          kvjson.Key         `json:"key"`
	Action       clients.UndoAction `json:"action"`
	Reason       string             `json:"reason,omitempty"`
	BlockingKey  kvjson.Key         `json:"blocked_by,omitempty"`
	IsHalfUndone bool               `json:"half_undone,omitempty"`
	Changes      int                `json:"changes,omitempty"`
	Request      string             `json:"request,omitempty"`

	// These are not set for a key that is done.
	Delta            *int64               `json:"add,omitempty"`
	Earlier          *kvjson.HistoryValue `json:"earlier,omitempty"`
	Current          *kvjson.HistoryValue `json:"current,omitempty"`
	IsCurrentNotRead bool                 `json:"current_not_read,omitempty"`
}

func (k *listedKey) asJSON() undoKeyJSON {
	s := undoKeyJSON{
		Key: kvjson.Key(k.Key), Action: k.Action, Reason: k.Reason, BlockingKey: kvjson.Key(k.BlockingKey),
		IsHalfUndone: k.IsHalfUndone, Changes: k.Changes, Request: k.Request,
	}
	if !k.hasValues() {
		return s
	}
	s.Earlier, s.Current = kvjson.NewHistoryValue(k.Earlier), kvjson.NewHistoryValue(k.current)
	s.IsCurrentNotRead = !k.knowsCurrent
	if k.OnlyAdds {
		s.Delta = &k.Delta
	}
	return s
}
