package watch

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Builds the response to one poll: the changes that its token lacks, or the current values for a new watch, and the
// next token. That token must cover exactly what the client then has. With more, the client would miss changes, and
// with less, it would get some twice. This is most difficult if a page ends within a command, or the token becomes too
// large.

const (
	// TokenBytesMax limits the size of the tokens that a replica creates. Clients may extend them while a response is
	// being processed. A gap in the executed instances takes about two bytes.
	TokenBytesMax = 32 << 10
	// scanKeysMax limits the number of keys read for a response with current values, because no commands can be executed
	// in the meantime.
	scanKeysMax = 4 << 10
)

// fitsInToken reports whether a set is small enough for a token.
func (r *Recent) fitsInToken(delivered *wire.InstanceSet) bool {
	return delivered.EncodedBytes() <= r.tokenBytesMax
}

// pollOutcome is the next state of a poll.
type pollOutcome uint8

const (
	outcomeRespond   pollOutcome = iota // the result is complete
	outcomeWait                         // wait for a change of its keys
	outcomeStall                        // wait until other commands are executed or saved
	outcomeReadFiles                    // the result is in the files
)

// responseBuilder computes the response to one poll.
type responseBuilder struct {
	recent *Recent
	state  StateReader
	poll   *poll
	result wire.WatchResult
	read   FileRead
	err    error // set if reading the state has failed; Serve returns it

	metHiddenChange   bool   // whether the token lacks a change that its user must not see
	rangeEnd          string // end of the range whose changes we return
	bytes             int
	scannedKeys       int                 // number of keys read
	completeInstances []epaxos.InstanceID // instances of which the response contains all changes
}

// build computes the result. The token in the result must cover exactly the changes that the client has received.
func (b *responseBuilder) build() pollOutcome {
	p, recent := b.poll, b.recent
	if p.CanBegin != nil && !p.CanBegin() {
		return outcomeStall
	}
	p.CanBegin = nil
	if p.Token == nil {
		p.Token = &wire.WatchToken{LineageID: p.LineageID, RangeHash: wire.RangeHash([]byte(p.From), []byte(p.End))}
		p.Token.Cursor = []byte(p.From)
		if !p.WithState {
			return b.startFromNow()
		}
	}
	if p.wrongLineage { // the instances in the token are those of another lineage (rule H7)
		return b.resync()
	}
	token := p.Token
	b.rangeEnd = p.End
	if token.Cursor != nil {
		// The current values must include all changes that the token covers. Otherwise, the client would never receive these
		// changes, because the token says that it already has them. So we wait until this replica has executed them.
		p.awaitsWrites = !b.stateIncludes(&token.Delivered)
		if p.awaitsWrites {
			return outcomeStall
		}
		b.rangeEnd = string(token.Cursor)
		if b.rangeEnd == p.From {
			return b.addCurrentValues(&token.Delivered)
		}
	}
	if p.position == 0 {
		position, ok := recent.searchStartFor(&token.Delivered)
		if !ok {
			return b.passPollToFiles()
		}
		p.position = position
	}
	if p.position < recent.segments[0].firstPosition {
		return b.passPollToFiles()
	}
	outcome := b.addChanges(recent.nextPosition)
	if b.metHiddenChange { // it was purged, or is older than the right of the user (rule H17)
		return b.resync()
	}
	return outcome
}

// passPollToFiles passes a poll whose next changes are not in memory to the files (rule H10).
func (b *responseBuilder) passPollToFiles() pollOutcome {
	if b.poll.FromFiles == nil {
		return b.resync()
	}
	b.read = b.poll.FromFiles(b.poll.Token)
	if b.read == nil {
		return outcomeStall
	}
	return outcomeReadFiles
}

// stateIncludes reports whether the current values of the watched keys include all changes of some instances.
func (b *responseBuilder) stateIncludes(s *wire.InstanceSet) bool {
	return b.recent.executed.Covers(s) || b.poll.HasExecutedWrites != nil && b.poll.HasExecutedWrites(s)
}

// startFromNow begins a watch with the next executed command.
func (b *responseBuilder) startFromNow() pollOutcome {
	executed := &b.recent.executed
	if !b.recent.fitsInToken(executed) {
		b.poll.Token = nil
		return outcomeStall
	}
	return b.finish(wire.WatchToken{Delivered: *executed})
}

// resync makes the client read the current values, as soon as this replica has executed all commands that the client
// has seen.
func (b *responseBuilder) resync() pollOutcome {
	b.result = Resync(*b.poll.Token, b.poll.From)
	return outcomeRespond
}

// Resync returns the result for a watch whose next changes are lost. from is the beginning of its range.
func Resync(token wire.WatchToken, from string) wire.WatchResult {
	token.Delivered = token.Delivered.Clone()
	if token.Partial != nil {
		token.Delivered.Add(token.Partial.Replica, token.Partial.Slot)
	}
	token.Partial, token.Cursor = nil, []byte(from)
	return wire.WatchResult{Resync: true, More: true, Token: wire.AppendWatchToken(nil, &token)}
}

// addChanges adds the changes of the entries before a position.
func (b *responseBuilder) addChanges(to uint64) pollOutcome {
	p, recent := b.poll, b.recent
	delivered := p.Token.Delivered.Clone()
	if part := p.Token.Partial; part != nil {
		// If the client has received only a part of an instance, we must return the rest of it first. This may overtake
		// commands that this replica executed earlier and that the token does not cover. That is safe: if they interfered
		// with the instance, the client would have received them before it.
		switch next, found := b.resumePartial(&delivered, part); {
		case !found:
			return next
		case next == outcomeRespond:
			return outcomeRespond
		}
		delivered.Add(part.Replica, part.Slot)
	}
	stopped, index := to, 0
	from := recent.skipDelivered(p.position, to, &delivered)
	recent.visitKeys(from, to, p.From, b.rangeEnd, func(at uint64, id epaxos.InstanceID, changes []execution.Change) bool {
		if delivered.Has(id) {
			return true
		}
		next, full := b.addInstance(at, id, changes, 0)
		if full {
			stopped, index = at, next
			return false
		}
		return b.err == nil
	})
	switch {
	case b.err != nil:
		return outcomeStall
	case stopped == recent.nextPosition && p.Token.Cursor != nil:
		return b.addCurrentValues(&delivered)
	case len(b.result.Events) == 0 && stopped == recent.nextPosition:
		if p.Token.Partial != nil { // the partial instance had no changes left, so the token now covers it
			p.Token.Delivered, p.Token.Partial = delivered, nil
		}
		return outcomeWait
	}
	return b.endBefore(&delivered, stopped, index)
}

// resumePartial adds the remaining changes of a partly delivered instance. v is outcomeRespond if they fill the
// response, and otherwise outcomeWait. If the instance is not in the recent changes, found is false and v is the
// outcome of the poll.
func (b *responseBuilder) resumePartial(
	delivered *wire.InstanceSet, part *wire.PartialInstance,
) (v pollOutcome, found bool) {
	id := epaxos.InstanceID{Epoch: delivered.Epoch, Replica: part.Replica, Slot: part.Slot}
	if !b.recent.executed.Has(id) {
		return outcomeStall, false
	}
	next, full := 0, false
	b.recent.visit(b.poll.position, b.recent.nextPosition,
		func(position uint64, at epaxos.InstanceID, changes []execution.Change) bool {
			found = at == id
			if found {
				next, full = b.addInstance(position, id, changes, int(part.NextChange))
			}
			return !found
		})
	switch {
	case b.err != nil:
		return outcomeStall, false
	case !found:
		return b.resync(), false
	case full:
		rest := *part
		rest.NextChange = uint32(next)
		b.result.More = true
		return b.finish(wire.WatchToken{Delivered: *delivered, Partial: &rest, Cursor: b.poll.Token.Cursor}), true
	}
	return outcomeWait, true
}

// endBefore ends the response before a change. Its index and the position of its entry identify the change.
func (b *responseBuilder) endBefore(delivered *wire.InstanceSet, position uint64, index int) pollOutcome {
	b.result.More = position < b.recent.nextPosition
	token := wire.WatchToken{Delivered: delivered.Clone(), Cursor: b.poll.Token.Cursor}
	executed := b.recent.executedBefore(position)
	token.Delivered.Merge(&executed)
	if index > 0 {
		b.recent.visit(position, position+1, func(_ uint64, id epaxos.InstanceID, _ []execution.Change) bool {
			token.Partial = &wire.PartialInstance{Replica: id.Replica, Slot: id.Slot, NextChange: uint32(index)}
			return false
		})
	}
	if b.recent.fitsInToken(&token.Delivered) {
		return b.finish(token)
	}
	return b.shrinkToken(delivered, token, position)
}

// shrinkToken finishes a response whose token is too large. A token grows with each gap in its set of instances.
// shrinkToken first leaves out the instances after a gap that add no events to the response. If that is not enough, it
// returns fewer changes. If that does not help either, the poll stalls until this replica has executed the instances in
// the gaps.
func (b *responseBuilder) shrinkToken(delivered *wire.InstanceSet, token wire.WatchToken, position uint64) pollOutcome {
	executed := b.recent.executedBefore(position)
	prefixes := executed.Prefixes()
	if delivered.Epoch == executed.Epoch { // with different epochs, leaving out instances does not help
		token.Delivered = delivered.Clone()
		token.Delivered.Merge(&prefixes)
		for _, id := range b.completeInstances {
			token.Delivered.Add(id.Replica, id.Slot)
		}
		if b.recent.fitsInToken(&token.Delivered) {
			return b.finish(token)
		}
	}
	// Each attempt takes time in proportion to the client's token, and there may be thousands of segments. So the steps
	// grow with the distance from both ends.
	newest, oldest := b.recent.segmentOf(position), b.recent.segmentOf(b.poll.position)
	for i := newest; i > oldest; i -= 1 + min(newest-i, i-oldest)/8 {
		s := &b.recent.segments[i]
		if s.firstPosition >= position {
			continue
		}
		shorter := delivered.Clone()
		shorter.Merge(&s.executedBefore)
		if !b.recent.fitsInToken(&shorter) {
			continue
		}
		retry := responseBuilder{recent: b.recent, state: b.state, poll: b.poll, rangeEnd: b.rangeEnd}
		v := retry.addChanges(s.firstPosition)
		b.result = retry.result
		b.bytes = retry.bytes
		b.err = retry.err
		if len(b.result.Events) == 0 {
			return outcomeStall // all changes that the client needs come after the gap
		}
		return v
	}
	return outcomeStall
}

// addInstance adds the changes of the instance at a position, starting at an index. If the response must end, the index
// of the next change is returned.
func (b *responseBuilder) addInstance(
	position uint64, id epaxos.InstanceID, changes []execution.Change, from int,
) (next int, full bool) {
	visibility, err := b.state.Visibility(b.poll.User)
	if err != nil {
		b.err = err
		return from, true
	}
	before := &b.recent.segments[b.recent.segmentOf(position)].executedBefore
	added := false
	for i := from; i < len(changes); i++ {
		c := &changes[i]
		if !inRange(c.Key, b.poll.From, b.rangeEnd) {
			continue
		}
		if visibility.Hides(c.Key, before) {
			b.metHiddenChange = true
			return i, true
		}
		e, ok, err := b.state.Event(c)
		if err != nil {
			b.err = err
			return i, true
		}
		if !ok {
			continue
		}
		if !b.addEvent(NewEvent(id, uint32(i), []byte(c.Key), &e)) {
			return i, true
		}
		added = true
	}
	if added {
		b.completeInstances = append(b.completeInstances, id)
	}
	return 0, false
}

var eventKinds = [...]wire.WatchEventKind{
	execution.EventPut: wire.WatchPut, execution.EventDelete: wire.WatchDelete, execution.EventAdd: wire.WatchAdd,
}

// NewEvent returns the event of a change for a client.
func NewEvent(id epaxos.InstanceID, index uint32, key []byte, e *execution.Event) wire.WatchEvent {
	return wire.WatchEvent{
		Kind: eventKinds[e.Kind], Instance: id, Index: index, Key: key, Value: e.Value, Version: e.Version, Delta: e.Delta,
	}
}

// addEvent appends an event. It returns false if the response is full.
func (b *responseBuilder) addEvent(e wire.WatchEvent) bool {
	size := len(e.Key) + len(e.Value) + wire.PairOverheadBytes
	if n := len(b.result.Events); n > 0 && (b.bytes+size > b.poll.BytesMax || n >= wire.WatchEventsMax) {
		return false
	}
	b.bytes += size
	b.result.Events = append(b.result.Events, e)
	return true
}

// addCurrentValues adds the current values of the next keys. The client has already received all changes of the keys
// before them.
func (b *responseBuilder) addCurrentValues(delivered *wire.InstanceSet) pollOutcome {
	p, covered := b.poll, b.recent.executed.Clone()
	covered.Merge(delivered) // it may have further instances, which do not change the watched keys
	if !b.recent.fitsInToken(&covered) {
		if len(b.result.Events) == 0 {
			return outcomeStall
		}
		return b.endBefore(delivered, b.recent.nextPosition, 0)
	}
	var cursor []byte
	rest, err := b.state.Scan(string(p.Token.Cursor), p.End, func(key string, saved []byte) bool {
		b.scannedKeys++
		if b.scannedKeys > scanKeysMax || !b.addCurrentValue(key, saved) {
			cursor = []byte(key)
			return false
		}
		return true
	})
	if b.err == nil {
		b.err = err
	}
	if rest != "" {
		cursor = []byte(rest)
	}
	b.result.StateComplete, b.result.More = cursor == nil, cursor != nil
	return b.finish(wire.WatchToken{Delivered: covered, Cursor: cursor})
}

// addCurrentValue adds the current value of a key. It returns false if the response is full.
func (b *responseBuilder) addCurrentValue(key string, saved []byte) bool {
	e, ok, err := b.state.Event(&execution.Change{Key: key, Kind: execution.ChangePut, Value: saved})
	if err != nil {
		b.err = err
		return false
	}
	return !ok || e.Kind != execution.EventPut || b.addEvent(wire.WatchEvent{
		Kind: wire.WatchState, Key: []byte(key), Value: append([]byte{}, e.Value...), Version: e.Version,
	})
}

// finish completes the response with a token.
func (b *responseBuilder) finish(token wire.WatchToken) pollOutcome {
	token.LineageID, token.RangeHash = b.poll.Token.LineageID, b.poll.Token.RangeHash
	b.result.Token = wire.AppendWatchToken(nil, &token)
	return outcomeRespond
}
