package lincheck

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
)

// segment is a part of a history that begins with a known state.
type segment struct {
	initialState    keyState
	operations      []*Operation
	hasOnlyOneOrder bool     // whether the operations are in the only possible order
	keys            keyGroup // with several keys, initialState is ignored and no key exists at the beginning
}

// segmentOperationsMin is the minimum length of a segment. Segments are short, because Porcupine needs a bit set over
// all operations for each operation. They are not shorter, because each segment also has a fixed cost.
const segmentOperationsMin = 512

// versionsDetermineOrder reports whether we can determine the order of a key's operations from the versions alone. This
// requires that there are only gets and puts, and that all puts have different values.
func versionsDetermineOrder(operations []*Operation) bool {
	values := make(map[string]bool, len(operations))
	for _, o := range operations {
		switch {
		case o.Op.Kind == wire.OpGet:
		case o.Op.Kind == wire.OpPut && !values[string(o.Op.Value)]:
			values[string(o.Op.Value)] = true
		default:
			return false
		}
	}
	return true
}

// assignVersions assigns versions to the puts of unknown outcome that must have taken effect, and drops the remaining
// ones. If there are more versions than puts, it returns false.
//
// If a version was read, it belongs to the put of that value. If not, it may belong to any remaining put of unknown
// outcome. We assign these versions to the remaining puts in the order of their calls. There is no better assignment,
// because these puts never returned, so the order is only restricted by their calls.
func assignVersions(operations []*Operation) ([]*Operation, bool) {
	var versioned, unknown []*Operation
	written := make(map[uint64]bool, len(operations))
	seen := make(map[string]uint64) // versions of values that gets returned
	var highest uint64
	for _, o := range operations {
		switch {
		case o.Outcome == wire.OutcomeUnknown:
			unknown = append(unknown, o)
			continue
		case o.Op.Kind == wire.OpPut:
			written[o.Result.Version] = true
		case o.Result.Found:
			seen[string(o.Result.Value)] = o.Result.Version
		}
		highest = max(highest, o.Result.Version)
		versioned = append(versioned, o)
	}
	slices.SortStableFunc(unknown, func(a, b *Operation) int { return cmp.Compare(a.Call, b.Call) })
	unseen := unknown[:0]
	for _, o := range unknown {
		version, found := seen[string(o.Op.Value)]
		if !found {
			unseen = append(unseen, o)
			continue
		}
		written[version] = true
		versioned = append(versioned, o.appliedAs(version))
	}
	// Count the missing versions before the loop, because a corrupt version may be too large to count up to.
	if missing := highest - min(highest, uint64(len(written))); missing > uint64(len(unseen)) {
		return nil, false
	}
	for version := uint64(1); version <= highest; version++ {
		if written[version] {
			continue
		}
		if len(unseen) == 0 {
			return nil, false
		}
		versioned = append(versioned, unseen[0].appliedAs(version))
		unseen = unseen[1:]
	}
	return versioned, true
}

// appliedAs returns a put of unknown outcome as an applied one with the given version.
func (o *Operation) appliedAs(version uint64) *Operation {
	known := *o
	known.Outcome = wire.OutcomeApplied
	known.Result = wire.Result{Status: wire.OpOK, Found: true, Version: version}
	return &known
}

// splitIntoSegments sorts operations with known versions. There is only one order that can explain their results. It is
// then split where the version changes. Since gets of the same version commute, we can sort them by their call.
func splitIntoSegments(operations []*Operation) []segment {
	slices.SortStableFunc(operations, func(a, b *Operation) int {
		return cmp.Or(cmp.Compare(a.Result.Version, b.Result.Version),
			cmp.Compare(b.Op.Kind, a.Op.Kind), cmp.Compare(a.Call, b.Call)) // the put of a version precedes its gets
	})
	var segments []segment
	var last keyState // after all writes so far
	first, initial := 0, last
	for i, o := range operations {
		if i-first >= segmentOperationsMin && o.Result.Version != operations[i-1].Result.Version {
			segments = append(segments, segment{initialState: initial, operations: operations[first:i], hasOnlyOneOrder: true})
			first, initial = i, last
		}
		if o.Op.Kind == wire.OpPut {
			last = keyState{version: o.Result.Version, value: string(o.Op.Value)}
		}
	}
	segments = append(segments, segment{initialState: initial, operations: operations[first:], hasOnlyOneOrder: true})
	return segments
}

// findRealTimeViolation looks for two operations whose times contradict the order of the segments: early returned
// before late was called, but is in a later segment. It returns nil if there are none. It goes backwards and keeps in
// early the first return of all later segments, so it need not compare all pairs of segments.
func findRealTimeViolation(segments []segment) (early, late *Operation) {
	for i := len(segments) - 1; i > 0; i-- {
		for _, o := range segments[i].operations {
			if early == nil || o.Return < early.Return {
				early = o
			}
		}
		for _, o := range segments[i-1].operations {
			if early.Return < o.Call {
				return early, o
			}
		}
	}
	return nil, nil
}
