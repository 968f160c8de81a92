package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// The first stage of an undo: it reads the history, and keeps what the plan needs.

// undoPart is what an undo takes back as a whole: a request, or a part of one such as a put of a batch. Its fields are
// exported for the spool.
type undoPart struct {
	Number     int // in the order of the history
	Request    string
	User       string
	Command    string
	Cause      wire.Cause
	UnixTime   int64
	IsSelected bool
	IsFinal    bool
	IsKept     bool   // whether it only has the jobs of a selected request, see KeepJobs
	Obstacle   string // why it cannot be taken back, whatever has followed it
	Changes    []undoChange
}

// undoChange is one change of a key within a part. To save space, the change of a part that is not selected keeps its
// old value only if that is a number.
type undoChange struct {
	Key        string
	KeyNumber  uint32 // in undoKeys
	Type       EventType
	ID, Undoes wire.ChangeID
	Delta      int64
	Old, New   *HistoryValue // also for an add, unless a replica of format level 3 has recorded it
}

// undoScope is the keys whose history an undo reads. It only widens if a selected request needs that.
type undoScope uint8

const (
	scopeSpan     undoScope = iota
	scopeReadable           // all keys that the user may read
	scopeAll                // all keys, because the files of format level 3 do not say how many a request has changed
)

// narrowScopeError is the error for a selected request that needs a wider scope.
type narrowScopeError struct{ needs undoScope }

func (narrowScopeError) Error() string { return "a selected request has changed other keys, too" }

// undoHistory is the history as far as an undo has read it.
type undoHistory struct {
	span      Span
	selection Selection
	senders   []senderRange // of selection
	options   undoOptions
	scope     undoScope
	reader    *historyReader
	// hiddenUntil is the end of the changes that a purge or a new right hides, or zero. The changes that are hidden are
	// the oldest of their keys, so none of them follows a change that the undo takes back.
	hiddenUntil time.Time
	keyed       keyedRequests

	keys      undoKeys // all that have a selected change
	spool     spool    // the selected parts, and all later changes of their keys
	partCount int
}

// readUndoHistory reads the history up to now, in the narrowest scope that has all changes of the selected requests.
func (c *Client) readUndoHistory(
	ctx context.Context, span Span, selection Selection, options undoOptions,
) (*undoHistory, error) {
	if err := selection.Validate(); err != nil {
		return nil, invalidError(err)
	}
	senders, _ := parseSenders(selection.Sender) // they are valid
	for scope := scopeSpan; ; {
		r := &undoHistory{
			span: span, selection: selection, senders: senders, options: options, scope: scope,
			keys: newUndoKeys(), keyed: newKeyedRequests(senders),
		}
		r.reader = c.newHistoryReader(span, selection.Since)
		r.reader.request.AllReadable = scope == scopeReadable
		if scope == scopeAll {
			r.reader = c.newHistoryReader(Span{}, selection.Since)
		}
		err := r.read(ctx, true)
		if err == nil {
			return r, nil
		}
		r.spool.close()
		if scope == scopeAll && errors.Is(err, ErrForbidden) {
			return nil, fmt.Errorf("requests from before the upgrade need a user who may read all keys: %w", err)
		}
		narrow, isNarrow := errors.AsType[narrowScopeError](err)
		if !isNarrow {
			return nil, err
		}
		scope = narrow.needs
	}
}

// read adds the changes up to now. Only those of the first call are selected.
func (r *undoHistory) read(ctx context.Context, selects bool) error {
	var part []Change // the changes of a request are consecutive (rule H3)
	for c, err := range r.reader.changes(ctx) {
		switch {
		case err != nil:
			return err
		case c.Type == EventGap && c.isHidden && selects:
			if c.Until.After(r.hiddenUntil) {
				r.hiddenUntil = c.Until
			}
			continue
		case c.Type == EventGap:
			return gapError(&c)
		case c.Type == EventExcluded:
			continue
		case len(part) > 0 && !inSamePart(&part[0], &c):
			if err := r.addPart(part, selects); err != nil {
				return err
			}
			part = part[:0]
		}
		part = append(part, c)
	}
	if len(part) == 0 {
		return nil
	}
	return r.addPart(part, selects)
}

func gapError(gap *Change) error {
	return fmt.Errorf("%w: changes before %s are missing", ErrHistoryGap, gap.Until.UTC().Format(time.RFC3339Nano))
}

func inSamePart(a, b *Change) bool {
	beginsAlike := a.ID.Index-a.details.Offset == b.ID.Index-b.details.Offset
	return a.Request == b.Request && (beginsAlike || a.details.Size == 0)
}

// addPart adds the changes of one part.
func (r *undoHistory) addPart(changes []Change, selects bool) (err error) {
	first := &changes[0]
	part := undoPart{
		Request: first.Request, User: first.User, Command: first.Command,
		Cause: first.details.cause, UnixTime: first.Time.Unix(), IsFinal: slices.ContainsFunc(changes, isFinal),
	}
	if selects {
		if part.IsSelected, err = r.isSelected(changes); err != nil {
			return err
		}
	}
	if !part.IsSelected || part.IsFinal {
		return r.spoolPart(part, changes)
	}
	if part.Obstacle, err = r.findMissingChanges(changes); err != nil {
		return err
	}
	if r.options.keepsJobs {
		var jobs []Change
		jobs, changes = splitOffJobs(changes)
		kept := part
		kept.IsKept = true
		if err := r.spoolPart(kept, jobs); err != nil {
			return err
		}
	}
	part.Obstacle = cmp.Or(part.Obstacle, findWriteObstacle(changes))
	return r.spoolPart(part, changes)
}

// spoolPart adds a part with those of its changes that the plan needs, unless there are none.
func (r *undoHistory) spoolPart(part undoPart, changes []Change) error {
	part.Number = r.partCount
	for i := range changes {
		c := newUndoChange(&changes[i])
		if number, isKnown := r.keys.noteChange(&changes[i], &c, part.IsSelected); isKnown {
			c.KeyNumber = number
			if !part.IsSelected {
				c.Old, c.New = nonzeroNumberOrNil(c.Old), nil
			}
			part.Changes = append(part.Changes, c)
		}
	}
	if len(part.Changes) == 0 {
		return nil
	}
	r.partCount++
	return r.spool.add(part)
}

func newUndoChange(c *Change) undoChange {
	change := undoChange{
		Key: c.Key, Type: c.Type, ID: wireChangeID(c.ID), Undoes: c.details.Undoes, Delta: c.Delta, Old: c.Old, New: c.New,
	}
	if c.Type == EventAdd {
		change.Old, change.New = c.details.beforeAdd, c.details.afterAdd
	}
	return change
}

// nonzeroNumberOrNil returns a value if it is a number other than 0, and otherwise nil.
func nonzeroNumberOrNil(v *HistoryValue) *HistoryValue {
	if numberIn(v) == 0 {
		return nil
	}
	return v
}

// isFinal reports whether an undo must leave a change alone, because somebody may have acted on it outside the store
// (rule H16): it is marked as final, has a lease, or is a worker's step of a job. Deleting a range of jobs is no such
// step, and neither is an undo.
func isFinal(c Change) bool {
	isLeased := func(v *HistoryValue) bool { return v != nil && v.Leased }
	isJobStep := c.Command != wire.CommandDeleteRange && c.details.Undoes.IsZero() && isTakenJobKey(c.Key)
	hasLease := isLeased(c.Old) || isLeased(c.New) || isLeased(c.details.afterAdd)
	return c.details.IsFinal || isJobStep || hasLease
}

// isTakenJobKey reports whether a key is that of a job which a worker has taken.
func isTakenJobKey(key string) bool {
	job, isJob := wire.ParseJobKey(key)
	return isJob && !job.IsNew()
}

// isSelected reports whether the user's selection contains the part with these changes.
func (r *undoHistory) isSelected(changes []Change) (bool, error) {
	s, first := &r.selection, &changes[0]
	isInSpan := func(c Change) bool { return c.Key >= r.span.From && (r.span.End == "" || c.Key < r.span.End) }
	isNoDelete := func(c Change) bool { return c.Type != EventDelete }
	switch {
	case first.details.cause != wire.CauseRequest:
	case !first.details.Undoes.IsZero() && s.Request == "" && s.Command == "": // or a repetition would revert the undo
	case s.OnlyDeletes && slices.ContainsFunc(changes, isNoDelete):
	case !slices.ContainsFunc(changes, isInSpan):
	default:
		isSelected := s.has(first, r.senders)
		if len(r.keyed.sessionIDs) > 0 && s.has(first, nil) {
			r.keyed.note(first, isSelected)
		}
		return isSelected, s.checkDecidable(first, r.senders)
	}
	return false, nil
}

// findMissingChanges returns an obstacle if a selected part may have further changes that the user cannot see, or "".
func (r *undoHistory) findMissingChanges(changes []Change) (string, error) {
	switch size := int(changes[0].details.Size); {
	case size == 0 && r.scope < scopeAll:
		return "", narrowScopeError{scopeAll}
	case size == 0 && (len(r.reader.reportedExclusions) > 0 || !r.hiddenUntil.IsZero()):
		return "its request is from before the upgrade, and may have changed keys that have no history", nil
	case size > len(changes) && r.scope < scopeReadable:
		return "", narrowScopeError{scopeReadable}
	case size > len(changes):
		return "its request has also changed keys whose history you cannot see", nil
	}
	return "", nil
}

// findWriteObstacle returns why no transaction can take some changes back, or "".
func findWriteObstacle(changes []Change) string {
	bytes := 0
	for i := range changes {
		c := newUndoChange(&changes[i])
		bytes += c.undoWriteBytes()
		switch {
		case changes[i].details.lacksWriteRight:
			return fmt.Sprintf("you may not write %q", c.Key)
		case c.Old != nil && c.Old.NotKept:
			return fmt.Sprintf("the earlier value of %q is no longer kept", c.Key)
		case c.Old != nil && hasUnknownExpiry(c.Old):
			return fmt.Sprintf("the end of the earlier TTL of %q is unknown", c.Key)
		}
	}
	if len(changes) > undoPartChangesMax || bytes > undoPartBytesMax {
		return "its request is too large to be taken back in one transaction"
	}
	return ""
}

// undoWriteBytes returns about what it adds to a transaction to take a change back.
func (c *undoChange) undoWriteBytes() int {
	const keyCopies = 3 // in the condition, the write and the footprint
	if c.Old == nil {
		return keyCopies * len(c.Key)
	}
	return keyCopies*len(c.Key) + len(c.Old.Value)
}

// hasUnknownExpiry reports whether a value has a TTL whose end is "in 1970", see HistoryValue.Expires.
func hasUnknownExpiry(v *HistoryValue) bool { return !v.Expires.IsZero() && v.Expires.Year() < 2000 }

// excludedInSpan returns the prefixes without a history that the span may have changes of.
func (r *undoHistory) excludedInSpan() []string {
	return slices.DeleteFunc(slices.Clone(r.reader.reportedExclusions), func(prefix string) bool {
		end := wire.PrefixEnd(prefix)
		isBeforeSpan := end != "" && end <= r.span.From
		isAfterSpan := r.span.End != "" && r.span.End <= prefix
		return isBeforeSpan || isAfterSpan
	})
}

// isExcluded reports whether some voter keeps no history of a key, so that later changes may be missing.
func (r *undoHistory) isExcluded(key string) bool {
	return slices.ContainsFunc(r.reader.reportedExclusions, func(prefix string) bool {
		return strings.HasPrefix(key, prefix)
	})
}

// catchUp reads the keys whose other versions have failed transactions of the undo, and *then* the history up to now.
// So what it has read of a key is current, unless the history shows another change of that key.
func (r *undoHistory) catchUp(ctx context.Context, names []string) error {
	readings := make(map[uint32]undoKeyRead, len(names))
	for part := range slices.Chunk(names, undoTxnKeysMax) {
		if err := r.readKeys(ctx, part, readings); err != nil {
			return err
		}
	}
	r.keys.readsBeforeCatchUp = readings
	if err := r.read(ctx, false); err != nil {
		return err
	}
	if err := r.checkNotHidden(ctx, names); err != nil {
		return err
	}
	r.keys.adoptReadVersions()
	return nil
}

// checkNotHidden fails if some keys have hidden changes. A purge between two pages of the history may have hidden the
// change that has given such a key its version, although the plan has seen an earlier one.
func (r *undoHistory) checkNotHidden(ctx context.Context, names []string) error {
	if r.hiddenUntil.IsZero() {
		return nil
	}
	for _, name := range names {
		for c, err := range r.reader.client.History(ctx, SingleKey(name), r.selection.Since) {
			if err != nil {
				return err
			}
			if c.Type == EventGap {
				return gapError(&c)
			}
		}
	}
	return nil
}

// readKeys adds the versions of some keys to readings, and the numbers of those that are counters.
func (r *undoHistory) readKeys(ctx context.Context, names []string, readings map[uint32]undoKeyRead) error {
	txn := r.reader.client.Txn(ctx)
	for _, name := range names {
		if r.keys.byNumber[r.keys.numberOf(name)].endsWithAdd {
			txn.Then(OpGet(name))
		} else {
			txn.Then(OpLastVersion(name))
		}
	}
	read, err := txn.Commit()
	for i, result := range read.Results {
		readings[r.keys.numberOf(names[i])] = undoKeyRead{version: result.Version, number: parseNumber(result.Value)}
	}
	return err
}
