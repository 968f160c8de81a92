package watch

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// tokenMax limits the size of the tokens that a replica creates. Clients might extend them while a response is being
	// processed.
	tokenMax = 4 << 10
	// scanMax limits the number of keys to be read for a response with current values, because no commands can be
	// executed in the meantime.
	scanMax = 4 << 10
)

// fits reports whether a set is small enough for a token.
func (j *Journal) fits(told *wire.InstanceSet) bool {
	return len(wire.AppendWatchToken(nil, &wire.WatchToken{Delivered: *told})) <= j.tokenMax
}

// verdict is the next state of a poll.
type verdict uint8

const (
	answers verdict = iota // the result is complete
	waits                  // wait for a change of its keys
	stalls                 // wait until other commands are executed
)

// telling computes the response to one poll.
type telling struct {
	journal *Journal
	site    StateReader
	poll    *poll
	result  wire.WatchResult
	err     error

	end     string // end of the range whose changes we return
	bytes   int
	scanned int                 // number of keys read
	steps   int                 // number of steps and changes of the journal that were visited
	whole   []epaxos.InstanceID // instances of which the response contains all changes
}

// run computes the result. The token in the result must cover exactly the changes that the client has received.
func (t *telling) run() verdict {
	p, j := t.poll, t.journal
	if p.Ready != nil && !p.Ready() {
		return stalls
	}
	p.Ready = nil
	if p.Token == nil {
		p.Token = &wire.WatchToken{History: p.History, RangeHash: wire.RangeHash([]byte(p.From), []byte(p.End))}
		p.Token.Cursor = []byte(p.From)
		if !p.WithState {
			return t.now()
		}
	}
	if p.lost { // the token refers to other instances (rule H7)
		return t.resync()
	}
	token := p.Token
	t.end = p.End
	if token.Cursor != nil {
		// The current values have to include all changes that the token covers. Otherwise, the client would never receive
		// them.
		if !j.executed.Covers(&token.Delivered) {
			return stalls
		}
		if t.end = string(token.Cursor); t.end == p.From {
			return t.state(&token.Delivered)
		}
	}
	if p.seen == 0 {
		position, ok := j.locate(&token.Delivered)
		if !ok {
			return t.resync()
		}
		p.seen = position
	}
	if !j.holds(p.seen) {
		return t.resync()
	}
	return t.changes(j.next)
}

// now begins a watch with the next executed command.
func (t *telling) now() verdict {
	executed := &t.journal.executed
	if !t.journal.fits(executed) {
		t.poll.Token = nil
		return stalls
	}
	return t.answer(wire.WatchToken{Delivered: *executed})
}

// resync makes the client read the current values, as soon as this replica has executed all commands that the client
// has seen.
func (t *telling) resync() verdict {
	token := *t.poll.Token
	token.Delivered = token.Delivered.Clone()
	if t.poll.lean { // the token covers exactly this set, and the client must not see older values
		if !t.journal.fits(&t.journal.executed) {
			return stalls
		}
		token.Delivered = t.journal.executed
	}
	if token.Partial != nil {
		token.Delivered.Add(token.Partial.Replica, token.Partial.Slot)
	}
	token.Partial, token.Cursor = nil, []byte(t.poll.From)
	t.result = wire.WatchResult{Resync: true, More: true}
	return t.answer(token)
}

// changes adds the changes of the steps before a position.
func (t *telling) changes(to uint64) verdict {
	p, j := t.poll, t.journal
	told := p.Token.Delivered.Clone()
	if part := p.Token.Partial; part != nil {
		// If the client has received only a part of an instance, we have to return the rest of it first. If a command was
		// executed before it here and is missing in the token, it does not interfere with this instance.
		switch next, found := t.part(&told, part); {
		case !found:
			return next
		case next == answers:
			return answers
		}
		told.Add(part.Replica, part.Slot)
	}
	stopped, index := to, 0
	j.visit(p.seen, to, func(position uint64, id epaxos.InstanceID, changes []execution.Change) bool {
		t.steps += 1 + len(changes)
		if told.Has(id) {
			return true
		}
		next, full := t.tell(id, changes, 0)
		if full {
			stopped, index = position, next
			return false
		}
		return t.err == nil
	})
	switch {
	case t.err != nil:
		return stalls
	case stopped == j.next && p.Token.Cursor != nil:
		return t.state(&told)
	case len(t.result.Events) == 0 && stopped == j.next:
		if p.Token.Partial != nil { // another replica has returned all of it
			p.Token.Delivered, p.Token.Partial = told, nil
		}
		return waits
	}
	return t.stop(&told, stopped, index)
}

// part returns the rest of an instance. If the instance isn't in the journal, found is false and v is the result.
func (t *telling) part(told *wire.InstanceSet, part *wire.PartialInstance) (v verdict, found bool) {
	id := epaxos.InstanceID{Epoch: told.Epoch, Replica: part.Replica, Slot: part.Slot}
	if !t.journal.executed.Has(id) {
		return stalls, false
	}
	next, full := 0, false
	t.journal.visit(t.poll.seen, t.journal.next,
		func(_ uint64, at epaxos.InstanceID, changes []execution.Change) bool {
			t.steps++
			if found = at == id; found {
				next, full = t.tell(id, changes, int(part.Index))
			}
			return !found
		})
	switch {
	case t.err != nil:
		return stalls, false
	case !found:
		return t.resync(), false
	case full:
		rest := *part
		rest.Index = uint32(next)
		t.result.More = true
		return t.answer(wire.WatchToken{Delivered: *told, Partial: &rest, Cursor: t.poll.Token.Cursor}), true
	}
	return waits, true
}

// stop ends the response before a change. Its index and the position of its step identify the change.
func (t *telling) stop(told *wire.InstanceSet, position uint64, index int) verdict {
	t.result.More = position < t.journal.next
	token := wire.WatchToken{Delivered: told.Clone(), Cursor: t.poll.Token.Cursor}
	executed := t.journal.executedBefore(position)
	token.Delivered.Merge(&executed)
	if index > 0 {
		t.journal.visit(position, position+1, func(_ uint64, id epaxos.InstanceID, _ []execution.Change) bool {

			token.Partial = &wire.PartialInstance{Replica: id.Replica, Slot: id.Slot, Index: uint32(index)}
			return false
		})
	}
	if t.journal.fits(&token.Delivered) {
		return t.answer(token)
	}
	return t.shorten(told, token, position)
}

// shorten creates a smaller token, by leaving out instances after a gap that the client does not need, or by
// returning fewer changes. If this is impossible, the client has to wait until the gaps have been filled.
func (t *telling) shorten(told *wire.InstanceSet, token wire.WatchToken, position uint64) verdict {
	executed := t.journal.executedBefore(position)
	prefixes := executed.Prefixes()
	if told.Epoch == executed.Epoch { // otherwise nothing above the prefixes matters
		token.Delivered = told.Clone()
		token.Delivered.Merge(&prefixes)
		for _, id := range t.whole {
			token.Delivered.Add(id.Replica, id.Slot)
		}
		if t.journal.fits(&token.Delivered) {
			return t.answer(token)
		}
	}
	for i := len(t.journal.segments) - 1; i > 0 && t.journal.segments[i].first > t.poll.seen; i-- {
		s := &t.journal.segments[i]
		if s.first >= position {
			continue
		}
		shorter := told.Clone()
		shorter.Merge(&s.before)
		if !t.journal.fits(&shorter) {
			continue
		}
		again := telling{journal: t.journal, site: t.site, poll: t.poll, end: t.end}
		v := again.changes(s.first)
		if t.result, t.err = again.result, again.err; len(t.result.Events) == 0 {
			return stalls // the changes are after the gap
		}
		return v
	}
	return stalls
}

// tell adds the changes of an instance, starting at an index. If the response is full, the index of the next change
// is returned.
func (t *telling) tell(id epaxos.InstanceID, changes []execution.Change, from int) (next int, full bool) {
	some := false
	for i := from; i < len(changes); i++ {
		c := &changes[i]
		if !within(c.Key, t.poll.From, t.end) {
			continue
		}
		e, ok, err := t.site.Event(c)
		if err != nil {
			t.err = err
			return i, true
		}
		if !ok {
			continue
		}
		event := wire.WatchEvent{
			Kind: kinds[e.Kind], Instance: id, Index: uint32(i),
			Key: []byte(c.Key), Value: e.Value, Version: e.Version, Delta: e.Delta,
		}
		if !t.add(event) {
			return i, true
		}
		some = true
	}
	if some {
		t.whole = append(t.whole, id)
	}
	return len(changes), false
}

var kinds = [...]wire.WatchKind{
	execution.EventPut: wire.WatchPut, execution.EventDelete: wire.WatchDelete, execution.EventAdd: wire.WatchAdd,
}

// add appends an event. It returns false if the response is full.
func (t *telling) add(e wire.WatchEvent) bool {
	size := len(e.Key) + len(e.Value) + wire.PairOverhead
	if n := len(t.result.Events); n > 0 && (t.bytes+size > t.poll.BytesMax || n >= wire.WatchEventsMax) {
		return false
	}
	t.bytes += size
	t.result.Events = append(t.result.Events, e)
	return true
}

// state adds the current values of the next keys. The client has already received all changes of the keys before
// them.
func (t *telling) state(told *wire.InstanceSet) verdict {
	p, executed := t.poll, &t.journal.executed
	if !t.journal.fits(executed) {
		if len(t.result.Events) == 0 {
			return stalls
		}
		return t.stop(told, t.journal.next, 0)
	}
	var cursor []byte
	err := t.site.Scan(string(p.Token.Cursor), p.End, func(key string, saved []byte) bool {
		if t.scanned++; t.scanned > scanMax || !t.hold(key, saved) {
			cursor = []byte(key)
			return false
		}
		return true
	})
	if t.err == nil {
		t.err = err
	}
	t.result.Current, t.result.More = cursor == nil, cursor != nil
	return t.answer(wire.WatchToken{Delivered: *executed, Cursor: cursor})
}

// hold adds the current value of a key. It returns false if the response is full.
func (t *telling) hold(key string, saved []byte) bool {
	e, ok, err := t.site.Event(&execution.Change{Key: key, Kind: execution.ChangePut, Value: saved})
	if err != nil {
		t.err = err
		return false
	}
	return !ok || e.Kind != execution.EventPut || t.add(wire.WatchEvent{
		Kind: wire.WatchState, Key: []byte(key), Value: append([]byte{}, e.Value...), Version: e.Version,
	})
}

// answer completes the response with a token.
func (t *telling) answer(token wire.WatchToken) verdict {
	token.History, token.RangeHash = t.poll.Token.History, t.poll.Token.RangeHash
	t.result.Token = wire.AppendWatchToken(nil, &token)
	return answers
}
