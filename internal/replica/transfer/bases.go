package transfer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A voter that was down for a minute should not have to copy the whole state. So for each member, the store keeps an
// earlier state that this member is known to include: its base. The member then only needs the changes since.
//
// A base keeps all that was overwritten after it on the disk. This file moves the bases forward while their members
// keep up, and gives up those that cost too much (rule M17 in docs/internals/protocol).

// savedState identifies a state in the store. The zero value is no state.
type savedState struct {
	group        uint64 // the log group that completed it
	epoch        epaxos.Epoch
	stateBytes   uint64 // its size; for a state from before a start, that of the newest one
	writtenBytes uint64 // Bases.writtenBytes at that time
	meterReading uint64 // the reading of Bases.versionMeter at that time
}

// Bases decides which earlier states the store keeps.
type Bases struct {
	Env
	destinations destinationSet
	versionMeter *snapshots.VersionMeter
	retainBytes  uint64 // limit of the memory for commands that some voter has not executed

	writtenBytes        uint64     // size of all saved writes, since an arbitrary time
	lastKeyChangeGroup  uint64     // the last group that may have changed a key
	oldestKept          savedState // the oldest state that the store keeps
	oldestKeptAfterSave savedState // the same after the batch that is being saved
	epochStart          savedState // the first state of this epoch; valid while the store holds it

	sharedBase          savedState          // the base of every voter that has begun this epoch
	nextSharedBase      savedState          // replaces sharedBase when all voters have executed nextSharedBaseSlots
	nextSharedBaseSlots epaxos.Dependencies // covers all commands in nextSharedBase

	reclaimAwaitedGroup uint64 // Store.ReclaimWaitsFor at reclaimAwaitedSince; 0 unless freeing space is urgent
	reclaimAwaitedSince time.Duration
	releaseBeforeGroup  uint64 // the states before this group must go, because the store has waited too long
}

// NewBases returns the bases of a replica. The caller must call Restore once the peers are those of its epoch.
func NewBases(env Env, versions *snapshots.VersionMeter, retainBytes uint64) *Bases {
	return &Bases{
		Env:          env,
		destinations: destinationSet{peers: env.Peers},
		versionMeter: versions,
		retainBytes:  retainBytes,
	}
}

// TrackReclaim gives up the earlier states that keep a nearly full store from freeing space for too long. They may have
// little garbage, and still be in the way: the store frees deleted data by rewriting what is left, and any earlier
// state keeps the originals.
func (b *Bases) TrackReclaim(now time.Duration, isUrgent bool) {
	if !isUrgent {
		b.reclaimAwaitedGroup, b.releaseBeforeGroup = 0, 0
	} else if now-b.reclaimAwaitedSince >= reclaimTimeout {
		b.releaseBeforeGroup = b.reclaimAwaitedGroup
		b.reclaimAwaitedGroup = b.Store.ReclaimWaitsFor()
		b.reclaimAwaitedSince = now
	}
}

// EpochBlocksReclaim reports whether freeing space must wait for a state that we keep until this epoch ends.
func (b *Bases) EpochBlocksReclaim() bool {
	oldest := cmp.Or(b.Store.Held(), b.sharedBase.group, b.nextSharedBase.group)
	return oldest != 0 && oldest < b.releaseBeforeGroup
}

// newest returns the current state of the store.
func (b *Bases) newest() savedState {
	return savedState{
		group: b.Store.LastGroup(), epoch: b.Peers.Epoch, stateBytes: b.Store.StateBytes(),
		writtenBytes: b.writtenBytes, meterReading: b.versionMeter.Reading(),
	}
}

// Restore sets the bases after a start. It is unknown whose base the kept state was, so it becomes that of all members.
func (b *Bases) Restore(first wire.Members) error {
	b.BeginEpoch()
	b.lastKeyChangeGroup = b.Store.LastGroup()
	if b.Store.Kept() == 0 {
		return nil
	}
	snapshot, err := b.Store.At(b.Store.Kept())
	if err != nil {
		return fmt.Errorf("open the oldest kept state: %w", err)
	}
	defer snapshot.Close()
	b.oldestKept = b.newest()
	b.oldestKept.group = b.Store.Kept()
	members, err := epochs.MembersAt(snapshot, first)
	if err != nil {
		return fmt.Errorf("read the members of the oldest kept state: %w", err)
	}
	b.oldestKept.epoch = members.Epoch
	if b.oldestKept.epoch == b.Peers.Epoch {
		if b.Replica.Role() != epochs.Voter {
			return nil
		}
		b.sharedBase = b.oldestKept
	} else {
		// The garbage from before the start was not counted, so estimate it from the disk usage. Otherwise, each restart
		// would reset the count, and a replica that restarts often would never reach garbageMax.
		b.writtenBytes = max(b.Store.Usage().DiskBytes, b.oldestKept.stateBytes) - b.oldestKept.stateBytes
		b.epochStart.writtenBytes, b.sharedBase.writtenBytes = b.writtenBytes, b.writtenBytes
	}
	for _, p := range b.destinations.all() {
		p.base = b.oldestKept
	}
	return nil
}

// BeginEpoch must be called when the store has saved the first state of an epoch.
func (b *Bases) BeginEpoch() {
	b.epochStart = b.newest()
	b.epochStart.group = b.Store.Held()
	b.sharedBase, b.nextSharedBase = savedState{}, savedState{}
	if b.Replica.Role() == epochs.Voter {
		b.sharedBase = b.epochStart
	}
	// Whichever state a new learner copies includes this one. So if its source fails, it only needs our changes since.
	for _, p := range b.destinations.all() {
		if !p.IsVoter && p.Epoch == 0 && p.base.group == 0 {
			p.base = b.epochStart
		}
	}
}

// garbageSince estimates the disk space that the store needs to keep a state: all that was overwritten or deleted
// since.
func (b *Bases) garbageSince(s savedState) uint64 {
	if s.group == 0 {
		return 0
	}
	total := s.stateBytes + b.writtenBytes - s.writtenBytes
	return total - min(total, b.Store.StateBytes())
}

// garbageMax limits garbageSince. As a rule, it allows twice the size of the state, which is enough for a member
// whose link is faster than the writes. Less than the size of the state is written while that member receives the whole
// state, and less again while it receives the changes since. After that, the first state is no longer needed.
func (b *Bases) garbageMax(isDiskCritical bool) uint64 {
	if isDiskCritical { // a last resort after TrackReclaim: under load, this low limit causes one renewal after another
		return b.retainBytes / 16
	}
	return 2*b.Store.StateBytes() + b.retainBytes
}

// versionLimitFraction returns the part of the limit for versions that a state keeps. Above 1, they can take too much
// memory in a compaction.
func (b *Bases) versionLimitFraction(s savedState) float64 {
	if s.group == 0 {
		return 0
	}
	return b.versionMeter.LimitFractionSince(s.meterReading)
}

// KeptBytes estimates the disk space of the states that the store keeps for other members.
func (b *Bases) KeptBytes() uint64 { return b.garbageSince(b.oldestKept) }

// VersionLimitFraction returns the part of the limit for versions that the oldest needed state keeps.
func (b *Bases) VersionLimitFraction() float64 { return b.versionLimitFraction(b.oldestNeeded()) }

// Update advances the bases of the voters that keep up, and drops the bases that cost too much.
func (b *Bases) Update(now time.Duration, isDiskCritical bool) {
	if b.EpochBlocksReclaim() && b.Peers.EpochSuperseded() { // no command becomes stable any more, and no renewal commits
		b.sharedBase, b.nextSharedBase = savedState{}, savedState{}
	}
	if b.Replica.Role() == epochs.Voter && b.Store.Kept() > 0 {
		if b.nextSharedBase.group != 0 && b.Replica.Stable().CoversAll(b.nextSharedBaseSlots) {
			b.sharedBase, b.nextSharedBase = b.nextSharedBase, savedState{}
		}
		switch {
		case b.nextSharedBase.group != 0:
		case b.sharedBase.group != 0 && b.sharedBase.group >= b.lastKeyChangeGroup:
			// No key has changed since sharedBase, so the newest group has the same state. Prefer it, because the store may have
			// moved values since, and would have to keep their old copies.
			b.sharedBase = b.newest()
		default:
			b.nextSharedBase, b.nextSharedBaseSlots = b.newest(), b.Replica.HighestExecuted()
		}
	}
	for _, p := range b.destinations.all() {
		if p.Epoch == 0 { // it is still copying its first state, so idleLearnerTimeout has not begun
			p.outgoing.lastRequestAt = now
		}
		switch {
		case p.Replica == b.Peers.Self || !p.IsMember():
			p.base = savedState{}
		case p.IsVoter && p.Epoch >= b.Peers.Epoch:
			p.base = b.sharedBase
		case b.costsTooMuch(p.base, isDiskCritical), p.followsOtherSource(now):
			p.base = savedState{}
		}
	}
}

// costsTooMuch reports whether a base takes too much disk space or memory, or keeps the store from freeing space.
func (b *Bases) costsTooMuch(base savedState, isDiskCritical bool) bool {
	keepsTooMuchGarbage := b.garbageSince(base) > b.garbageMax(isDiskCritical)
	return keepsTooMuchGarbage || b.versionLimitFraction(base) > 1 || base.group < b.releaseBeforeGroup
}

// followsOtherSource reports whether the peer is a running learner that has not asked us for changes for a long time.
func (p *destination) followsOtherSource(now time.Duration) bool {
	return !p.IsVoter && !p.Suspected && now-p.outgoing.lastRequestAt > idleLearnerTimeout
}

// NeedsRenewal reports whether a voter that is behind makes us keep a state that costs too much, or would get
// one that is too large.
func (b *Bases) NeedsRenewal(isDiskCritical bool) bool {
	base := cmp.Or(b.sharedBase, b.nextSharedBase)
	hasTooMuchGarbage := b.garbageSince(base) > b.garbageMax(isDiskCritical)
	hasTooManyVersions := b.versionLimitFraction(base) > 0.5 // the other half is for when that voter catches up
	return hasTooMuchGarbage || hasTooManyVersions || b.offersOversizedState()
}

// offersOversizedState reports whether a running voter would get a first state of the epoch that is much larger than
// the current one. It may have no room for it, and an administrator may have deleted keys for this reason.
func (b *Bases) offersOversizedState() bool {
	current := b.Store.StateBytes()
	isOversized := b.Store.Held() != 0 && b.Store.HeldBytes() > current+current/8+b.retainBytes/16
	needsIt := func(p *peers.Peer) bool { return p.IsVoter && p.IsLateForOurEpoch && !p.Suspected }
	return isOversized && slices.ContainsFunc(b.Peers.All, needsIt)
}

// oldestNeeded returns the oldest state that is needed, or the newest one if none is.
func (b *Bases) oldestNeeded() savedState {
	oldest := b.newest()
	consider := func(s savedState) {
		if s.group != 0 && s.group < oldest.group {
			oldest = s
		}
	}
	consider(b.sharedBase)
	consider(b.nextSharedBase)
	for _, p := range b.destinations.all() {
		consider(p.base)
	}
	return oldest
}

// HasGarbageToRelease reports whether it is worth saving a batch just to free disk space.
func (b *Bases) HasGarbageToRelease() bool {
	oldest := b.oldestNeeded()
	return b.Store.Reclaim(oldest.group) || b.garbageSince(b.oldestKept) > b.garbageSince(oldest)+b.retainBytes/64
}

// Prepare returns the batch that the replica saves next. If it changes the state, it tells the store which states to
// keep.
func (b *Bases) Prepare(batch storage.Batch, release bool) storage.Batch {
	b.oldestKeptAfterSave = b.oldestKept
	if release || batch.ChangesState() {
		b.oldestKeptAfterSave = b.oldestNeeded()
		batch.KeepFrom = b.oldestKeptAfterSave.group
		if batch.Adopt || batch.KeepFrom == 0 {
			batch.KeepFrom = b.Store.LastGroup() + 1
		}
	}
	return batch
}

// NoteSaved must be called when the store has saved the last result of Prepare.
func (b *Bases) NoteSaved(batch *storage.Batch) {
	if len(batch.Writes) > 0 || batch.Adopt || batch.Merge {
		b.lastKeyChangeGroup = b.Store.LastGroup()
	}
	for _, w := range batch.Writes {
		b.writtenBytes += uint64(len(w.Key) + len(w.Value) + writeOverheadBytes)
	}
	b.oldestKept = b.oldestKeptAfterSave
	if batch.Adopt {
		for _, p := range b.destinations.all() {
			p.base, p.outgoing = savedState{}, outgoingTransfer{}
		}
		b.sharedBase = savedState{}
		b.nextSharedBase = savedState{}
		b.oldestKept = b.newest()
	}
}
