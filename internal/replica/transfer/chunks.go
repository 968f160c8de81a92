package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// How a Receiver collects the chunks of a transfer. They can arrive twice or out of order, so each names the key after
// which it continues. The writes are staged: saved apart from the replica's own state, which stays intact until all
// have arrived. If the disk has no room for them, the transfer ends early.

// OnStateChunk keeps a chunk until SaveChunks gets to it. It ignores duplicates, and the chunks of other transfers.
func (r *Receiver) OnStateChunk(now time.Duration, p *peers.Peer, m epaxos.StateChunk) {
	switch {
	case r.source != p.Replica || r.progress.Complete || r.isSuperfluous(m):
		return
	case m.Unavailable:
		if r.hasFirstChunk() || m.AfterKey == nil {
			p.FailedToSendState = p.Epoch > r.Peers.Epoch && !r.hasFirstChunk()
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
		if isSameChunkPosition(c, &m) {
			return
		}
		buffered += chunkBytes(c)
	}
	if buffered > 2*unackedChunksMax*r.chunkBytes {
		r.chunks = nil
	}
	r.chunks = append(r.chunks, m)
}

// isSuperfluous reports whether a chunk belongs to another transfer, or to a part that we already have.
func (in *incomingTransfer) isSuperfluous(c epaxos.StateChunk) bool {
	at := &in.progress
	isOfOtherTransfer := c.SinceGroup != at.SinceGroup || c.AtGroup != at.Origin.Group
	return in.hasFirstChunk() && (isOfOtherTransfer || bytes.Compare(c.AfterKey, at.LastKey) < 0)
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

// isNextChunk reports whether a chunk is the next one of the transfer.
func (r *Receiver) isNextChunk(c epaxos.StateChunk) bool {
	at := &r.progress
	if r.hasFirstChunk() {
		return !r.isSuperfluous(c) && bytes.Equal(c.AfterKey, at.LastKey)
	}
	isFirst := c.AfterKey == nil && c.Epoch != 0
	// A late copy of an earlier first chunk must not take a learner back in time.
	isNewEnough := !r.isObsolete(c.Epoch) && c.AtGroup >= at.SinceGroup
	hasUsableBase := c.SinceGroup == 0 || c.SinceGroup == at.SinceGroup || r.acceptsAnyBase()
	return isFirst && isNewEnough && hasUsableBase
}

// SaveChunks takes the chunks that continue the transfer, stages them if there are enough, and acknowledges them. The
// replica calls it in each Save.
func (r *Receiver) SaveChunks(now time.Duration) error {
	if r.mustDropStaged {
		if err := r.Store.DropStaged(); err != nil {
			return fmt.Errorf("drop a staged state: %w", err)
		}
		r.mustDropStaged = false
	}
	advanced := false
	for !r.progress.Complete {
		i := slices.IndexFunc(r.chunks, r.isNextChunk)
		if i < 0 {
			break
		}
		if r.abortIfTooLarge(now, &r.chunks[i]) {
			return nil
		}
		r.takeChunk(&r.chunks[i])
		r.chunks, advanced = slices.DeleteFunc(slices.Delete(r.chunks, i, i+1), r.isSuperfluous), true
		if err := r.checkIncludesOwnState(); err != nil { // Install would refuse it, so do not copy the rest
			r.abortTransfer(now, err.Error())
			return nil
		}
	}
	if advanced {
		r.chunkTimeout = requestTimeout
		if !r.progress.Complete {
			r.sendStateRequest(now, false)
		}
	}
	return r.stageWrites(now)
}

// abortIfTooLarge cancels a transfer before a chunk if the disk has no room for it, and reports whether it has done so.
// On a full disk, the replica would neither continue nor notice that an administrator has deleted data. Short entries
// take up to several times their size, so a transfer that passes may still not fit.
func (r *Receiver) abortIfTooLarge(now time.Duration, c *epaxos.StateChunk) bool {
	const mergeFactor = 2  // the room for storage.Batch.Merge, beside the staged changes
	const retryFactor = 10 // changes that keep failing take a tenth of the time at most
	if r.reserveBytes == 0 {
		return false
	}
	free, reserved := r.Store.Usage().FreeBytes, r.reserveBytes+r.reserveBytes/4
	r.freeBytesMax = max(r.freeBytesMax, free)
	var needed uint64
	// The store needs more than twice the size of a short entry.
	switch changes := r.progress.Bytes + r.keyCount*writeOverheadBytes/mergeFactor + uint64(chunkBytes(c)); {
	case c.SinceGroup == 0 && !r.hasFirstChunk():
		needed = reserved + c.TotalBytes
	case !r.hasFirstChunk(): // TotalBytes of changes can be far too high: try, unless that has just failed
		if now < r.retryChangesAt {
			needed = r.neededBytesForChanges
		}
	case c.SinceGroup == 0 || !r.hasStaged || free >= reserved+mergeFactor*changes:
	case r.freeBytesMax >= reserved+r.Store.StateBytes(): // only if a copy fits: asking for it costs us our base
		r.abortTransfer(now, "the disk has no room to merge the changes, so the replica tries a full copy")
		r.needsFullState = true
		return true
	default: // the rest may have any size, so the next attempt waits for about twice the room
		needed = min(r.freeBytesMax+(1+mergeFactor)*changes, reserved+r.Store.StateBytes())
		r.neededBytesForChanges, r.retryChangesAt = needed, now+max(time.Minute, retryFactor*(now-r.startedAt))
	}
	if free >= needed {
		return false
	}
	advice := "make room, or delete keys"
	if r.Replica.Role() == epochs.Joining { // it may save nothing (rule S8), so its store collects no garbage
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
func (r *Receiver) takeChunk(c *epaxos.StateChunk) {
	at := &r.progress
	if !r.hasFirstChunk() {
		at.SinceGroup = c.SinceGroup
		at.Origin.Group = c.AtGroup
		at.Origin.Executed = c.Executed
		r.newestRequestMillis = c.NewestRequestMillis
		at.TotalBytes = c.TotalBytes
		at.Epoch = c.Epoch
		at.EpochStart = c.EpochStart
		at.Checksum = c.Checksum
		r.neededFreeBytes, r.neededBytesForChanges = 0, 0
		if p := r.Peers.Find(r.source); p != nil {
			p.FailedToSendState = false
		}
	}
	for _, w := range c.Writes {
		r.writes, at.LastKey = append(r.writes, storage.Write(w)), w.Key
		at.Bytes += uint64(len(w.Key) + len(w.Value))
	}
	r.writeBytes += chunkBytes(c)
	r.keyCount += uint64(len(c.Writes))
	at.Complete = c.Last
}

// stageWrites moves the writes from memory to the store. A few changes stay in memory until they are installed.
func (r *Receiver) stageWrites(now time.Duration) error {
	mustStageAll := r.hasStaged || r.progress.SinceGroup == 0
	last := r.progress.Complete && r.writeBytes > 0 && mustStageAll
	if !last && r.writeBytes < chunksPerStaging*r.chunkBytes {
		return nil
	}
	switch err := r.Store.Stage(r.writes, wire.AppendStagingProgress(nil, &r.progress)); {
	case errors.Is(err, storage.ErrBatchTooLarge):
		r.abortTransfer(now, fmt.Sprintf("replica %d: %v", r.source, err))
	case err != nil:
		return fmt.Errorf("stage a part of the state: %w", err)
	default:
		r.writes = nil
		r.writeBytes = 0
		r.hasStaged = true
	}
	return nil
}
