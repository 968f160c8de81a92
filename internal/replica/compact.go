package replica

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Keeps the log short. Once all voters have executed a command, nobody needs its records, and the oldest log groups can
// go. The log is only ever deleted from its beginning, so that a hole in it always means damage. If a few records that
// are still needed hold back many obsolete groups, they are first written again at the end.

// CompactionConfig configures when old log groups are deleted (rule K7 in docs/internals/protocol).
type CompactionConfig struct {
	// The oldest groups are deleted once GroupsMin of them are obsolete, or once these have BytesMin. A deletion saves a
	// group itself. So if GroupsMin and SegmentGroups are both 1, each deletion causes the next one.
	GroupsMin, BytesMin int
	// SegmentGroups is the number of consecutive groups to be tracked and deleted together.
	SegmentGroups int
}

// NoCompaction keeps the whole log.
var NoCompaction = CompactionConfig{GroupsMin: math.MaxInt, BytesMin: math.MaxInt}

// logSegment is a number of consecutive log groups.
type logSegment struct {
	lastGroup    uint64
	groupCount   int
	bytes        int
	highestSlots epaxos.Dependencies // no record in the segment has a higher slot
}

// truncationPlan describes the beginning of the log that the next group with applied state deletes.
type truncationPlan struct {
	groupCount int
	floor      epaxos.Dependencies // we do not need the records up to here
}

// compactor decides which of the oldest log groups to delete (rule K7). To do this, it only needs the highest slots of
// a segment.
type compactor struct {
	config       CompactionConfig
	store        storage.Store
	members      epaxos.Membership
	segments     []logSegment        // oldest first; the last one can still grow
	pendingSlots epaxos.Dependencies // highest slots of the records that are not in a group yet
	logBytes     int
	plan         *truncationPlan
}

func newCompactor(store storage.Store, c CompactionConfig) compactor {
	return compactor{store: store, config: CompactionConfig{
		GroupsMin: cmp.Or(c.GroupsMin, compactionGroupsDefault), BytesMin: cmp.Or(c.BytesMin, compactionBytesDefault),
		SegmentGroups: cmp.Or(c.SegmentGroups, segmentGroupsDefault),
	}}
}

// beginEpoch resets the highest slots for a new epoch. The records in earlier groups are no longer needed.
func (c *compactor) beginEpoch(m epaxos.Membership) {
	c.members = m
	c.pendingSlots = make(epaxos.Dependencies, m.N())
	c.plan = nil
	for i := range c.segments {
		c.segments[i].highestSlots = make(epaxos.Dependencies, m.N())
	}
}

// addRecord notes the slot of a record that the next group contains.
func (c *compactor) addRecord(id epaxos.InstanceID) {
	if column, votes := c.members.Column(id.Replica); votes {
		c.pendingSlots[column] = max(c.pendingSlots[column], id.Slot)
	}
}

// addGroup adds a saved group. All groups of one flush get the same highest slots.
func (c *compactor) addGroup(number uint64, bytes, dropped int) {
	last := len(c.segments) - 1
	if last < 0 || c.segments[last].groupCount >= c.config.SegmentGroups || c.segments[last].bytes >= segmentBytes {
		c.segments = append(c.segments, logSegment{highestSlots: make(epaxos.Dependencies, c.members.N())})
		last++
	}
	s := &c.segments[last]
	s.lastGroup = number
	s.groupCount++
	s.bytes += bytes
	s.highestSlots.Raise(c.pendingSlots)
	c.logBytes += bytes
	if dropped > 0 {
		c.dropGroups(dropped)
		c.plan = nil
	}
}

// endFlush clears pendingSlots, because a flush has put all records into groups.
func (c *compactor) endFlush() { clear(c.pendingSlots) }

// dropGroups removes deleted groups. If only a part of a segment was deleted, the size of the rest is estimated.
func (c *compactor) dropGroups(groups int) {
	for groups > 0 {
		s := &c.segments[0]
		part := min(groups, s.groupCount)
		bytes := s.bytes * part / s.groupCount
		groups -= part
		s.groupCount -= part
		s.bytes -= bytes
		c.logBytes -= bytes
		if s.groupCount == 0 {
			c.segments = c.segments[1:]
		}
	}
}

// obsoletePrefix returns the number of the oldest groups that can be deleted without having to rewrite a record.
func (c *compactor) obsoletePrefix(floor epaxos.Dependencies) (groups, bytes int) {
	for i := range c.segments[:max(0, len(c.segments)-1)] {
		s := &c.segments[i]
		if !floor.CoversAll(s.highestSlots) {
			break
		}
		groups += s.groupCount
		bytes += s.bytes
	}
	return groups, bytes
}

// worthTruncating reports whether the obsolete groups reach one of the thresholds of CompactionConfig.
func (c *compactor) worthTruncating(groups, bytes int) bool {
	return groups >= c.config.GroupsMin || groups > 0 && bytes >= c.config.BytesMin
}

// worthRewriting reports whether enough of the segments after the oldest one are obsolete. It is then worth saving the
// live records of the oldest segment again, so that they no longer prevent the deletion.
func (c *compactor) worthRewriting(floor epaxos.Dependencies) bool {
	groups, bytes := 0, 0
	for i := 1; i < min(len(c.segments)-1, rewriteLookaheadSegments); i++ {
		if s := &c.segments[i]; floor.CoversAll(s.highestSlots) {
			groups += s.groupCount
			bytes += s.bytes
		}
	}
	return c.worthTruncating(groups, bytes)
}

// planTruncation checks whether enough of the log is obsolete, and plans to delete this part.
func (c *compactor) planTruncation(e *epoch) error {
	if c.plan != nil {
		return nil
	}
	floor := e.truncatedPrefix()
	groups, bytes := c.obsoletePrefix(floor)
	rewrites := groups == 0 && c.worthRewriting(floor)
	if !rewrites && !c.worthTruncating(groups, bytes) {
		return nil
	}
	if len(e.executedAbovePrefix()) > executedAboveGapMax {
		// Wait until the gap in the executed instances closes, since the group that truncates the log would have to list all
		// executed instances above the gap. This check comes before the rewrite. Otherwise, each tick would rewrite the same
		// records and then delete nothing.
		return nil
	}
	if rewrites {
		var err error
		if groups, err = c.rewriteLiveRecords(e, floor); err != nil {
			return fmt.Errorf("read the beginning of the log: %w", err)
		}
	}
	if groups > 0 {
		c.plan = &truncationPlan{groupCount: groups, floor: floor.Clone()}
	}
	return nil
}

// errStopIteration stops an iteration early.
var errStopIteration = errors.New("enough")

// rewriteLiveRecords finds records above the floor in the oldest groups, and saves them again. It returns the number of
// groups that are obsolete after that.
func (c *compactor) rewriteLiveRecords(e *epoch, floor epaxos.Dependencies) (groups int, err error) {
	last := c.segments[0].lastGroup
	rewritten := map[epaxos.InstanceID]bool{}
	err = c.store.Groups(func(number uint64, body []byte) error {
		if number > last {
			return errStopIteration
		}
		group, err := wire.DecodeGroup(body)
		if err != nil {
			return fmt.Errorf("log group %d: %w", number, err)
		}
		if groups > 0 && len(rewritten)+len(group.Records) > rewriteRecordsMax {
			return errStopIteration
		}
		groups++
		for i := range group.Records {
			id := group.Records[i].ID
			column, _ := e.membership.Column(id.Replica)
			if id.Epoch == e.members.Epoch && !floor.Covers(column, id.Slot) && !rewritten[id] {
				rewritten[id] = true
				e.epaxos.RewriteRecord(id)
			}
		}
		return nil
	})
	if errors.Is(err, errStopIteration) {
		err = nil
	}
	return groups, err
}

// takeTruncation returns the additional data that must be saved with a group which deletes older ones (rule K7).
func (n *Node) takeTruncation() (rest wire.Group, drop int) {
	for _, p := range n.peers.All {
		// The deleted groups may contain the only copy of a peer's log position, so save all positions again.
		p.PositionUnsaved = p.PositionUnsaved || p.LogPosition.Group > 0
	}
	plan := n.compactor.plan
	n.compactor.plan = nil
	return wire.Group{
		Executed: n.executedAbovePrefix(), ExecutedPrefix: n.executedPrefix(), Truncated: plan.floor, Epoch: n.members.Epoch,
		Origin: n.stateReceiver.Origin(), PeerPositions: n.peers.TakePositions(),
	}, plan.groupCount
}
