package replica

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A deleted key leaves a tombstone with its last version, so that it never gets the same version again. To keep
// tombstones from piling up, a command raises the floor, above which all new keys begin. The tombstones up to the floor
// are then useless, and further commands delete them (rules X8 and X9 in docs/internals/protocol).
//
// This file scans the tombstones in rounds, and proposes these commands. The first voter that is neither suspected nor
// behind does so. If two do it at the same time, some work is repeated, but this is harmless.

// ErrTooManyTombstones means that a request could add data, and that its user must first wait for the collection.
var ErrTooManyTombstones = wire.RefuseForNow(wire.CodeOverloaded,
	"the user deletes keys faster than their space is freed; try again later")

// tombstoneCollector is the progress of this replica in its current round through the tombstones.
type tombstoneCollector struct {
	isCollectionDue   bool // whether there may be something to collect
	isFullRound       bool // whether this round raises the floor for a single tombstone
	cursor            string
	nextFullRoundAt   time.Duration // 0 before the first tick
	nextRoundAt       time.Duration // earliest start of the next round
	nextStepAt        time.Duration // earliest start of the next step, unless clients delete keys
	earlyStepWeight   uint64        // weight of the steps of this round that began before nextStepAt
	weightAtStart     uint64        // the weight of the state's deletes at the start of the last round
	tombstonesAtStart uint64        // the state's count of deletes at the start of the last round
	aboveFloorCount   int           // versions above the floor seen in this round
	aboveFloorWeight  uint64        // the weight of their tombstones
	highestVersion    []byte        // the largest of them
	newFloor          []byte        // the floor that is still to be proposed, or nil

	proposals []epaxos.ProposalID // the steps of the last round
	// lastFloorProposal is the last proposal to raise the floor. It can wait in the queue during further rounds, so it is
	// only cancelled by the next such proposal.
	lastFloorProposal epaxos.ProposalID
}

// collectTombstones scans the next part of the tombstones, and proposes to delete those up to the version floor. If a
// whole round finds too many above the floor, it proposes to raise the floor.
func (n *Node) collectTombstones() error {
	c := &n.tombstoneCollector
	if c.newFloor != nil {
		if c.lastFloorProposal != 0 {
			n.core.Cancel(c.lastFloorProposal)
		}
		c.lastFloorProposal, _ = n.proposeControl(&wire.Control{Kind: wire.ControlRaiseFloor, VersionFloor: c.newFloor})
		c.newFloor, c.nextRoundAt = nil, n.now+collectPause
	}
	if c.cursor == "" {
		hasManyNew := n.state.TombstonesWritten()-c.tombstonesAtStart >= uint64(n.config.TombstonesMax)
		uncollectedWeight := c.aboveFloorWeight + n.state.TombstoneWeightWritten() - c.weightAtStart
		c.nextFullRoundAt = cmp.Or(c.nextFullRoundAt, n.now+firstFullRoundDelay)
		c.isFullRound = n.now >= c.nextFullRoundAt
		c.isCollectionDue = c.isCollectionDue || c.isFullRound || hasManyNew || n.needsSpaceOfTombstones(uncollectedWeight)
		if !c.isCollectionDue || n.now < c.nextRoundAt || n.peers.LiveVotersBeforeSelf() > 0 {
			return nil
		}
		c.isCollectionDue = false
		if c.isFullRound {
			c.nextFullRoundAt = n.now + fullRoundInterval
		}
		c.tombstonesAtStart = n.state.TombstonesWritten()
		c.aboveFloorCount = 0
		c.aboveFloorWeight = 0
		c.highestVersion = nil
		// Cancel those that are still queued, for lack of a quorum; this round proposes them again.
		for _, id := range c.proposals {
			n.core.Cancel(id)
		}
		c.proposals = c.proposals[:0]
		c.earlyStepWeight = 0
		c.weightAtStart = n.state.TombstoneWeightWritten()
	}
	until := n.state.Work() + n.config.TurnWork // limit the work here, because no user's budget covers it
	for range stepsPerTickMax {
		stepped, err := n.collectStepIfDue()
		mayContinue := stepped && c.cursor != "" && n.state.Work() < until
		if err != nil || !mayContinue {
			return err
		}
	}
	return nil
}

// needsSpaceOfTombstones reports whether tombstones of this weight must be collected, however few they are. With ample
// space, this takes many more, because each raise of the floor makes all users wait.
func (n *Node) needsSpaceOfTombstones(weight uint64) bool {
	least := uint64(n.config.TombstonesMax)
	return weight >= collectStartWeightFactor*least || weight >= least && n.quorumDiskLevel() != spaceAmple
}

// hasTooManyTombstones reports whether a user with a quota must wait for the collection before it adds data. The quota
// itself does not limit tombstones, and the collection has a limited pace and may be postponed.
//
// The limit grows with the quota. Otherwise, a user with a small quota on "shop/a/" could use up the limit of a user
// with a large quota on "shop/". But it doubles at most, or the first user would wait for hours while the tombstones of
// the second are collected.
func (n *Node) hasTooManyTombstones(u *wire.User) bool {
	limit := userTombstoneWeightFactor * uint64(n.config.TombstonesMax)
	limit += min(limit, u.Quota/state.TombstoneBytesPerWeight)
	return u.Quota > 0 && n.state.TombstoneUsage(u.Name) >= limit
}

// anyUserAwaitsCollection reports whether hasTooManyTombstones is true for a user.
func (n *Node) anyUserAwaitsCollection() (bool, error) {
	users, err := n.state.Users()
	return slices.ContainsFunc(users, func(u wire.User) bool { return n.hasTooManyTombstones(&u) }), err
}

// collectStepIfDue takes the next step of a round if its time has come, or if the clients have deleted enough for it.
func (n *Node) collectStepIfDue() (stepped bool, err error) {
	c := &n.tombstoneCollector
	isEarly := n.now < c.nextStepAt
	writtenWeight := n.state.TombstoneWeightWritten() - c.weightAtStart
	if isEarly && c.earlyStepWeight+collectKeysPerStep > writtenWeight*earlyStepWeightFactor {
		return false, nil
	}
	weight, deletes, err := n.collectStep()
	if isEarly || err != nil {
		c.earlyStepWeight += max(weight, collectKeysPerStep)
		return true, err
	}
	isAwaited, err := n.anyUserAwaitsCollection() // such a user deletes little, and so causes no early steps
	switch {
	case isAwaited && !deletes:
		c.nextStepAt = n.now + 1 // the next tick: a step that deletes nothing costs the other replicas nothing
	case isAwaited || n.quorumDiskLevel() != spaceAmple:
		c.nextStepAt = n.now + urgentStepInterval
	default:
		c.nextStepAt = n.now + collectStepInterval
	}
	return true, err
}

// collectStep examines the next tombstones, and returns their weight and whether it proposes to delete any.
func (n *Node) collectStep() (weight uint64, deletes bool, err error) {
	c := &n.tombstoneCollector
	floor, err := n.state.TombstoneFloor()
	if err != nil {
		return 0, false, err
	}
	from := c.cursor
	c.cursor = ""
	seen, size := 0, 0
	rest, err := n.state.ScanTombstones(from, func(key string, tombstone []byte) bool {
		size += len(key) + storage.WriteBytesOverhead
		seen++
		if seen > collectKeysPerStep || size > collectBytesPerStep {
			c.cursor = key
			return false
		}
		weight += state.TombstoneWeight(key)
		if bytes.Compare(tombstone, floor) <= 0 {
			deletes = true
			return true
		}
		c.aboveFloorWeight += state.TombstoneWeight(key)
		c.aboveFloorCount++
		if bytes.Compare(tombstone, c.highestVersion) > 0 {
			c.highestVersion = bytes.Clone(tombstone)
		}
		return true
	})
	if err != nil {
		return 0, false, err
	}
	if rest != "" { // the scan has stopped early, after skipping many tombstones that were deleted before
		c.cursor = rest
	}
	if deletes {
		c.isCollectionDue = true // repeat the rounds until one finds nothing to collect
		n.proposeCollectStep(&wire.Control{
			Kind: wire.ControlCollectTombstones, VersionFloor: floor, From: shortenBound(from), End: shortenBound(c.cursor),
		})
	}
	if c.cursor == "" {
		c.nextRoundAt = n.now + collectPause
		hasEnough := c.aboveFloorCount >= n.config.TombstonesMax || c.isFullRound && c.aboveFloorCount > 0
		if hasEnough || n.needsSpaceOfTombstones(c.aboveFloorWeight) {
			c.isCollectionDue, c.newFloor = true, c.highestVersion
		}
	}
	return weight, deletes, nil
}

// shortenBound returns a bound that fits into a command, and has the same keys below it. A scan can stop at an entry of
// the store that is longer than any key.
func shortenBound(bound string) []byte { return []byte(bound[:min(len(bound), wire.KeyBytesMax+1)]) }

// proposeCollectStep proposes a step of a round. If it is rejected or lost, the next round proposes it again.
func (n *Node) proposeCollectStep(c *wire.Control) {
	if id, ok := n.proposeControl(c); ok {
		n.tombstoneCollector.proposals = append(n.tombstoneCollector.proposals, id)
	}
}
