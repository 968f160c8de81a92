package replica

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica/peers"
	"github.com/epaxos/epaxos/storage"
)

// receiverConfig connects a receiver to its replica. The receiver does not change the epoch.
type receiverConfig struct {
	self          epaxos.ReplicaID
	incarnation   uint64
	chunkBytes    int
	reserveBytes  uint64 // see Config.ReserveBytes
	store         storage.Store
	epoch         *epoch
	peers         *peers.Set
	probationOver func() bool // reports whether probation is over
	send          func(epaxos.ReplicaID, epaxos.Message)
}

// stateReceiver fetches the state of a peer, or its changes. They are staged in the store until they are complete,
// unless they are small. A learner regularly requests the changes since its last transfer.
type stateReceiver struct {
	receiverConfig
	incoming

	timeout        time.Duration    // how long we wait for the next chunk
	mustDropStaged bool             // whether the staged state must be deleted
	nextTransferAt time.Duration    // earliest start of the next transfer
	failedSource   epaxos.ReplicaID // the source that failed last
	needsFullState bool             // whether the last changes failed to produce the state of their source, or to fit

	neededFreeBytes  uint64        // the free space that a transfer waits for, or 0
	neededForChanges uint64        // the same, as of the last changes that did not fit
	retryChangesAt   time.Duration // when neededForChanges ends: it is a guess, and the changes may have shrunk

	origin    *wire.Origin  // the replica and log group that a learner's state was copied from
	freshAsOf time.Duration // when the learner requested its current state

	executedSlots epaxos.Slot   // sum of the executed prefixes; measures progress in an epoch that has ended elsewhere
	progressAt    time.Duration // when executedSlots last increased

	lastTransfer    TransferStatus
	completedRounds uint64
	lastError       string
}

// incoming is a transfer from a peer.
type incoming struct {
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
}

// stateChosen reports whether the first chunk has arrived.
func (in *incoming) stateChosen() bool { return in.progress.Origin.Group != 0 }

const (
	requestTimeout       = time.Second // time until we ask for a chunk again; doubles with each repetition
	requestTimeoutMax    = 8 * time.Second
	sourceTimeout        = 3 * time.Second  // time before we replace a source that does not respond
	activeSourceTimeout  = 30 * time.Second // used instead of sourceTimeout if a new source would have to start over
	transferRetryDelay   = time.Second
	noSpaceRetryDelay    = 10 * time.Second // replaces transferRetryDelay if the state does not fit
	learnerRoundInterval = 250 * time.Millisecond
	catchUpTimeout       = time.Second     // time without progress, before a lagging voter requests a state
	catchUpTimeoutMax    = 3 * time.Second // replaces catchUpTimeout if a peer still has the missing decisions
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
	r.incoming = incoming{source: note.Origin.Replica, progress: note, hasStaged: true, bytesAtStart: note.Bytes}
	return nil
}

// tick starts a transfer if necessary, and asks again for chunks that were lost.
func (r *stateReceiver) tick(now time.Duration) {
	if r.source != 0 && r.startedAt == 0 { // started before a restart
		r.startedAt, r.answeredAt = now, now
	}
	r.trackProgress(now)
	switch {
	case r.source == 0:
		if !r.needsState(now) {
			r.neededFreeBytes, r.neededForChanges = 0, 0
		} else if now >= r.nextTransferAt {
			r.beginTransfer(now)
		}
	case r.isObsolete(r.progress.Epoch):
		r.abortTransfer(now, "")
	case r.abortIfSourceIsGone(now):
	case !r.progress.Complete && now-max(r.requestedAt, r.answeredAt) >= r.timeout:
		r.retryChunk(now)
	}
}

// abortIfSourceIsGone cancels the transfer if its source was removed or dropped, or if its ID now belongs to another
// incarnation (rule M14). It reports whether it has done so.
func (r *stateReceiver) abortIfSourceIsGone(now time.Duration) bool {
	if p := r.peers.Find(r.source); p != nil && !p.IsRemoved() && p.Incarnation == r.progress.Origin.Incarnation {
		return false
	}
	r.abortTransfer(now, fmt.Sprintf("replica %d is no longer a peer", r.source))
	return true
}

// trackProgress records when this replica last executed a command of an epoch that has already ended elsewhere.
func (r *stateReceiver) trackProgress(now time.Duration) {
	switch {
	case r.peers.NewestEpoch() <= r.epoch.members.Epoch || r.epoch.role != Voter && r.epoch.role != Learner:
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
	behind := r.peers.NewestEpoch() > r.epoch.members.Epoch
	switch r.epoch.role {
	case Joining:
		return true
	case Learner:
		return r.probationOver() || behind
	case Voter:
		timeout := catchUpTimeout
		for _, p := range r.peers.All {
			if p.HasDecisions && p.Epoch == r.epoch.members.Epoch+1 && !p.Suspected {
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
			return r.peers.NewestEpoch() <= r.epoch.members.Epoch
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
	r.incoming = incoming{source: p.Replica, startedAt: now, answeredAt: now}
	r.progress.Origin = wire.Origin{Replica: p.Replica, Incarnation: p.Incarnation}
	if r.followsAsLearner(p) {
		r.progress.SinceGroup = r.origin.Group
	}
	r.timeout = max(r.timeout, requestTimeout)
	r.request(now, false)
}

// followsAsLearner reports whether this replica is a learner that just needs the changes of this peer.
func (r *stateReceiver) followsAsLearner(p *peers.Peer) bool {
	return r.epoch.role == Learner && !r.needsFullState && r.hasStateOf(p.Replica) && r.origin.Incarnation == p.Incarnation
}

// pickSource chooses the peer from which to request the state. A learner prefers the source of its current state.
// Otherwise, we use the first peer that is not suspected, starting after our own ID or after the source that failed
// last. Thus, different replicas use different sources.
func (r *stateReceiver) pickSource(now time.Duration) *peers.Peer {
	var best *peers.Peer
	bestScore, first, behind := 0, 0, r.self
	if r.failedSource > 0 {
		behind = r.failedSource
	}
	for first < len(r.peers.All) && r.peers.All[first].Replica <= behind {
		first++
	}
	for i := range r.peers.All {
		p := r.peers.All[(first+i)%len(r.peers.All)]
		if !r.isPossibleSource(p) {
			continue
		}
		w := 1
		if !p.Suspected {
			w += 4
		}
		late := r.epoch.role == Learner && r.peers.NewestEpoch() > r.epoch.members.Epoch &&
			now-r.progressAt >= catchUpTimeoutMax
		// A learner prefers its current source, unless it is late: that source may be stuck in the old epoch.
		if !late && r.followsAsLearner(p) || late && p.Epoch > r.epoch.members.Epoch {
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
func (r *stateReceiver) isPossibleSource(p *peers.Peer) bool {
	switch {
	case p.Replica == r.self:
		return false
	case r.epoch.role == Joining:
		return p.Epoch > 0
	case r.epoch.role == Learner:
		return p.Epoch > r.epoch.members.Epoch || p.IsVoter && p.Epoch == r.epoch.members.Epoch && r.probationOver()
	default:
		return p.Epoch > r.epoch.members.Epoch
	}
}

// request begins the transfer, or acknowledges the chunks so far.
func (r *stateReceiver) request(now time.Duration, repeat bool) {
	r.requestedAt = now
	r.send(r.source, epaxos.StateRequest{
		Epoch: r.epoch.stateEpoch(), SinceGroup: r.progress.SinceGroup, AnyBase: r.acceptsAnyBase(),
		AtGroup: r.progress.Origin.Group, AfterKey: r.progress.LastKey, Repeat: repeat,
	})
}

// acceptsAnyBase reports whether the source may choose a state that this replica includes (rule M17). A learner
// only allows this if it cannot name a state of that source.
func (r *stateReceiver) acceptsAnyBase() bool {
	return !r.needsFullState && (r.epoch.role == Voter || r.epoch.role == Learner && !r.hasStateOf(r.source))
}

// hasStateOf reports whether this learner has copied its state from a replica.
func (r *stateReceiver) hasStateOf(id epaxos.ReplicaID) bool {
	return r.origin != nil && r.origin.Replica == id
}

// retryChunk asks again for the next chunk. If the source has been silent for too long, it is replaced with another
// one. The source must be a peer.
func (r *stateReceiver) retryChunk(now time.Duration) {
	p := r.peers.Find(r.source)
	limit := sourceTimeout
	// Wait longer, because a new source would have to start over.
	if (r.stateChosen() || r.progress.SinceGroup > 0) && !p.Suspected {
		limit = activeSourceTimeout
	}
	if now-r.answeredAt >= max(limit, (r.answeredAt-r.startedAt)/4) {
		// It may be on probation, and wait for a state that it only gets after we have begun a later epoch (rule M11).
		p.LacksState = p.LacksState || p.Epoch > r.epoch.members.Epoch && !r.stateChosen()
		// Ignore the epoch that it has claimed until it repeats the claim. On probation, we give it no reason to do so.
		if r.probationOver() {
			p.Epoch = min(p.Epoch, r.epoch.members.Epoch)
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
	r.timeout = min(max(2*r.timeout, requestTimeout), requestTimeoutMax)
	r.request(now, true)
}

// endTransfer forgets the current transfer.
func (r *stateReceiver) endTransfer(now time.Duration) {
	r.lastTransfer = r.incoming.status(now)
	r.lastTransfer.Source, r.lastTransfer.Full, r.lastTransfer.TotalBytes = 0, false, 0
	r.incoming = incoming{}
}

// abortTransfer cancels the current transfer. The next one prefers a different source.
func (r *stateReceiver) abortTransfer(now time.Duration, reason string) {
	if reason != "" {
		r.lastError = reason
	}
	r.failedSource, r.nextTransferAt = r.source, now+transferRetryDelay
	r.mustDropStaged = r.mustDropStaged || r.hasStaged
	r.endTransfer(now)
}

// onStateChunk keeps a chunk until saveChunks gets to it. It ignores duplicates, and the chunks of other transfers.
func (r *stateReceiver) onStateChunk(now time.Duration, p *peers.Peer, m epaxos.StateChunk) {
	switch {
	case r.source != p.Replica || r.progress.Complete || r.isSuperfluous(m):
		return
	case m.Unavailable:
		if r.stateChosen() || m.AfterKey == nil {
			p.LacksState = p.Epoch > r.epoch.members.Epoch && !r.stateChosen()
			r.abortTransfer(now, fmt.Sprintf("replica %d no longer has the state", p.Replica))
		}
		return
	case len(m.Writes) == 0 && !m.Last: // the source is still reading
		r.answeredAt = now
		return
	case !isValidChunk(&m):
		return
	}
	r.answeredAt = now
	// Chunks only stay in this buffer if an earlier one is late. The source sends at most one window ahead, so if the
	// buffer holds more, some of them belong to earlier transfers.
	buffered := 0
	for i := range r.chunks {
		c := &r.chunks[i]
		if haveSameStart(c, &m) {
			return
		}
		buffered += chunkBytes(c)
	}
	if buffered > 2*windowChunks*r.chunkBytes {
		r.chunks = nil
	}
	r.chunks = append(r.chunks, m)
}

// isSuperfluous reports whether a chunk belongs to another transfer, or to a part that we already have.
func (in *incoming) isSuperfluous(c epaxos.StateChunk) bool {
	at := &in.progress
	return in.stateChosen() &&
		(c.SinceGroup != at.SinceGroup || c.AtGroup != at.Origin.Group || bytes.Compare(c.AfterKey, at.LastKey) < 0)
}

// isValidChunk reports whether a chunk belongs to a state, and has its keys in ascending order.
func isValidChunk(c *epaxos.StateChunk) bool {
	after := c.AfterKey
	for _, w := range c.Writes {
		if bytes.Compare(w.Key, after) <= 0 || w.Delete && c.SinceGroup == 0 {
			return false
		}
		after = w.Key
	}
	return c.AtGroup != 0
}

// continues reports whether a chunk is the next one of the transfer.
func (r *stateReceiver) continues(c epaxos.StateChunk) bool {
	at := &r.progress
	if r.stateChosen() {
		return !r.isSuperfluous(c) && bytes.Equal(c.AfterKey, at.LastKey)
	}
	// A late copy of an earlier first chunk must not take a learner back in time.
	return c.AfterKey == nil && c.Epoch != 0 && !r.isObsolete(c.Epoch) && c.AtGroup >= at.SinceGroup &&
		(c.SinceGroup == 0 || c.SinceGroup == at.SinceGroup || r.acceptsAnyBase())
}

// saveChunks takes the chunks that continue the transfer, stages them if there are enough, and acknowledges them. It is
// a part of Save.
func (r *stateReceiver) saveChunks(now time.Duration) error {
	if r.mustDropStaged {
		if err := r.store.DropStaged(); err != nil {
			return fmt.Errorf("drop a staged state: %w", err)
		}
		r.mustDropStaged = false
	}
	advanced := false
	for !r.progress.Complete {
		i := slices.IndexFunc(r.chunks, r.continues)
		if i < 0 {
			break
		}
		if r.abortIfTooLarge(now, &r.chunks[i]) {
			return nil
		}
		r.takeChunk(&r.chunks[i])
		r.chunks, advanced = slices.DeleteFunc(slices.Delete(r.chunks, i, i+1), r.isSuperfluous), true
	}
	if advanced {
		r.timeout = requestTimeout
		if !r.progress.Complete {
			r.request(now, false)
		}
	}
	return r.stageWrites(now)
}

// abortIfTooLarge cancels a transfer before a chunk if the disk has no room for it, and reports whether it has done so.
// On a full disk, the replica would neither continue nor notice that an administrator has deleted data. Short entries
// take up to several times their size, so a transfer that passes may still not fit.
func (r *stateReceiver) abortIfTooLarge(now time.Duration, c *epaxos.StateChunk) bool {
	const mergeFactor = 2  // the room for storage.Batch.Merge, beside the staged changes
	const retryFactor = 10 // changes that keep failing take a tenth of the time at most
	if r.reserveBytes == 0 {
		return false
	}
	free, reserved := r.store.Usage().FreeBytes, r.reserveBytes+r.reserveBytes/4
	r.freeBytesMax = max(r.freeBytesMax, free)
	var needed uint64
	// The store needs more than twice the size of a short entry.
	switch changes := r.progress.Bytes + r.keyCount*writeOverheadBytes/mergeFactor + uint64(chunkBytes(c)); {
	case c.SinceGroup == 0 && !r.stateChosen():
		needed = reserved + c.TotalBytes
	case !r.stateChosen(): // the TotalBytes of changes can be far too high, so we try them unless they have just failed
		if now < r.retryChangesAt {
			needed = r.neededForChanges
		}
	case c.SinceGroup == 0 || !r.hasStaged || free >= reserved+mergeFactor*changes:
	case r.freeBytesMax >= reserved+r.store.StateBytes(): // asking for a copy makes the source give up our base
		r.abortTransfer(now, "the disk has no room to merge the changes, so the replica tries a full copy")
		r.needsFullState = true
		return true
	default: // the rest may have any size, so the next attempt waits for about twice the room
		needed = min(r.freeBytesMax+(1+mergeFactor)*changes, reserved+r.store.StateBytes())
		r.neededForChanges, r.retryChangesAt = needed, now+max(time.Minute, retryFactor*(now-r.startedAt))
	}
	if free >= needed {
		return false
	}
	advice := "make room, or delete keys"
	if r.epoch.role == Joining { // it may save nothing (rule S8), so its store collects no garbage
		advice = "make room, or stop this replica and empty its directory if that holds aborted copies"
	}
	r.abortTransfer(now, fmt.Sprintf("a state transfer needs at least %d MiB of disk space, but %d are free: %s",
		needed>>20, free>>20, advice))
	r.neededFreeBytes, r.nextTransferAt = needed, now+noSpaceRetryDelay
	if c.SinceGroup > 0 {
		r.failedSource = 0 // another source may have no base
	}
	return true
}

// takeChunk adds the next chunk to the writes in memory.
func (r *stateReceiver) takeChunk(c *epaxos.StateChunk) {
	at := &r.progress
	if !r.stateChosen() {
		at.SinceGroup, at.Origin.Group, at.TotalBytes = c.SinceGroup, c.AtGroup, c.TotalBytes
		at.Epoch, at.EpochStart, at.Checksum = c.Epoch, c.EpochStart, c.Checksum
		r.neededFreeBytes, r.neededForChanges = 0, 0
		if p := r.peers.Find(r.source); p != nil {
			p.LacksState = false
		}
	}
	for _, w := range c.Writes {
		r.writes, at.LastKey = append(r.writes, storage.Write(w)), w.Key
		at.Bytes += uint64(len(w.Key) + len(w.Value))
	}
	r.writeBytes, r.keyCount, at.Complete = r.writeBytes+chunkBytes(c), r.keyCount+uint64(len(c.Writes)), c.Last
}

// stageWrites moves the writes from memory to the store. A few changes stay in memory until they are installed.
func (r *stateReceiver) stageWrites(now time.Duration) error {
	last := r.progress.Complete && r.writeBytes > 0 && (r.hasStaged || r.progress.SinceGroup == 0)
	if !last && r.writeBytes < stageChunks*r.chunkBytes {
		return nil
	}
	switch err := r.store.Stage(r.writes, wire.AppendStagingProgress(nil, &r.progress)); {
	case errors.Is(err, storage.ErrBatchTooLarge):
		r.abortTransfer(now, fmt.Sprintf("replica %d: %v", r.source, err))
	case err != nil:
		return fmt.Errorf("stage a part of the state: %w", err)
	default:
		r.writes, r.writeBytes, r.hasStaged = nil, 0, true
	}
	return nil
}
