package transfer

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The receiver drives a transfer. It decides when this replica needs a state: if it has none, if it is a learner, or if
// it is a voter that is stuck in an epoch that has ended. It then chooses a source, asks again for lost chunks, and
// turns to another source if that one stays silent.

// Receiver fetches the state of a peer, or its changes. They are staged in the store until they are complete,
// unless they are small. A learner regularly requests the changes since its last transfer.
type Receiver struct {
	Env
	bases        *Bases
	incarnation  uint64
	chunkBytes   int
	reserveBytes uint64 // the free disk space below which the store saves nothing; 0 disables the checks of space

	incomingTransfer

	chunkTimeout   time.Duration    // how long we wait for the next chunk
	mustDropStaged bool             // whether the staged state must be deleted
	nextTransferAt time.Duration    // earliest start of the next transfer
	failedSource   epaxos.ReplicaID // the source that failed last
	needsFullState bool             // whether the last changes failed to produce the state of their source, or to fit

	neededFreeBytes       uint64        // the free space that a transfer waits for, or 0
	neededBytesForChanges uint64        // the same, as of the last changes that did not fit
	retryChangesAt        time.Duration // when neededBytesForChanges ends: it is a guess, and the changes may have shrunk

	origin    *wire.Origin  // the replica and log group that a learner's state was copied from
	freshAsOf time.Duration // when the learner requested its current state

	executedSlots epaxos.Slot   // sum of the executed prefixes; measures progress in an epoch that has ended elsewhere
	progressAt    time.Duration // when executedSlots last increased

	lastTransfer    Status
	completedRounds uint64
	lastError       string
}

// NewReceiver returns the receiver of a replica whose data directory has this incarnation.
func NewReceiver(bases *Bases, config Config, incarnation, reserveBytes uint64) *Receiver {
	return &Receiver{
		Env: bases.Env, bases: bases, incarnation: incarnation,
		chunkBytes: config.withDefaults().ChunkBytes, reserveBytes: reserveBytes,
	}
}

// IsReceiving reports whether there is a transfer.
func (r *Receiver) IsReceiving() bool { return r.source != 0 }

// HasCompleteState reports whether a state waits for Install.
func (r *Receiver) HasCompleteState() bool { return r.progress.Complete }

// NeededFreeBytes returns the free disk space that a transfer waits for, or 0.
func (r *Receiver) NeededFreeBytes() uint64 { return r.neededFreeBytes }

// Origin returns the replica and log group that a learner's state was copied from, or nil.
func (r *Receiver) Origin() *wire.Origin { return r.origin }

// SetOrigin restores the origin from the log. With nil, it records that the state is no longer a copy.
func (r *Receiver) SetOrigin(origin *wire.Origin) { r.origin = origin }

// incomingTransfer is a transfer from a peer.
type incomingTransfer struct {
	source   epaxos.ReplicaID     // 0 if there is no transfer
	progress wire.StagingProgress // covers the staged writes and those in memory

	chunks     []epaxos.StateChunk // received, and not in writes yet; in any order
	writes     []storage.Write     // not staged yet
	writeBytes int
	hasStaged  bool // whether the store contains a part of the writes

	startedAt    time.Duration
	requestedAt  time.Duration
	answeredAt   time.Duration // when the last chunk arrived
	bytesAtStart uint64        // progress.Bytes at startedAt
	keyCount     uint64
	freeBytesMax uint64 // the most free disk space at any of its chunks

	newestRequestMillis uint64 // of the first chunk; a restart forgets it
}

// hasFirstChunk reports whether the first chunk has arrived.
func (in *incomingTransfer) hasFirstChunk() bool { return in.progress.Origin.Group != 0 }

// Restore continues a transfer that a restart interrupted.
func (r *Receiver) Restore() error {
	body, err := r.Store.Staged()
	if err != nil || body == nil {
		return err
	}
	note, err := wire.DecodeStagingProgress(body)
	if err != nil { // the checksum was correct, so this is a wrong format and not damage
		return fmt.Errorf("note of the staged state: %w: %w", storage.ErrFormat, err)
	}
	r.incomingTransfer = incomingTransfer{
		source:       note.Origin.Replica,
		progress:     note,
		hasStaged:    true,
		bytesAtStart: note.Bytes,
	}
	return nil
}

// Tick starts a transfer if necessary, and asks again for chunks that were lost.
func (r *Receiver) Tick(now time.Duration) {
	if r.source != 0 && r.startedAt == 0 { // started before a restart
		r.startedAt, r.answeredAt = now, now
	}
	r.trackProgress(now)
	switch {
	case r.source == 0:
		if !r.needsState(now) {
			r.neededFreeBytes, r.neededBytesForChanges = 0, 0
		} else if now >= r.nextTransferAt {
			r.beginTransfer(now)
		}
	case r.isObsolete(r.progress.Epoch):
		r.abortTransfer(now, "")
	case r.abortIfSourceIsGone(now):
	case !r.progress.Complete && now-max(r.requestedAt, r.answeredAt) >= r.chunkTimeout:
		r.retryChunkOrSwitchSource(now)
	}
}

// abortIfSourceIsGone cancels the transfer if its source was removed or dropped, or if its ID now belongs to another
// incarnation (rule M14). It reports whether it has done so.
func (r *Receiver) abortIfSourceIsGone(now time.Duration) bool {
	if p := r.Peers.Find(r.source); p != nil && !p.IsRemoved() && p.Incarnation == r.progress.Origin.Incarnation {
		return false
	}
	r.abortTransfer(now, fmt.Sprintf("replica %d is no longer a peer", r.source))
	return true
}

// trackProgress records when this replica last executed a command of an epoch that has already ended elsewhere.
func (r *Receiver) trackProgress(now time.Duration) {
	switch {
	case r.Peers.NewestEpoch() <= r.Peers.Epoch || r.Replica.Role() != epochs.Voter && r.Replica.Role() != epochs.Learner:
		r.executedSlots, r.progressAt = 0, now
		return
	case r.Replica.Role() == epochs.Learner:
		return // Install updates progressAt
	}
	sum := epaxos.Slot(1)
	for _, slot := range r.Replica.Executed() {
		sum += slot
	}
	if sum != r.executedSlots {
		r.executedSlots, r.progressAt = sum, now
	}
}

// needsState reports whether the state of another replica is required to make progress.
func (r *Receiver) needsState(now time.Duration) bool {
	behind := r.Peers.NewestEpoch() > r.Peers.Epoch
	switch r.Replica.Role() {
	case epochs.Joining:
		return true
	case epochs.Learner:
		return r.Replica.ProbationOver() || behind
	case epochs.Voter:
		timeout := catchUpTimeout
		for _, p := range r.Peers.All {
			if p.ServesPreviousDecisions && p.Epoch == r.Peers.Epoch+1 && !p.Suspected {
				timeout = catchUpTimeoutMax
			}
		}
		return behind && now-r.progressAt >= timeout
	default:
		return false
	}
}

// isObsolete reports whether a state of an epoch is no longer needed by this replica.
func (r *Receiver) isObsolete(e epaxos.Epoch) bool {
	switch r.Replica.Role() {
	case epochs.Joining:
		return false
	case epochs.Learner:
		return e > 0 && e < r.Peers.Epoch
	case epochs.Voter:
		if e == 0 { // the source has not chosen a state, and may have crashed
			return r.Peers.NewestEpoch() <= r.Peers.Epoch
		}
		return e <= r.Peers.Epoch
	default:
		return true
	}
}

// beginTransfer chooses a source and sends the first request.
func (r *Receiver) beginTransfer(now time.Duration) {
	p := r.pickSource(now)
	if p == nil {
		return
	}
	r.incomingTransfer = incomingTransfer{source: p.Replica, startedAt: now, answeredAt: now}
	r.progress.Origin = wire.Origin{Replica: p.Replica, Incarnation: p.Incarnation}
	if r.followsAsLearner(p) {
		r.progress.SinceGroup = r.origin.Group
	}
	r.chunkTimeout = max(r.chunkTimeout, requestTimeout)
	r.sendStateRequest(now, false)
}

// followsAsLearner reports whether this replica is a learner that just needs the changes of this peer.
func (r *Receiver) followsAsLearner(p *peers.Peer) bool {
	isOrigin := r.hasStateOf(p.Replica) && r.origin.Incarnation == p.Incarnation
	return r.Replica.Role() == epochs.Learner && !r.needsFullState && isOrigin
}

// pickSource chooses the peer from which to request the state. A learner prefers the source of its current state.
// Otherwise, we use the first peer that is not suspected, starting after our own ID or after the source that failed
// last. Thus, different replicas use different sources.
func (r *Receiver) pickSource(now time.Duration) *peers.Peer {
	startAfter := r.Peers.Self
	if r.failedSource > 0 {
		startAfter = r.failedSource
	}
	first := 0
	for first < len(r.Peers.All) && r.Peers.All[first].Replica <= startAfter {
		first++
	}
	var best *peers.Peer
	bestScore := 0
	for i := range r.Peers.All {
		p := r.Peers.All[(first+i)%len(r.Peers.All)]
		if !r.isPossibleSource(p) {
			continue
		}
		score := 1
		if !p.Suspected {
			score += 4
		}
		if r.prefersAsLearner(now, p) {
			score += 2
		}
		if p.Replica == r.failedSource {
			score = 1
		}
		if score > bestScore {
			best, bestScore = p, score
		}
	}
	return best
}

// prefersAsLearner reports whether this replica is a learner that prefers a peer as its source. That is its current
// one, unless the learner is late for a new epoch: its source may then be stuck in the old one.
func (r *Receiver) prefersAsLearner(now time.Duration, p *peers.Peer) bool {
	isBehind := r.Replica.Role() == epochs.Learner && r.Peers.NewestEpoch() > r.Peers.Epoch
	if isBehind && now-r.progressAt >= catchUpTimeoutMax {
		return p.Epoch > r.Peers.Epoch
	}
	return r.followsAsLearner(p)
}

// isPossibleSource reports whether a peer may have a state that we need. A learner must never copy from another
// learner, since the two may then copy from each other.
func (r *Receiver) isPossibleSource(p *peers.Peer) bool {
	switch {
	case p.Replica == r.Peers.Self:
		return false
	case r.Replica.Role() == epochs.Joining:
		return p.Epoch > 0
	case r.Replica.Role() == epochs.Learner:
		votesInOurEpoch := p.IsVoter && p.Epoch == r.Peers.Epoch
		return p.Epoch > r.Peers.Epoch || votesInOurEpoch && r.Replica.ProbationOver()
	default:
		return p.Epoch > r.Peers.Epoch
	}
}

// sendStateRequest begins the transfer, or acknowledges the chunks so far.
func (r *Receiver) sendStateRequest(now time.Duration, repeat bool) {
	r.requestedAt = now
	r.Replica.Send(r.source, epaxos.StateRequest{
		Epoch: r.stateEpoch(), SinceGroup: r.progress.SinceGroup, AnyBase: r.acceptsAnyBase(),
		AtGroup: r.progress.Origin.Group, AfterKey: r.progress.LastKey, Repeat: repeat,
	})
}

// acceptsAnyBase reports whether the source may choose a state that this replica includes (rule M17). A learner
// only allows this if it cannot name a state of that source.
func (r *Receiver) acceptsAnyBase() bool {
	role := r.Replica.Role()
	isLearnerWithNewSource := role == epochs.Learner && !r.hasStateOf(r.source)
	return !r.needsFullState && (role == epochs.Voter || isLearnerWithNewSource)
}

// hasStateOf reports whether this learner has copied its state from a replica.
func (r *Receiver) hasStateOf(id epaxos.ReplicaID) bool {
	return r.origin != nil && r.origin.Replica == id
}

// retryChunkOrSwitchSource asks again for the next chunk. If the source has been silent for too long, it is replaced
// with another one. The source must be a peer.
func (r *Receiver) retryChunkOrSwitchSource(now time.Duration) {
	p := r.Peers.Find(r.source)
	limit := sourceTimeout
	// Wait longer, because a new source would have to start over.
	if (r.hasFirstChunk() || r.progress.SinceGroup > 0) && !p.Suspected {
		limit = activeSourceTimeout
	}
	if now-r.answeredAt >= max(limit, (r.answeredAt-r.startedAt)/4) {
		// A source that reports a later epoch, but has sent no chunk, may have no state of that epoch itself. It may be on
		// probation, and wait for a state that it only gets after we have begun a later epoch (rule M11). So we must not
		// count on its help.
		p.FailedToSendState = p.FailedToSendState || p.Epoch > r.Peers.Epoch && !r.hasFirstChunk()
		// Forget the later epoch of the silent source until it reports that epoch again. While we are on probation
		// ourselves, we keep it, because we send nothing that would make the source repeat its report.
		if r.Replica.ProbationOver() {
			p.Epoch = min(p.Epoch, r.Peers.Epoch)
		}
		avoid := r.failedSource
		r.failedSource = r.source
		other := r.pickSource(now)
		r.failedSource = avoid
		if other != nil && other.Replica != r.source {
			r.abortTransfer(now, fmt.Sprintf("replica %d does not respond", r.source))
			return
		}
	}
	r.chunkTimeout = min(max(2*r.chunkTimeout, requestTimeout), requestTimeoutMax)
	r.sendStateRequest(now, true)
}

// endTransfer forgets the current transfer.
func (r *Receiver) endTransfer(now time.Duration) {
	r.lastTransfer = r.incomingTransfer.status(now)
	r.lastTransfer.Source = 0
	r.lastTransfer.Full = false
	r.lastTransfer.TotalBytes = 0
	r.incomingTransfer = incomingTransfer{}
}

// abortTransfer cancels the current transfer. The next one prefers a different source.
func (r *Receiver) abortTransfer(now time.Duration, reason string) {
	if reason != "" {
		r.lastError = reason
	}
	r.failedSource, r.nextTransferAt = r.source, now+transferRetryDelay
	r.mustDropStaged = r.mustDropStaged || r.hasStaged
	r.endTransfer(now)
}
