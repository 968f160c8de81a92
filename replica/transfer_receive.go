package replica

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// receiverConfig connects a receiver to its replica. The receiver does not change the epoch.
type receiverConfig struct {
	self        epaxos.ReplicaID
	incarnation uint64
	chunkBytes  int
	store       storage.Store
	epoch       *epoch
	peers       *peers
	admitted    func() bool // reports whether probation is over
	send        func(epaxos.ReplicaID, epaxos.Message)
}

// receiver fetches and verifies the state of a peer. A full state is staged in the store until it is complete. After
// that, a learner regularly requests the changes since, which are kept in memory until the round is complete.
type receiver struct {
	receiverConfig

	source   epaxos.ReplicaID // 0 if there is no transfer
	since    uint64           // we have the state up to this group of the source; 0 requests the full state
	note     wire.Note        // origin and progress
	begun    bool             // the source has chosen a state
	waiting  bool             // for a response
	asked    time.Duration
	answered time.Duration      // when the source last responded
	patience time.Duration      // how long we wait for a response
	chunk    *epaxos.StateChunk // received, and not saved yet
	writes   []storage.Write    // of a learner's round
	pending  int                // size of writes
	staged   bool               // the store contains a part of the state
	discard  bool               // delete the staged state
	checked  checked            // how much of the complete state we have verified

	next  time.Duration    // earliest start of the next transfer
	avoid epaxos.ReplicaID // the source that failed last
	full  bool             // a learner needs the full state

	position    *wire.Origin  // of a learner: the origin of its state
	asOf        time.Duration // when it requested that state
	provisional bool          // the newest group was installed on probation

	executed epaxos.Slot   // sum over all columns, in an epoch that has ended elsewhere
	moved    time.Duration // when executed last increased

	started, ended time.Duration
	bytes, keys    uint64
	rounds         uint64
	failed         string
}

const (
	requestTimeout      = time.Second // minimum; we wait twice as long as for the last response
	requestTimeoutMax   = 16 * time.Second
	sourcePatience      = 3 * time.Second  // before we replace a source that does not respond
	sourcePatienceBegun = 15 * time.Second // the same, if we already have a part of its state
	transferRetry       = time.Second
	roundInterval       = 250 * time.Millisecond
	roundIntervalMax    = 10 * time.Second
	roundRest           = 10       // a learner pauses for this many times the duration of its last round
	roundBytesMax       = 64 << 20 // larger rounds are replaced by a full transfer
	decisionsHeard      = time.Second
	decisionsPatience   = 3 * time.Second
)

// restoreTransfer continues a transfer that a restart interrupted.
func (r *receiver) restoreTransfer() error {
	body, err := r.store.Staged()
	if err != nil || body == nil {
		return err
	}
	note, err := wire.DecodeNote(body)
	if err != nil { // the checksum is correct, so it was written like this
		return fmt.Errorf("note of the staged state: %w: %w", storage.ErrFormat, err)
	}
	r.staged, r.begun, r.source, r.note = true, true, note.Origin.Replica, note
	return nil
}

// tickReceiver starts a transfer if necessary, and repeats requests that were lost.
func (r *receiver) tickReceiver(now time.Duration) {
	if r.source != 0 && r.started == 0 { // started before a restart
		r.started, r.answered = now, now
	}
	r.watchProgress(now)
	switch {
	case r.source == 0:
		if now >= r.next && r.wantsState(now) {
			r.beginTransfer(now)
		}
	case r.useless(r.note.Epoch):
		r.startOver(now, "")
	case !r.note.Whole && r.chunk == nil && (!r.waiting || now-r.asked >= r.patience):
		r.retryChunk(now)
	case r.note.Whole && now-r.asked >= recipientPatience/4:
		r.requestChunk(now) // keeps the state pinned at the source; we do not need the response
		r.waiting = false
	}
}

// watchProgress records when this replica last executed a command of an epoch that has already ended elsewhere.
func (r *receiver) watchProgress(now time.Duration) {
	switch {
	case r.peers.ahead() <= r.epoch.members.Epoch || r.epoch.role != Voter && r.epoch.role != Learner:
		r.executed, r.moved = 0, now
		return
	case r.epoch.role == Learner:
		return // install updates moved
	}
	sum := epaxos.Slot(1)
	for _, slot := range r.epoch.graph.Executed() {
		sum += slot
	}
	if sum != r.executed {
		r.executed, r.moved = sum, now
	}
}

// wantsState reports whether the state of another replica is required to make progress.
func (r *receiver) wantsState(now time.Duration) bool {
	behind := r.peers.ahead() > r.epoch.members.Epoch && (r.admitted() || !r.provisional)
	switch r.epoch.role {
	case Joining:
		return true
	case Learner:
		return r.admitted() || behind
	case Voter:
		patience := decisionsHeard
		for _, p := range r.peers.all {
			if p.decided && p.epoch == r.epoch.members.Epoch+1 && !p.suspected {
				patience = decisionsPatience
			}
		}
		return behind && now-r.moved >= patience
	default:
		return false
	}
}

// useless reports whether a state of an epoch is no longer needed by this replica.
func (r *receiver) useless(e epaxos.Epoch) bool {
	switch r.epoch.role {
	case Joining:
		return false
	case Learner:
		return e > 0 && e < r.epoch.members.Epoch
	case Voter:
		if e == 0 { // the source has not chosen a state, and may have crashed
			return r.peers.ahead() <= r.epoch.members.Epoch
		}
		return e <= r.epoch.members.Epoch
	default:
		return true
	}
}

// beginTransfer chooses a source and sends the first request.
func (r *receiver) beginTransfer(now time.Duration) {
	p := r.pickSource(now)
	if p == nil {
		return
	}
	*r = receiver{
		receiverConfig: r.receiverConfig,
		source:         p.Replica, note: wire.Note{Origin: wire.Origin{Replica: p.Replica, Incarnation: p.Incarnation}},
		discard: r.discard, full: r.full, patience: max(r.patience, requestTimeout),
		position: r.position, asOf: r.asOf, provisional: r.provisional,
		executed: r.executed, moved: r.moved, started: now, answered: now, rounds: r.rounds, failed: r.failed,
	}
	if r.follows(p) {
		r.since = r.position.Group
	}
	r.requestChunk(now)
}

// follows reports whether this replica is a learner that just needs the changes of this peer.
func (r *receiver) follows(p *peer) bool {
	o := r.position
	return r.epoch.role == Learner && !r.full && o != nil && o.Replica == p.Replica && o.Incarnation == p.Incarnation
}

// pickSource chooses the peer from which the state should be requested. A learner prefers the source of its current
// state. Otherwise, we use the first peer that is not suspected, starting after our own ID or after the source that
// failed last. This ensures that different replicas use different sources.
func (r *receiver) pickSource(now time.Duration) *peer {
	var best *peer
	worth, first, behind := 0, 0, r.self
	if r.avoid > 0 {
		behind = r.avoid
	}
	for first < len(r.peers.all) && r.peers.all[first].Replica <= behind {
		first++
	}
	for i := range r.peers.all {
		p := r.peers.all[(first+i)%len(r.peers.all)]
		if !r.mayHelp(p) {
			continue
		}
		w := 1
		if !p.suspected {
			w += 4
		}
		late := r.epoch.role == Learner && r.peers.ahead() > r.epoch.members.Epoch && now-r.moved >= decisionsPatience
		if !late && r.follows(p) || late && p.epoch > r.epoch.members.Epoch { // the followed source may never see the end
			w += 2
		}
		if p.Replica == r.avoid {
			w = 1
		}
		if w > worth {
			best, worth = p, w
		}
	}
	return best
}

// mayHelp reports whether a peer might have a state that we need. A learner must never copy from another learner,
// since the two might then copy from each other.
func (r *receiver) mayHelp(p *peer) bool {
	switch {
	case p.Replica == r.self:
		return false
	case r.epoch.role == Joining:
		return p.epoch > 0
	case r.epoch.role == Learner:
		return p.epoch > r.epoch.members.Epoch || p.votes && p.epoch == r.epoch.members.Epoch && r.admitted()
	default:
		return p.epoch > r.epoch.members.Epoch
	}
}

// requestChunk requests the next chunk.
func (r *receiver) requestChunk(now time.Duration) {
	r.waiting, r.asked = true, now
	request := epaxos.StateRequest{Epoch: r.epoch.stateEpoch(), Since: r.since}
	if r.begun {
		request.At, request.After, request.Sum = r.note.Origin.Group, r.note.After, r.note.Sum
	}
	r.send(r.source, request)
}

// retryChunk repeats a request. If the source has been silent for too long, it is replaced with another one.
func (r *receiver) retryChunk(now time.Duration) {
	p := r.peers.find(r.source)
	if p == nil || p.Incarnation != r.note.Origin.Incarnation {
		r.startOver(now, fmt.Sprintf("replica %d is no longer a peer", r.source))
		return
	}
	most := sourcePatience
	if (r.begun || r.since > 0) && !p.suspected { // a new source means a new transfer
		most = sourcePatienceBegun
	}
	if now-r.answered >= most {
		p.epoch = min(p.epoch, r.epoch.members.Epoch) // ignore the epoch that it has claimed until it repeats the claim
		avoid := r.avoid
		r.avoid = r.source
		other := r.pickSource(now)
		r.avoid = avoid
		if other != nil && other.Replica != r.source {
			r.full = true
			r.startOver(now, fmt.Sprintf("replica %d does not respond", r.source))
			return
		}
		r.answered = now
	}
	r.patience = min(2*r.patience, requestTimeoutMax)
	r.requestChunk(now)
}

// startOver cancels the current transfer. The next one will prefer a different source.
func (r *receiver) startOver(now time.Duration, reason string) {
	if reason != "" {
		r.failed = reason
	}
	r.avoid, r.next, r.ended = r.source, now+transferRetry, now
	r.discard = r.discard || r.staged
	r.source, r.since, r.note, r.begun, r.waiting = 0, 0, wire.Note{}, false, false
	r.chunk, r.writes, r.pending, r.staged, r.checked = nil, nil, 0, false, checked{}
}

// onStateChunk checks a received chunk. If it does not match the request, it is a duplicate or belongs to an earlier
// transfer. If its checksum is wrong, it was corrupted. In both cases, it is ignored and will be requested again
// later.
func (r *receiver) onStateChunk(now time.Duration, p *peer, m epaxos.StateChunk) {
	if r.source != p.Replica || !r.waiting || m.Since != r.since || !bytes.Equal(m.After, r.note.After) ||
		r.begun && m.At != r.note.Origin.Group {
		return
	}
	if m.Gone {
		r.sourceGone(now, p)
		return
	}
	if m.At == 0 || m.Epoch == 0 || r.begun && (m.Epoch != r.note.Epoch || m.Boundary != r.note.Boundary) {
		return
	}
	sum := r.note.Sum
	if !r.begun {
		sum = chainStart(m.Since, m.At, m.Epoch, m.Boundary)
	}
	after := r.note.After
	for _, w := range m.Writes {
		if after != nil && bytes.Compare(w.Key, after) <= 0 || w.Delete && r.since == 0 {
			return
		}
		after, sum = w.Key, chain(sum, w)
	}
	if m.Last {
		sum = chainEnd(sum)
	}
	if sum != m.Sum || len(m.Writes) == 0 && !m.Last {
		return
	}
	r.peers.reached(p, m.Epoch)
	r.patience = min(max(requestTimeout, 2*(now-r.asked)), requestTimeoutMax)
	r.waiting, r.answered, r.chunk = false, now, &m
}

// sourceGone is called if the source doesn't have the requested state. A learner then requests the full state from
// the same source, because its own state is no longer kept there.
func (r *receiver) sourceGone(now time.Duration, p *peer) {
	learns := r.since > 0 || r.epoch.role == Learner && r.begun
	r.full = r.full || r.since > 0
	r.startOver(now, fmt.Sprintf("replica %d no longer has the state", p.Replica))
	if learns {
		r.avoid, r.next = 0, now
	}
}

// receive saves the received chunk and requests the next one. It is a part of Save.
func (r *receiver) receive(now time.Duration) error {
	if r.discard {
		if err := r.store.DropStaged(); err != nil {
			return fmt.Errorf("drop a staged state: %w", err)
		}
		r.discard = false
	}
	if r.chunk == nil {
		return nil
	}
	c := r.chunk
	note := r.note
	note.Origin.Group, note.Epoch, note.Boundary, note.Sum, note.Whole = c.At, c.Epoch, c.Boundary, c.Sum, c.Last
	size := 0
	writes := make([]storage.Write, len(c.Writes))
	for i, w := range c.Writes {
		writes[i] = storage.Write(w)
		size += len(w.Key) + len(w.Value)
		note.After = w.Key
	}
	switch {
	case r.since == 0:
		err := r.store.Stage(writes, wire.AppendNote(nil, &note))
		if errors.Is(err, storage.ErrBatchTooLarge) {
			r.startOver(now, fmt.Sprintf("replica %d: %v", r.source, err))
			return nil
		}
		if err != nil {
			return fmt.Errorf("stage a part of the state: %w", err)
		}
		r.staged = true
	case r.pending+size > roundBytesMax:
		r.full = true
		r.startOver(now, "there are too many changes for one round")
		r.avoid, r.next = 0, now
		return nil
	default:
		r.writes, r.pending = append(r.writes, writes...), r.pending+size
	}
	r.note, r.begun, r.chunk = note, true, nil
	r.bytes, r.keys = r.bytes+uint64(size), r.keys+uint64(len(writes))
	if !note.Whole {
		r.requestChunk(now)
	}
	return nil
}
