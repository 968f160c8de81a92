package lincheck

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/epaxos/epaxos/internal/wire"
)

// Verdict is the result of Check.
type Verdict uint8

// These are the verdicts. Undecided means that the time limit expired, and NotLinearizable that the history is not
// linearizable.
const (
	Undecided Verdict = iota
	Linearizable
	NotLinearizable
)

func (v Verdict) String() string {
	switch v {
	case Linearizable:
		return "linearizable"
	case NotLinearizable:
		return "not linearizable"
	default:
		return "undecided"
	}
}

// Report is a verdict with its explanation.
type Report struct {
	Verdict        Verdict
	OperationCount int // number of operations that were checked
	KeyCount       int
	FailedKey      string // the first key that is illegal or undecided
	// Detail explains the problem with that key and lists some of its operations.
	Detail string

	failedSegment *segment // the segment that is illegal or undecided, if we had to search
}

// Check determines whether operations are linearizable. If this takes longer than limit, Undecided is returned. An
// error is only returned if the history is malformed.
func Check(operations []Operation, limit time.Duration) (Report, error) {
	deadline := time.Now().Add(limit)
	keys, err := partitionByKey(operations)
	if err != nil {
		return Report{}, err
	}
	report := Report{Verdict: Linearizable, OperationCount: len(operations), KeyCount: len(keys)}
	for _, k := range keys {
		verdict, detail, failed := k.check(deadline)
		if verdict == NotLinearizable || verdict == Undecided && report.Verdict == Linearizable {
			report.Verdict = verdict
			report.FailedKey = k.name()
			report.Detail = detail
			report.failedSegment = failed
		}
		if verdict == NotLinearizable {
			break
		}
	}
	return report, nil
}

// partition is the history of one key, or of a group of keys that transactions connect.
type partition struct {
	keys       keyGroup
	operations []*Operation
}

func (k *partition) name() string { return strings.Join(k.keys, "+") }

// partitionByKey partitions a history by key. Operations that cannot matter are dropped: those that were not applied,
// and reads without a result.
func partitionByKey(operations []Operation) ([]*partition, error) {
	connected, all := unionFind{map[string]string{}}, allKeys(operations)
	for i := range operations {
		o := &operations[i]
		if err := o.validate(); err != nil {
			return nil, fmt.Errorf("operation %d of the history, %s: %w", i, describe(o), err)
		}
		connected.union(keysOf(&o.Op, all))
	}
	keys := map[string]*partition{}
	var parts []*partition
	for i := range operations {
		o := operations[i]
		if o.Outcome == wire.OutcomeUnknown {
			o.Return = neverReturned
		}
		if o.Outcome == wire.OutcomeNotApplied || o.Outcome == wire.OutcomeUnknown && o.Op.ReadsOnly() {
			continue
		}
		names := keysOf(&o.Op, all)
		if len(names) == 0 {
			continue // a range without any known key
		}
		root := connected.find(names[0])
		k := keys[root]
		if k == nil {
			k = &partition{}
			keys[root] = k
			parts = append(parts, k)
		}
		for _, name := range names {
			if at, found := slices.BinarySearch(k.keys, name); !found {
				k.keys = slices.Insert(k.keys, at, name)
			}
		}
		k.operations = append(k.operations, &o)
	}
	return parts, nil
}

func (o *Operation) validate() error {
	switch {
	case kindNames[o.Op.Kind] == "":
		return fmt.Errorf("kind %d is not an operation of the key-value machine", o.Op.Kind)
	case o.Op.Kind == wire.OpTxn && len(o.Op.Compares)+len(o.Op.Then)+len(o.Op.Else) == 0:
		return errors.New("a transaction without a key")
	case slices.ContainsFunc(slices.Concat(o.Op.Then, o.Op.Else), func(op wire.Op) bool { return op.Kind == wire.OpTxn }):
		return errors.New("a transaction inside a transaction")
	case o.Op.Kind == wire.OpCompareAndSet && len(o.Op.Compares) != 1:
		return fmt.Errorf("%d compares, need one", len(o.Op.Compares))
	case o.Outcome < wire.OutcomeApplied || o.Outcome > wire.OutcomeUnknown:
		return fmt.Errorf("outcome %d is unknown", o.Outcome)
	case o.Outcome == wire.OutcomeApplied && o.Return < o.Call:
		return fmt.Errorf("it returned before it was called")
	}
	return nil
}

func (k *partition) check(deadline time.Time) (Verdict, string, *segment) {
	whole := segment{operations: k.operations, keys: k.keys}
	segments := []segment{whole}
	if versionsDetermineOrder(k.operations) {
		versioned, possible := assignVersions(k.operations)
		if !possible {
			return NotLinearizable, "there are more versions than writes\n" + formatOperations(k.operations), &whole
		}
		if len(versioned) == 0 {
			return Linearizable, "", nil
		}
		segments = splitIntoSegments(versioned)
		if early, late := findRealTimeViolation(segments); early != nil {
			return NotLinearizable, "the first returned before the second was called, but has the higher version\n" +
				formatOperations([]*Operation{early, late}), &whole
		}
	}
	for _, p := range segments {
		if verdict := p.check(deadline); verdict != Linearizable {
			return verdict, fmt.Sprintf("no valid order found for %d operations that begin at version %d\n%s",
				len(p.operations), p.initialState.version, formatOperations(p.operations)), &p
		}
	}
	return Linearizable, "", nil
}

func (p *segment) check(deadline time.Time) Verdict {
	left := time.Until(deadline)
	if left <= 0 { // Porcupine interprets 0 as no limit
		return Undecided
	}
	switch porcupine.CheckOperationsTimeout(p.model(), p.history(), left) {
	case porcupine.Ok:
		return Linearizable
	case porcupine.Illegal:
		return NotLinearizable
	default:
		return Undecided
	}
}

func (p *segment) model() porcupine.Model {
	if len(p.keys) > 1 || slices.ContainsFunc(p.operations, isMultiKey) {
		return p.keys.model()
	}
	return keyModel(p.initialState)
}

// isMultiKey reports whether an operation can touch several keys.
func isMultiKey(o *Operation) bool { return o.Op.Kind == wire.OpTxn || o.Op.Kind.IsForRange() }

func (p *segment) history() []porcupine.Operation {
	history := make([]porcupine.Operation, len(p.operations))
	for i, o := range p.operations {
		position := 0
		if p.hasOnlyOneOrder {
			position = i + 1
		}
		history[i] = porcupine.Operation{
			ClientId: o.Client, Input: orderedOp{o, position}, Call: int64(o.Call), Return: int64(o.Return),
		}
	}
	return history
}

// Visualize writes an HTML page that shows the operations of the key in the report and the longest valid partial
// orders of them. This takes at most about as long as limit. If the history is linearizable, nothing is written.
func (r Report) Visualize(path string, limit time.Duration) error {
	if r.failedSegment == nil {
		return nil
	}
	m := r.failedSegment.model()
	_, info := porcupine.CheckOperationsVerbose(m, r.failedSegment.finiteHistory(), limit)
	if err := porcupine.VisualizePath(m, info, path); err != nil {
		return fmt.Errorf("draw the history of %q: %w", r.FailedKey, err)
	}
	return nil
}

// finiteHistory returns the history with finite return times, which are required to draw it.
func (p *segment) finiteHistory() []porcupine.Operation {
	history := p.history()
	var last int64
	for _, o := range history {
		last = max(last, o.Call)
		if o.Return != int64(neverReturned) {
			last = max(last, o.Return)
		}
	}
	for i := range history {
		history[i].Return = min(history[i].Return, last+1)
	}
	return history
}

// reportLinesMax is the maximum number of operations in a report.
const reportLinesMax = 40

// formatOperations lists operations ordered by call time.
func formatOperations(operations []*Operation) string {
	ordered := slices.Clone(operations)
	slices.SortStableFunc(ordered, func(a, b *Operation) int { return cmp.Compare(a.Call, b.Call) })
	var text strings.Builder
	for i, o := range ordered {
		if i == reportLinesMax {
			fmt.Fprintf(&text, "  and %d more\n", len(ordered)-i)
			break
		}
		fmt.Fprintf(&text, "  %s\n", describe(o))
	}
	return text.String()
}
