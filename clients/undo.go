package clients

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// ErrHistoryGap means that an undo is impossible, because the history of its keys is incomplete.
var ErrHistoryGap = errors.New("the history has a gap")

// Selection selects changes of the history. A change must meet all fields that are set.
type Selection struct {
	Since, Until time.Time // both are inclusive
	User         string
	Request      string // see Change.Request
	OnlyDeletes  bool
}

// Has reports whether a put, a delete or an add is selected.
func (s *Selection) Has(c *Change) bool {
	return !c.Time.Before(s.Since) && (s.Until.IsZero() || !c.Time.After(s.Until)) && (s.User == "" || c.User == s.User) &&
		(s.Request == "" || c.Request == s.Request) && (!s.OnlyDeletes || c.Type == EventDelete)
}

// UndoAction is what an undo does with a key.
type UndoAction string

// The actions of an undo.
const (
	UndoRestore  UndoAction = "restore"  // it gets its earlier value, with the rest of its TTL
	UndoDelete   UndoAction = "delete"   // it did not exist
	UndoDone     UndoAction = "done"     // it has its earlier value
	UndoSkip     UndoAction = "skip"     // it has a lease, or its earlier value has expired
	UndoConflict UndoAction = "conflict" // it stays as it is, although it has a wrong value
)

// UndoStep is the plan for one key, or for a prefix whose changes are not kept.
type UndoStep struct {
	Key    string
	Action UndoAction
	Reason string // for UndoSkip and UndoConflict
}

// Undo returns each key to its value before its first selected change (rule H15). It is not safe for concurrent use.
type Undo struct {
	client    *Client
	selection Selection
	history   *history // has been read as far as keys describes it
	keys      map[string]*undoKey
	isApplied bool
}

// undoKey describes a key from its first selected change on. It holds no values, because they may not fit into memory.
type undoKey struct {
	first           ChangeID
	target, current valueSummary
	version         uint64 // what OpLastVersion should return
	conflict        string // set if the key may not be written
	addedFirst      bool   // whether the first change is an add, which has no earlier value
	sum             int64  // of the selected adds
	isWritten       bool
}

// valueSummary describes a value, or that there is none.
type valueSummary struct {
	exists, isLeased, isUnknown bool
	digest                      [sha256.Size]byte
	expires                     time.Time
}

func summarize(v *HistoryValue) valueSummary {
	if v == nil {
		return valueSummary{}
	}
	return valueSummary{true, v.Leased, v.NotKept, sha256.Sum256(v.Value), v.Expires}
}

func (s *valueSummary) equals(o *valueSummary) bool {
	return !s.isUnknown && !o.isUnknown && s.digest == o.digest && s.expires.Sub(o.expires).Abs() <= clockTolerance
}

// PlanUndo reads the history of a span, and plans to take back the selected changes. It writes nothing. The ends of
// TTLs and leases are never selected. It fails with ErrHistoryGap unless the voters have all changes since
// selection.Since.
func (c *Client) PlanUndo(ctx context.Context, span Span, selection Selection) (*Undo, error) {
	u := &Undo{client: c, selection: selection, history: c.newHistory(span, selection.Since), keys: map[string]*undoKey{}}
	if err := u.readHistory(ctx, true); err != nil {
		return nil, err
	}
	return u, nil
}

// readHistory updates the keys with the changes up to now. Those after the plan are not selected.
func (u *Undo) readHistory(ctx context.Context, selects bool) error {
	for c, err := range u.history.changes(ctx) {
		switch {
		case err != nil:
			return err
		case c.Type == EventGap:
			return fmt.Errorf("%w: changes before %s are missing", ErrHistoryGap, c.Until.UTC().Format(time.RFC3339Nano))
		case c.Type != EventExcluded:
			u.add(&c, selects && c.User != "" && u.selection.Has(&c))
		}
	}
	return nil
}

func (u *Undo) add(c *Change, isSelected bool) {
	k := u.keys[c.Key]
	if k == nil && !isSelected {
		return
	}
	if k == nil {
		k = &undoKey{first: c.ID, target: summarize(c.Old), addedFirst: c.Type == EventAdd}
		u.keys[c.Key] = k
	}
	isLeased := k.current.isLeased
	k.current, k.version = summarize(c.New), c.Version
	if c.Type == EventAdd {
		k.current = valueSummary{exists: true, isLeased: isLeased, isUnknown: true}
	}
	switch at := c.Time.UTC().Format(time.RFC3339); {
	case isSelected:
		k.sum += c.Delta
	case c.User == "":
		k.conflict = "its TTL or lease ended at " + at
	default:
		k.conflict = fmt.Sprintf("%s changed it at %s", c.User, at)
	}
}

// step returns the plan for a key.
func (u *Undo) step(key string) UndoStep {
	k := u.keys[key]
	switch {
	case k.isWritten:
		return UndoStep{key, UndoDone, ""}
	case slices.ContainsFunc(u.history.excluded, func(prefix string) bool { return strings.HasPrefix(key, prefix) }):
		return UndoStep{key, UndoConflict, "some voters keep no history of it"}
	case k.target.isLeased || k.current.isLeased:
		return UndoStep{key, UndoSkip, "it is or was attached to a lease"}
	case k.addedFirst:
		return UndoStep{key, UndoConflict, fmt.Sprintf("its earlier value is unknown; %+d was added to it", k.sum)}
	case k.current.equals(&k.target):
		return UndoStep{key, UndoDone, ""}
	case !k.target.expires.IsZero() && time.Until(k.target.expires) <= 0:
		return UndoStep{key, UndoSkip, "its earlier value has expired, or the end of its TTL is unknown"}
	case k.conflict != "":
		return UndoStep{key, UndoConflict, k.conflict}
	case k.target.isUnknown:
		return UndoStep{key, UndoConflict, reasonNotKept}
	case k.target.exists:
		return UndoStep{key, UndoRestore, ""}
	default:
		return UndoStep{key, UndoDelete, ""}
	}
}

const reasonNotKept = "its earlier value is no longer kept"

func (u *Undo) mustWrite(key string) bool {
	action := u.step(key).Action
	return action == UndoRestore || action == UndoDelete
}

// Steps returns the plan: the prefixes without a history, and then the keys in ascending order. After Apply, it tells
// what is left.
func (u *Undo) Steps() (steps []UndoStep) {
	for _, prefix := range u.history.excluded {
		steps = append(steps, UndoStep{prefix, UndoConflict, "keys with this prefix have changed, but have no history"})
	}
	for _, key := range slices.Sorted(maps.Keys(u.keys)) {
		steps = append(steps, u.step(key))
	}
	return steps
}

// Apply writes the keys whose action is UndoRestore or UndoDelete, in transactions of up to 200 keys or 1 MiB. A key
// that has changed since the plan becomes a conflict instead. progress may be nil, or gets the number of keys of each
// transaction. After an error, some keys may have been written. It is safe to plan and apply the undo again.
func (u *Undo) Apply(ctx context.Context, progress func(keys int)) error {
	if u.isApplied { // after an error, keys may have versions that the history has not confirmed
		return invalidError(errors.New("an undo can only be applied once: plan it again"))
	}
	u.isApplied = true
	left := map[ChangeID]string{}
	for key, k := range u.keys {
		if u.mustWrite(key) {
			left[k.first] = key
		}
	}
	var batch []Change
	bytes := 0
	for c, err := range u.client.newHistory(u.history.span, u.selection.Since).changes(ctx) { // again, for the values
		if err != nil {
			return err
		}
		if _, isFirst := left[c.ID]; isFirst && (c.Old == nil || !c.Old.NotKept) {
			delete(left, c.ID)
			c.New = nil
			batch = append(batch, c)
			bytes += 3 * len(c.Key) // in the condition and in both branches
			if c.Old != nil {
				bytes += len(c.Old.Value)
			}
		}
		if len(left) == 0 {
			break
		}
		if len(batch) >= undoKeysMax || bytes >= undoBytesMax {
			if err := u.write(ctx, batch, progress); err != nil {
				return err
			}
			batch, bytes = nil, 0
		}
	}
	for _, key := range left {
		u.keys[key].conflict = reasonNotKept
	}
	return u.write(ctx, batch, progress)
}

// write takes back some changes in one transaction, except for those whose keys have changed since.
func (u *Undo) write(ctx context.Context, batch []Change, progress func(keys int)) error {
	for {
		batch = slices.DeleteFunc(batch, func(c Change) bool { return !u.mustWrite(c.Key) })
		if len(batch) == 0 {
			return nil
		}
		result, err := u.transaction(ctx, batch).Commit()
		if err != nil {
			return err
		}
		if result.Succeeded {
			break
		}
		// A key has changed, or the floor has raised its version (rule X8). The history up to now tells which.
		for i, r := range result.Results {
			u.keys[batch[i].Key].version = r.Version
		}
		if err := u.readHistory(ctx, false); err != nil {
			return err
		}
	}
	for i := range batch {
		u.keys[batch[i].Key].isWritten = true
	}
	if progress != nil {
		progress(len(batch))
	}
	return nil
}

func (u *Undo) transaction(ctx context.Context, batch []Change) *Txn {
	txn := u.client.Txn(ctx)
	for i := range batch {
		key, old := batch[i].Key, batch[i].Old
		txn.If(CompareLastVersion(key, Equal, u.keys[key].version)).Else(OpLastVersion(key))
		switch {
		case old == nil:
			txn.Then(OpDelete(key))
		case old.Expires.IsZero():
			txn.Then(OpPut(key, old.Value))
		default:
			txn.Then(OpPut(key, old.Value, WithExpiry(old.Expires)))
		}
	}
	return txn
}
