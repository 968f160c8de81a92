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
	self          epaxos.ReplicaID
	incarnation   uint64
	chunkBytes    int
	store         storage.Store
	epoch         *epoch
	peers         *peerSet
	probationOver func() bool // reports whether probation is over
	send          func(epaxos.ReplicaID, epaxos.Message)
}

// stateReceiver fetches and verifies the state of a peer. A full state is staged in the store until it is complete.
// After that, a learner regularly requests the changes since, which are kept in memory until the round is complete.
type stateReceiver struct {
	receiverConfig

	source         epaxos.ReplicaID     // 0 if there is no transfer
	baseGroup      uint64               // we have the state up to this group of the source; 0 requests the full state
	staging        wire.StagingProgress // origin and progress
	stateChosen    bool                 // the source has chosen a state
	awaitingChunk  bool                 // a request has no response yet
	requestedAt    time.Duration
	answeredAt     time.Duration      // when the source last responded
	timeout        time.Duration      // how long we wait for a response
	chunk          *epaxos.StateChunk // received, and not saved yet
	writes         []storage.Write    // changes of a learner's round
	writeBytes     int                // size of writes
	hasStaged      bool               // the store contains a part of the state
	mustDropStaged bool               // delete the staged state
	verified       verifyProgress     // how much of the complete state we have verified

	nextTransferAt time.Duration    // earliest start of the next transfer
	failedSource   epaxos.ReplicaID // the source that failed last
	needsFullState bool             // a learner needs the full state

	origin               *wire.Origin  // the origin of a learner's state
	freshAsOf            time.Duration // when the learner requested its current state
	installedOnProbation bool          // the newest group was installed on probation

	executedSlots epaxos.Slot   // sum over all columns, in an epoch that has ended elsewhere
	progressAt    time.Duration // when executedSlots last increased

	startedAt, endedAt      time.Duration
	receivedBytes, keyCount uint64
	completedRounds         uint64
	lastError               string
}

const (
	requestTimeout          = time.Second // minimum; we wait twice as long as for the last response
	requestTimeoutMax       = 16 * time.Second
	sourceTimeout           = 3 * time.Second  // time before we replace a source that does not respond
	activeSourceTimeout     = 15 * time.Second // replaces sourceTimeout once a part of the state has arrived
	transferRetryDelay      = time.Second
	learnerRoundInterval    = 250 * time.Millisecond
	learnerRoundIntervalMax = 10 * time.Second
	roundPauseFactor        = 10              // a learner pauses for this many times the duration of its last round
	roundBytesMax           = 64 << 20        // larger rounds are replaced by a full transfer
	catchUpTimeout          = time.Second     // time without progress, before a lagging voter requests a state
	catchUpTimeoutMax       = 3 * time.Second // replaces catchUpTimeout if a peer still has the missing decisions
)

// restoreTransfer continues a transfer that a restart interrupted.
func (r *stateReceiver) restoreTransfer() error {
	body, err := r.store.Staged()
	if err != nil || body == nil {
		return err
	}
	note, err := wire.DecodeStagingProgress(body)
	if err != nil { // the checksum was correct, so this is a wrong format and not damage
		return fmt.Errorf("note of the staged state: %w: %w", storage.ErrFormat, err)
	}
	r.hasStaged, r.stateChosen, r.source, r.staging = true, true, note.Origin.Replica, note
	return nil
}

// tick starts a transfer if necessary, and repeats requests that were lost.
func (r *stateReceiver) tick(now time.Duration) {
	if r.source != 0 && r.startedAt == 0 { // started before a restart
		r.startedAt, r.answeredAt = now, now
	}
	r.trackProgress(now)
	switch {
	case r.source == 0:
		if now >= r.nextTransferAt && r.needsState(now) {
			r.beginTransfer(now)
		}
	case r.isObsolete(r.staging.Epoch):
		r.abortTransfer(now, "")
	case !r.staging.Complete && r.chunk == nil && (!r.awaitingChunk || now-r.requestedAt >= r.timeout):
		r.retryChunk(now)
	case r.staging.Complete && now-r.requestedAt >= recipientTimeout/4:
		r.requestChunk(now) // keeps the state pinned at the source; we do not need the response
		r.awaitingChunk = false
	}
}

// trackProgress records when this replica last executed a command of an epoch that has already ended elsewhere.
func (r *stateReceiver) trackProgress(now time.Duration) {
	switch {
	case r.peers.newestEpoch() <= r.epoch.members.Epoch || r.epoch.role != Voter && r.epoch.role != Learner:
		r.executedSlots, r.progressAt = 0, now
		return
	case r.epoch.role == Learner:
		return // beginInstalledEpoch updates progressAt
	}
	sum := epaxos.Slot(1)
	for _, slot := range r.epoch.graph.Executed() {
		sum += slot
	}
	if sum != r.executedSlots {
		r.executedSlots, r.progressAt = sum, now
	}
}

// needsState reports whether the state of another replica is required to make progress.
func (r *stateReceiver) needsState(now time.Duration) bool {
	behind := r.peers.newestEpoch() > r.epoch.members.Epoch && (r.probationOver() || !r.installedOnProbation)
	switch r.epoch.role {
	case Joining:
		return true
	case Learner:
		return r.probationOver() || behind
	case Voter:
		timeout := catchUpTimeout
		for _, p := range r.peers.all {
			if p.hasDecisions && p.epoch == r.epoch.members.Epoch+1 && !p.suspected {
				timeout = catchUpTimeoutMax
			}
		}
		return behind && now-r.progressAt >= timeout
	default:
		return false
	}
}

// isObsolete reports whether a state of an epoch is no longer needed by this replica.
func (r *stateReceiver) isObsolete(e epaxos.Epoch) bool {
	switch r.epoch.role {
	case Joining:
		return false
	case Learner:
		return e > 0 && e < r.epoch.members.Epoch
	case Voter:
		if e == 0 { // the source has not chosen a state, and may have crashed
			return r.peers.newestEpoch() <= r.epoch.members.Epoch
		}
		return e <= r.epoch.members.Epoch
	default:
		return true
	}
}

// beginTransfer chooses a source and sends the first request.
func (r *stateReceiver) beginTransfer(now time.Duration) {
	p := r.pickSource(now)
	if p == nil {
		return
	}
	*r = stateReceiver{
		receiverConfig: r.receiverConfig,
		source:         p.Replica,
		staging:        wire.StagingProgress{Origin: wire.Origin{Replica: p.Replica, Incarnation: p.Incarnation}},
		mustDropStaged: r.mustDropStaged, needsFullState: r.needsFullState, timeout: max(r.timeout, requestTimeout),
		origin: r.origin, freshAsOf: r.freshAsOf, installedOnProbation: r.installedOnProbation,
		executedSlots: r.executedSlots, progressAt: r.progressAt, startedAt: now, answeredAt: now,
		completedRounds: r.completedRounds, lastError: r.lastError,
	}
	if r.followsAsLearner(p) {
		r.baseGroup = r.origin.Group
	}
	r.requestChunk(now)
}

// followsAsLearner reports whether this replica is a learner that just needs the changes of this peer.
func (r *stateReceiver) followsAsLearner(p *peer) bool {
	o := r.origin
	return r.epoch.role == Learner && !r.needsFullState && o != nil && o.Replica == p.Replica &&
		o.Incarnation == p.Incarnation
}

// pickSource chooses the peer from which to request the state. A learner prefers the source of its current state.
// Otherwise, we use the first peer that is not suspected, starting after our own ID or after the source that failed
// last. Thus, different replicas use different sources.
func (r *stateReceiver) pickSource(now time.Duration) *peer {
	var best *peer
	bestScore, first, behind := 0, 0, r.self
	if r.failedSource > 0 {
		behind = r.failedSource
	}
	for first < len(r.peers.all) && r.peers.all[first].Replica <= behind {
		first++
	}
	for i := range r.peers.all {
		p := r.peers.all[(first+i)%len(r.peers.all)]
		if !r.isPossibleSource(p) {
			continue
		}
		w := 1
		if !p.suspected {
			w += 4
		}
		late := r.epoch.role == Learner && r.peers.newestEpoch() > r.epoch.members.Epoch &&
			now-r.progressAt >= catchUpTimeoutMax
		if !late && r.followsAsLearner(p) || late && p.epoch > r.epoch.members.Epoch { // our source may stay behind
			w += 2
		}
		if p.Replica == r.failedSource {
			w = 1
		}
		if w > bestScore {
			best, bestScore = p, w
		}
	}
	return best
}

// isPossibleSource reports whether a peer may have a state that we need. A learner must never copy from another
// learner, since the two may then copy from each other.
func (r *stateReceiver) isPossibleSource(p *peer) bool {
	switch {
	case p.Replica == r.self:
		return false
	case r.epoch.role == Joining:
		return p.epoch > 0
	case r.epoch.role == Learner:
		return p.epoch > r.epoch.members.Epoch || p.isVoter && p.epoch == r.epoch.members.Epoch && r.probationOver()
	default:
		return p.epoch > r.epoch.members.Epoch
	}
}

// requestChunk requests the next chunk.
func (r *stateReceiver) requestChunk(now time.Duration) {
	r.awaitingChunk, r.requestedAt = true, now
	request := epaxos.StateRequest{Epoch: r.epoch.stateEpoch(), SinceGroup: r.baseGroup}
	if r.stateChosen {
		request.AtGroup, request.AfterKey, request.Checksum = r.staging.Origin.Group, r.staging.LastKey, r.staging.Checksum
	}
	r.send(r.source, request)
}

// retryChunk repeats a request. If the source has been silent for too long, it is replaced with another one.
func (r *stateReceiver) retryChunk(now time.Duration) {
	p := r.peers.find(r.source)
	if p == nil || p.Incarnation != r.staging.Origin.Incarnation {
		r.abortTransfer(now, fmt.Sprintf("replica %d is no longer a peer", r.source))
		return
	}
	limit := sourceTimeout
	if (r.stateChosen || r.baseGroup > 0) && !p.suspected { // a new source means a new transfer
		limit = activeSourceTimeout
	}
	if now-r.answeredAt >= limit {
		p.epoch = min(p.epoch, r.epoch.members.Epoch) // ignore the epoch that it has claimed until it repeats the claim
		avoid := r.failedSource
		r.failedSource = r.source
		other := r.pickSource(now)
		r.failedSource = avoid
		if other != nil && other.Replica != r.source {
			r.needsFullState = true
			r.abortTransfer(now, fmt.Sprintf("replica %d does not respond", r.source))
			return
		}
		r.answeredAt = now
	}
	r.timeout = min(2*r.timeout, requestTimeoutMax)
	r.requestChunk(now)
}

// abortTransfer cancels the current transfer. The next one prefers a different source.
func (r *stateReceiver) abortTransfer(now time.Duration, reason string) {
	if reason != "" {
		r.lastError = reason
	}
	r.failedSource, r.nextTransferAt, r.endedAt = r.source, now+transferRetryDelay, now
	r.mustDropStaged = r.mustDropStaged || r.hasStaged
	r.source, r.baseGroup, r.staging, r.stateChosen, r.awaitingChunk = 0, 0, wire.StagingProgress{}, false, false
	r.chunk, r.writes, r.writeBytes, r.hasStaged, r.verified = nil, nil, 0, false, verifyProgress{}
}

// onStateChunk checks a received chunk. If it does not match the request, it is a duplicate or belongs to an earlier
// transfer. If its checksum is wrong, it was corrupted. In both cases, it is ignored and requested again later.
func (r *stateReceiver) onStateChunk(now time.Duration, p *peer, m epaxos.StateChunk) {
	if r.source != p.Replica || !r.awaitingChunk || m.SinceGroup != r.baseGroup ||
		!bytes.Equal(m.AfterKey, r.staging.LastKey) || r.stateChosen && m.AtGroup != r.staging.Origin.Group {
		return
	}
	p.lacksState = m.Unavailable && p.epoch > r.epoch.members.Epoch
	if m.Unavailable {
		r.onStateGone(now, p)
		return
	}
	if m.AtGroup == 0 || m.Epoch == 0 ||
		r.stateChosen && (m.Epoch != r.staging.Epoch || m.EpochStart != r.staging.EpochStart) {
		return
	}
	sum := r.staging.Checksum
	if !r.stateChosen {
		sum = initialChecksum(m.SinceGroup, m.AtGroup, m.Epoch, m.EpochStart)
	}
	after := r.staging.LastKey
	for _, w := range m.Writes {
		if after != nil && bytes.Compare(w.Key, after) <= 0 || w.Delete && r.baseGroup == 0 {
			return
		}
		after, sum = w.Key, extendChecksum(sum, w)
	}
	if m.Last {
		sum = finalChecksum(sum)
	}
	if sum != m.Checksum || len(m.Writes) == 0 && !m.Last {
		return
	}
	r.peers.noteEpoch(p, m.Epoch)
	r.timeout = min(max(requestTimeout, 2*(now-r.requestedAt)), requestTimeoutMax)
	r.awaitingChunk, r.answeredAt, r.chunk = false, now, &m
}

// onStateGone aborts a transfer whose source does not have the requested state. A learner retries at once, and does not
// avoid that source. If it had asked for changes, it now asks for the full state, because the source no longer keeps
// the state on which the changes build.
func (r *stateReceiver) onStateGone(now time.Duration, p *peer) {
	learns := r.baseGroup > 0 || r.epoch.role == Learner && r.stateChosen
	r.needsFullState = r.needsFullState || r.baseGroup > 0
	r.abortTransfer(now, fmt.Sprintf("replica %d no longer has the state", p.Replica))
	if learns {
		r.failedSource, r.nextTransferAt = 0, now
	}
}

// saveChunk saves the received chunk and requests the next one. It is a part of Save.
func (r *stateReceiver) saveChunk(now time.Duration) error {
	if r.mustDropStaged {
		if err := r.store.DropStaged(); err != nil {
			return fmt.Errorf("drop a staged state: %w", err)
		}
		r.mustDropStaged = false
	}
	if r.chunk == nil {
		return nil
	}
	c := r.chunk
	note := r.staging
	note.Origin.Group, note.Epoch, note.EpochStart = c.AtGroup, c.Epoch, c.EpochStart
	note.Checksum, note.Complete = c.Checksum, c.Last
	size := 0
	writes := make([]storage.Write, len(c.Writes))
	for i, w := range c.Writes {
		writes[i] = storage.Write(w)
		size += len(w.Key) + len(w.Value)
		note.LastKey = w.Key
	}
	switch {
	case r.baseGroup == 0:
		err := r.store.Stage(writes, wire.AppendStagingProgress(nil, &note))
		if errors.Is(err, storage.ErrBatchTooLarge) {
			r.abortTransfer(now, fmt.Sprintf("replica %d: %v", r.source, err))
			return nil
		}
		if err != nil {
			return fmt.Errorf("stage a part of the state: %w", err)
		}
		r.hasStaged = true
	case r.writeBytes+size > roundBytesMax:
		r.needsFullState = true
		r.abortTransfer(now, "there are too many changes for one round")
		r.failedSource, r.nextTransferAt = 0, now
		return nil
	default:
		r.writes, r.writeBytes = append(r.writes, writes...), r.writeBytes+size
	}
	r.staging, r.stateChosen, r.chunk = note, true, nil
	r.receivedBytes, r.keyCount = r.receivedBytes+uint64(size), r.keyCount+uint64(len(writes))
	if !note.Complete {
		r.requestChunk(now)
	}
	return nil
}
