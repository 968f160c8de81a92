package clients

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// An undo (rule H15) runs in the client, in three stages:
//
//  1. Read the history forwards, and keep the selected requests and all later changes of their keys (undo_read.go).
//  2. Go through them backwards, and decide for each request whether it can be taken back (undo_plan.go).
//     Selected requests that share a key are all taken back, or all stay (undo_groups.go).
//  3. Take those back in transactions, on the condition that their keys have not changed since stage 1 (undo_write.go).
//     If one has, read the history up to now, and decide again.
//
// The invariants are:
//
//   - A request is taken back as a whole, and only after all later changes of its keys have been. So after each
//     transaction, the keys are as if only the writes of the other requests had happened.
//   - No plan takes back some selected changes of a key, and leaves an earlier one, unless all are adds. So a complete
//     undo gives each key that it restores the value from before its first selected change.
//   - Each write names the change that it takes back, and a later plan lets the two cancel out. So the history is all
//     the state that an undo has, and it can be interrupted and repeated.

// ErrHistoryGap means that an undo is impossible, because the history of its keys is incomplete.
var ErrHistoryGap = errors.New("the history has a gap")

// UndoAction is what an undo does with a change.
type UndoAction string

// The actions of an undo. If one change of a request is skipped or a conflict, so are all.
const (
	UndoRestore  UndoAction = "restore"  // its key gets its earlier value with the rest of its TTL, or the opposite add
	UndoDelete   UndoAction = "delete"   // its key did not exist, or would have expired by now
	UndoDone     UndoAction = "done"     // it has been taken back, or has no effect any more
	UndoSkip     UndoAction = "skip"     // its request is final, see Txn.Final
	UndoKeep     UndoAction = "keep"     // it belongs to a job, see KeepJobs
	UndoConflict UndoAction = "conflict" // its request is selected, but cannot be taken back; see Reason
)

// UndoStep is the plan for one change, or a conflict about changes that the undo cannot see or assign. Such a conflict
// has no Request.
type UndoStep struct {
	Key    string
	Action UndoAction
	Reason string // for UndoSkip, UndoKeep and UndoConflict

	// These are those of the Change.
	Request  string
	Type     EventType
	Delta    int64
	Old, New *HistoryValue
}

// Undo takes back whole requests. It is not safe for concurrent use.
type Undo struct {
	client  *Client
	history *undoHistory

	// All passes over the same history come to the same decisions, because they share these two.
	plannedAt time.Time   // the values that expire before it count as gone
	groups    *undoGroups // nil until a pass needs them

	hasBegunApply bool
	hasGivenUp    bool           // whether Apply has left the parts whose keys keep changing
	isPartUndone  []bool         // by the number of a part: whether Apply has taken it back
	refusalByPart map[int]string // by the number of a part: why the cluster does not accept its transaction
}

// PlanUndo plans to take back the requests that have made a selected change in a span, each with all its other changes.
// The keys of a Batch, and of the delete of a range, count as requests of their own. It writes nothing. The writes of
// an undo are only selected by their Request or their Command, and the ends of TTLs and leases never are.
//
// Selected requests that share a key are all taken back, or all stay, unless they only add to that key.
//
// It fails with ErrHistoryGap if no voter has all changes of the span since selection.Since. Changes that are purged,
// or older than the user's right, are only a conflict. The plan takes about 80 bytes of memory for each key. The values
// are in a temporary file, which Undo.Close frees.
func (c *Client) PlanUndo(ctx context.Context, span Span, selection Selection, options ...UndoOption) (*Undo, error) {
	var chosen undoOptions
	for _, option := range options {
		option(&chosen)
	}
	record, err := c.readUndoHistory(ctx, span, selection, chosen)
	if err != nil {
		return nil, err
	}
	return &Undo{
		client:        c,
		history:       record,
		plannedAt:     time.Now(),
		isPartUndone:  make([]bool, record.partCount),
		refusalByPart: map[int]string{},
	}, nil
}

// Close frees the temporary file of a large undo.
func (u *Undo) Close() { u.history.spool.close() }

// All iterates over the plan: the conflicts without a request, and then the selected changes, the newest first. After
// Apply, it tells what is left. See also Keys.
func (u *Undo) All() iter.Seq2[UndoStep, error] {
	return func(yield func(UndoStep, error) bool) {
		for _, notice := range u.notices() {
			if !yield(notice, nil) {
				return
			}
		}
		for d, err := range u.decisions() {
			if err != nil {
				yield(UndoStep{}, err)
				return
			}
			for i := range slices.Backward(d.part.Changes) {
				if !yield(u.step(d, i), nil) {
					return
				}
			}
		}
	}
}

// notices returns the conflicts about changes that the undo cannot see or assign.
func (u *Undo) notices() (steps []UndoStep) {
	h := u.history
	if !h.hiddenUntil.IsZero() {
		until := h.hiddenUntil.UTC().Format(time.RFC3339Nano)
		reason := "some changes before " + until + " are purged, or older than your right"
		steps = append(steps, UndoStep{Key: h.span.From, Action: UndoConflict, Reason: reason, Type: EventGap})
	}
	for _, prefix := range h.excludedInSpan() {
		reason := "keys with this prefix have changed, but have no history"
		steps = append(steps, UndoStep{Key: prefix, Action: UndoConflict, Reason: reason, Type: EventExcluded})
	}
	if reason := h.keyed.conflictReason(); reason != "" {
		steps = append(steps, UndoStep{Key: h.span.From, Action: UndoConflict, Reason: reason})
	}
	return steps
}

// step returns the plan for a change of a part.
func (u *Undo) step(d *undoDecision, i int) UndoStep {
	c := &d.part.Changes[i]
	step := UndoStep{Key: c.Key, Action: d.actions[i], Request: d.part.Request, Type: c.Type, Delta: c.Delta}
	if c.Type != EventAdd {
		step.Old, step.New = c.Old, c.New
	}
	if u.isPartUndone[d.part.Number] {
		step.Action = UndoDone
	} else {
		step.Reason = d.causeFor(c.Key).reasonFor(c.Key, d.part.Request)
	}
	return step
}

// Steps returns what All yields, in ascending order of the keys. It needs memory for all their values.
func (u *Undo) Steps() (steps []UndoStep) {
	for step, err := range u.All() {
		if err != nil {
			return []UndoStep{{Action: UndoConflict, Reason: err.Error()}}
		}
		steps = append(steps, step)
	}
	slices.SortStableFunc(steps, func(a, b UndoStep) int { return strings.Compare(a.Key, b.Key) })
	return steps
}

// Apply takes back the requests that are neither skipped nor in conflict, the newest first. A transaction has whole
// requests, and up to 200 changes or 1 MiB unless one request is larger. A request becomes a conflict if one of its
// keys has been overwritten since the plan, or keeps changing. If that happens between two transactions, the keys of
// its group can be left half undone, see UndoKey.IsHalfUndone.
//
// progress may be nil, or gets the number of writes of each transaction. After an error, some requests may have been
// taken back. It is safe to plan and apply the undo again.
func (u *Undo) Apply(ctx context.Context, progress func(keys int)) error {
	if u.hasBegunApply { // after an error, keys may have versions that the history has not confirmed
		return invalidError(errors.New("an undo can only be applied once: plan it again"))
	}
	u.hasBegunApply = true
	if err := u.catchUp(ctx, nil); err != nil { // or a write since the plan could stop a group halfway
		return err
	}
	for idleRounds := 0; idleRounds < undoStalledRoundsMax; {
		w := &undoWriter{Undo: u, progress: progress}
		if err := w.writeAll(ctx); err != nil || len(w.failedKeys) == 0 {
			return err
		}
		if err := u.catchUp(ctx, w.failedKeys); err != nil {
			return err
		}
		if !w.hasProgressed {
			idleRounds++
		}
	}
	u.hasGivenUp = true
	return nil
}

// catchUp reads the history up to now, after which the undo must decide again. See undoHistory.catchUp.
func (u *Undo) catchUp(ctx context.Context, failedKeys []string) error {
	u.groups = nil
	err := u.history.catchUp(ctx, failedKeys)
	u.plannedAt = time.Now()
	return err
}

// wireChangeID returns the ID of a change within its history.
func wireChangeID(id ChangeID) wire.ChangeID {
	return wire.ChangeID{Instance: id.Instance, Index: id.Index}
}
