package sim

import (
	"slices"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// historyWithTwoAdds is the history of a key: a put, two adds and a delete.
var historyWithTwoAdds = keyHistory{writes: []keyWrite{
	{id: instanceID(1, 1), kind: writePut, value: "5", version: 1},
	{id: instanceID(2, 1), kind: writeAdd, delta: 2},
	{id: instanceID(3, 1), kind: writeAdd, delta: 3},
	{id: instanceID(1, 2), kind: writeDelete, version: 4},
}}

func TestDetectsWrongWatchEvents(t *testing.T) {
	put := wire.WatchEvent{Kind: wire.WatchPut, Instance: instanceID(1, 1), Value: []byte("5"), Version: 1}
	first := wire.WatchEvent{Kind: wire.WatchAdd, Instance: instanceID(2, 1), Delta: 2}
	second := wire.WatchEvent{Kind: wire.WatchAdd, Instance: instanceID(3, 1), Delta: 3}
	gone := wire.WatchEvent{Kind: wire.WatchDelete, Instance: instanceID(1, 2), Version: 4}
	other := put
	other.Value = []byte("6")
	for name, test := range map[string]struct {
		events []wire.WatchEvent
		fine   bool
	}{
		"in order":          {[]wire.WatchEvent{put, first, second, gone}, true},
		"adds in any order": {[]wire.WatchEvent{put, second, first, gone}, true},
		"one twice":         {[]wire.WatchEvent{put, put}, false},
		"an add twice":      {[]wire.WatchEvent{put, first, first}, false},
		"an add lost":       {[]wire.WatchEvent{put, first, gone}, false},
		"a put lost":        {[]wire.WatchEvent{gone}, false},
		"an add too soon":   {[]wire.WatchEvent{first}, false},
		"an add too late":   {[]wire.WatchEvent{put, second, first, gone, first}, false},
		"another value":     {[]wire.WatchEvent{other}, false},
		"a write too many":  {[]wire.WatchEvent{put, first, second, gone, put}, false},
	} {
		p, reason := historyPosition{lastOverwrite: -1, includedAdds: map[int]bool{}}, ""
		for i := range test.events {
			if reason == "" {
				reason = historyWithTwoAdds.apply(&p, &test.events[i])
			}
		}
		if (reason == "") != test.fine {
			t.Errorf("%s: %q", name, reason)
		}
	}
}

func TestKeyHistoryValueAt(t *testing.T) {
	for name, test := range map[string]struct {
		executed []epaxos.InstanceID
		value    string
		version  uint64
		found    bool
	}{
		"nothing":       {nil, "", 0, false},
		"put":           {[]epaxos.InstanceID{instanceID(1, 1)}, "5", 1, true},
		"the later add": {[]epaxos.InstanceID{instanceID(1, 1), instanceID(3, 1)}, "8", 2, true},
		"deleted": {
			[]epaxos.InstanceID{instanceID(1, 1), instanceID(2, 1), instanceID(3, 1), instanceID(1, 2)}, "", 4, false,
		},
	} {
		p := historyWithTwoAdds.positionOf(func(id epaxos.InstanceID) bool {
			return slices.Contains(test.executed, id)
		})
		if value, version, found := historyWithTwoAdds.valueAt(&p); value != test.value || version != test.version ||
			found != test.found {
			t.Errorf("%s: %q at version %d, %v", name, value, version, found)
		}
	}
}

// TestDetectsStaleReads checks that a read must not return an older version than its client has already seen.
func TestDetectsStaleReads(t *testing.T) {
	get := getOp([]byte("k"))
	for name, test := range map[string]struct {
		must uint64
		fine bool
	}{"newer": {3, true}, "just that": {4, true}, "older": {5, false}} {
		sim := idleSimulator(1)
		sim.observedVersions = map[string][]observedVersion{}
		c := &client{sim: sim, tokenVersions: map[string]uint64{"k": test.must}}
		o := &operation{client: c, op: get}
		o.requiredVersions = c.requiredVersions(&get)
		c.observeVersions(0, o, &wire.Result{Found: true, Version: 4}, c.token)
		if test.fine {
			wantNoViolation(t, sim.err)
		} else if sim.err == nil || sim.err.Invariant != "linearizability" {
			t.Errorf("%s: %v", name, sim.err)
		}
	}
}
