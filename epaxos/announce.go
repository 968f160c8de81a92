package epaxos

import "slices"

// Announcements tell a replica which keys a command may use while the command is still under way (docs/protocol.md,
// rule X15). They change no instance and are never saved.

func (r *Replica) onAnnouncement(from int, m Announcement) bool {
	column, possible := r.columnOf(m.ID)
	if !possible || from != column {
		return false
	}
	r.ready.Announced = append(r.ready.Announced, m)
	return true
}

// Widen returns a footprint that interferes with everything that f interferes with, and is usually shorter. It replaces
// each access by the first of the ranges that includes it. A range that replaces different modes is written, because
// nothing commutes with both. Other accesses stay as they are.
func (f Footprint) Widen(ranges Footprint) Footprint {
	var wider Footprint
	indexes := slices.Repeat([]int{-1}, len(ranges)) // of each range in wider
	for i := range f {
		a := &f[i]
		at := slices.IndexFunc(ranges, func(r Access) bool { return r.Range && r.Space == a.Space && r.includes(a) })
		switch {
		case at < 0 || a.Mode == Everything:
			wider = append(wider, *a)
		case indexes[at] < 0:
			indexes[at] = len(wider)
			wider = append(wider, Access{Mode: a.Mode, Space: a.Space, Range: true, Key: ranges[at].Key, End: ranges[at].End})
		case wider[indexes[at]].Mode != a.Mode:
			wider[indexes[at]].Mode = Write
		}
	}
	return wider
}
