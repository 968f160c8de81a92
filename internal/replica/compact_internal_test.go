package replica

import (
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

func newTestCompactor(config CompactionConfig) *compactor {
	c := newCompactor(nil, config)
	c.beginEpoch(epaxos.NewMembership(1, 1, 2))
	return &c
}

// saveGroup adds a group that contains these records.
func (c *compactor) saveGroup(number uint64, bytes int, slots ...epaxos.Slot) {
	for column, slot := range slots {
		if slot > 0 {
			c.addRecord(c.members.ID(column, slot))
		}
	}
	c.addGroup(number, bytes, 0)
	c.endFlush()
}

func TestCompactorCoversAPrefix(t *testing.T) {
	c := newTestCompactor(CompactionConfig{GroupsMin: 4, BytesMin: 100, SegmentGroups: 2})
	for i := range 10 {
		c.saveGroup(uint64(i+1), 10, epaxos.Slot(i+1), epaxos.Slot((i+1)%2))
	}
	for _, test := range []struct {
		floor         epaxos.Dependencies
		groups, bytes int
	}{
		{epaxos.Dependencies{0, 0}, 0, 0},
		{epaxos.Dependencies{10, 0}, 0, 0}, // the first segment has a record of the other column
		{epaxos.Dependencies{1, 1}, 0, 0},  // covers only half of a segment
		{epaxos.Dependencies{2, 1}, 2, 20},
		{epaxos.Dependencies{7, 1}, 6, 60},
		{epaxos.Dependencies{10, 10}, 8, 80}, // the last segment is not complete
	} {
		groups, bytes := c.obsoletePrefix(test.floor)
		if groups != test.groups || bytes != test.bytes {
			t.Errorf("floor %v: %d groups of %d bytes, want %d of %d", test.floor, groups, bytes, test.groups, test.bytes)
		}
	}
	if c.worthTruncating(3, 90) || !c.worthTruncating(4, 0) || !c.worthTruncating(1, 100) || c.worthTruncating(0, 0) {
		t.Error("the thresholds are 4 groups or 100 bytes")
	}
}

func TestCompactorDrop(t *testing.T) {
	c := newTestCompactor(CompactionConfig{SegmentGroups: 4})
	for i := range 10 {
		c.saveGroup(uint64(i+1), 10, 1)
	}
	c.plan = &truncationPlan{groupCount: 6}
	c.addGroup(11, 10, 6)
	kept, bytes := 0, 0
	for _, s := range c.segments {
		kept += s.groupCount
		bytes += s.bytes
	}
	if kept != 5 || bytes != 50 || c.logBytes != 50 || c.plan != nil {
		t.Errorf("%d groups of %d bytes are kept, %d in all; plan %v", kept, bytes, c.logBytes, c.plan)
	}
}

// If a record is not in a group yet, it belongs to the next one.
func TestCompactorKeepsPendingRecords(t *testing.T) {
	c := newTestCompactor(CompactionConfig{SegmentGroups: 1})
	c.addRecord(c.members.ID(0, 7))
	c.addGroup(1, 1, 0)
	c.addGroup(2, 1, 0) // of the same flush, so it may contain the record, too
	c.endFlush()
	c.saveGroup(3, 1)
	c.saveGroup(4, 1)
	if groups, _ := c.obsoletePrefix(epaxos.Dependencies{6, 0}); groups != 0 {
		t.Errorf("%d groups could go", groups)
	}
	if groups, _ := c.obsoletePrefix(epaxos.Dependencies{7, 0}); groups != 3 {
		t.Errorf("%d groups could go, want 3", groups)
	}
}

// A record may only be rewritten if this allows us to delete enough of the log after it.
func TestCompactorRewritesOnlyIfWorthwhile(t *testing.T) {
	for covered, want := range map[int]bool{3: false, 4: true} {
		t.Run(fmt.Sprint(covered), func(t *testing.T) {
			c := newTestCompactor(CompactionConfig{GroupsMin: 4, SegmentGroups: 1})
			c.saveGroup(1, 1, 100)
			for i := range covered + 1 {
				c.saveGroup(uint64(i+2), 1, 1)
			}
			if got := c.worthRewriting(epaxos.Dependencies{1, 0}); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
			if c.worthRewriting(epaxos.Dependencies{0, 0}) {
				t.Error("where nothing can go, nothing is rewritten")
			}
		})
	}
}
