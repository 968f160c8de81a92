package state

import (
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A quota limits the bytes under the prefixes that a user may write (rule U9). This file counts them. After a start, it
// reads these keys over many ticks, and from then on each write updates the counters. They are only kept in memory:
// replicas use them to refuse new requests, but no result of a command depends on them.

// KeyOverhead is the approximate disk space for a key without its name and value.
const KeyOverhead = 32

// usage contains the counters of all users with a quota.
type usage struct {
	upToDate       bool // whether the counters match the current users and their prefixes
	byPrefix       map[spacePrefix]*prefixUsage
	byUser         map[string][]*prefixUsage
	prefixLengths  []int          // lengths of the prefixes, ascending
	partlyMeasured []*prefixUsage // counters that do not cover their whole prefix yet
}

// spacePrefix is a prefix in SpaceState or SpaceTombstones.
type spacePrefix struct {
	space  epaxos.Space
	prefix string
}

// prefixUsage counts the keys under one prefix. Until it is complete, it only covers those before nextKey.
type prefixUsage struct {
	spacePrefix
	size            int64 // the sum of storedSize
	nextKey         string
	isFullyMeasured bool
}

// usageChange is what a write has added to a counter.
type usageChange struct {
	counter *prefixUsage
	size    int64
}

// storedSize returns the bytes of a key and its value, or the weight of a tombstone.
func storedSize(space epaxos.Space, key string, valueSize int, found bool) int64 {
	switch {
	case !found:
		return 0
	case space == epaxos.SpaceTombstones:
		return int64(TombstoneWeight(key))
	default:
		return int64(KeyOverhead + len(key) + valueSize)
	}
}

// Usage returns the bytes of all keys and values that a user with a quota may write. It is too low until MeasureUsage
// has returned true.
func (s *State) Usage(user string) (bytes uint64) { return s.usage.total(user, epaxos.SpaceState) }

// TombstoneUsage is Usage for the tombstones of these keys. It returns the sum of their TombstoneWeight.
func (s *State) TombstoneUsage(user string) (weight uint64) {
	return s.usage.total(user, epaxos.SpaceTombstones)
}

func (u *usage) total(user string, space epaxos.Space) (size uint64) {
	if !u.upToDate { // the user may have lost a prefix
		return 0
	}
	for _, p := range u.byUser[user] {
		if p.space == space {
			size += uint64(max(p.size, 0))
		}
	}
	return size
}

// MeasureUsage reads keys that Usage does not cover yet, for about the given units of Work. It reports whether there
// are none left. There are uncounted keys after a start, and when a user gets a quota or another prefix.
func (s *State) MeasureUsage(work uint64) (complete bool, err error) {
	u := &s.usage
	if !u.upToDate {
		users, err := s.Users()
		if err != nil {
			return false, err
		}
		*u = newUsage(users, u.byPrefix)
	}
	for until := s.work + work; len(u.partlyMeasured) > 0 && s.work < until && err == nil; {
		if err = s.measurePrefix(u.partlyMeasured[0], until); u.partlyMeasured[0].isFullyMeasured {
			u.partlyMeasured = u.partlyMeasured[1:]
		}
	}
	return len(u.partlyMeasured) == 0, err
}

// measurePrefix extends a counter until it is complete, Work reaches a limit, or the scan is interrupted.
func (s *State) measurePrefix(p *prefixUsage, workLimit uint64) error {
	p.isFullyMeasured = true
	uncounted := Scan{Space: p.space, From: p.nextKey, To: wire.PrefixEnd(p.prefix), InParts: true}
	rest, err := s.scanEntries(uncounted, func(e scanEntry) bool {
		p.size += storedSize(p.space, e.key, e.valueSize, true)
		if s.work >= workLimit {
			p.nextKey, p.isFullyMeasured = e.key+"\x00", false
		}
		return p.isFullyMeasured
	})
	if rest != "" {
		p.nextKey, p.isFullyMeasured = rest, false
	}
	return err
}

// newUsage returns the counters for these users. A prefix that has a counter in old keeps it.
func newUsage(users []wire.User, old map[spacePrefix]*prefixUsage) usage {
	u := usage{upToDate: true, byPrefix: map[spacePrefix]*prefixUsage{}, byUser: map[string][]*prefixUsage{}}
	for _, space := range []epaxos.Space{epaxos.SpaceState, epaxos.SpaceTombstones} {
		for i := range users {
			if users[i].Quota > 0 {
				u.addUser(&users[i], space, old)
			}
		}
	}
	slices.Sort(u.prefixLengths)
	u.prefixLengths = slices.Compact(u.prefixLengths)
	return u
}

// addUser adds the counters of a user in one space.
func (u *usage) addUser(user *wire.User, space epaxos.Space, old map[spacePrefix]*prefixUsage) {
	var own []*prefixUsage
	for _, prefix := range slices.Sorted(slices.Values(writablePrefixes(user))) {
		if len(own) > 0 && strings.HasPrefix(prefix, own[len(own)-1].prefix) {
			continue // its keys must not count twice
		}
		id := spacePrefix{space, prefix}
		if u.byPrefix[id] == nil {
			p := old[id]
			if p == nil {
				p = &prefixUsage{spacePrefix: id, nextKey: prefix}
			}
			if !p.isFullyMeasured {
				u.partlyMeasured = append(u.partlyMeasured, p)
			}
			u.byPrefix[id], u.prefixLengths = p, append(u.prefixLengths, len(prefix))
		}
		own = append(own, u.byPrefix[id])
	}
	u.byUser[user.Name] = append(u.byUser[user.Name], own...)
}

// updateUsageBeforeWrite updates the usage before a key of the state machine or a tombstone is written.
func (s *State) updateUsageBeforeWrite(space epaxos.Space, key string, value []byte, found bool) {
	for _, n := range s.usage.prefixLengths {
		if n > len(key) {
			return
		}
		p := s.usage.byPrefix[spacePrefix{space, key[:n]}]
		if p == nil || !p.isFullyMeasured && key >= p.nextKey {
			continue
		}
		old, err := s.sizeBeforeWrite(space, key, found)
		if err != nil {
			s.usage = usage{} // Put and Delete cannot return an error, so drop the counters; MeasureUsage rebuilds them
			return
		}
		growth := storedSize(space, key, len(value), found) - old
		p.size += growth
		if s.undo.isRecording {
			s.undo.usageChanges = append(s.undo.usageChanges, usageChange{p, growth})
		}
	}
}

// sizeBeforeWrite returns the storedSize of a key that is about to be set or deleted.
func (s *State) sizeBeforeWrite(space epaxos.Space, key string, isSet bool) (int64, error) {
	if space == epaxos.SpaceTombstones && (!isSet || s.isKnownToHaveValue(key)) {
		// This needs no read: we only delete tombstones that exist, and a key with a value has none.
		return storedSize(space, key, 0, !isSet), nil
	}
	old, err := s.load(space, key)
	if err != nil {
		return 0, err
	}
	return storedSize(space, key, old.valueSize, old.found), nil
}
