package state

import (
	"errors"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// KeyOverhead is the approximate disk space for a key without its name and value.
const KeyOverhead = 32

// usage counts the bytes under the prefixes that users with a quota may write (rule U9). It is only kept in memory,
// and no result depends on it.
type usage struct {
	upToDate      bool // whether the counters match the current users and their prefixes
	byPrefix      map[string]*prefixUsage
	byUser        map[string][]*prefixUsage
	prefixLengths []int          // lengths of the prefixes, ascending
	incomplete    []*prefixUsage // counters that do not cover their whole prefix yet
}

// prefixUsage counts the bytes under one prefix. Until it is complete, it only covers the keys before nextKey.
type prefixUsage struct {
	prefix   string
	bytes    int64
	nextKey  string
	complete bool
}

// usageChange is what a write has added to a counter.
type usageChange struct {
	counter *prefixUsage
	bytes   int64
}

func storedBytes(key string, length int, found bool) int64 {
	if !found {
		return 0
	}
	return int64(KeyOverhead + len(key) + length)
}

// Usage returns the bytes of all keys and values that a user with a quota may write. It is too low until MeasureUsage
// has returned true.
func (s *State) Usage(user string) (bytes uint64) {
	if !s.usage.upToDate { // the user may have lost a prefix
		return 0
	}
	for _, p := range s.usage.byUser[user] {
		bytes += uint64(max(p.bytes, 0))
	}
	return bytes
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
	for until := s.work + work; len(u.incomplete) > 0 && s.work < until && err == nil; {
		if err = s.measurePrefix(u.incomplete[0], until); u.incomplete[0].complete {
			u.incomplete = u.incomplete[1:]
		}
	}
	return len(u.incomplete) == 0, err
}

// measurePrefix extends a counter until it is complete, Work reaches a limit, or the scan is interrupted.
func (s *State) measurePrefix(p *prefixUsage, workLimit uint64) error {
	p.complete = true
	skipsLeft := skipsPerAttempt
	rest, err := s.scanHeadsPart(epaxos.SpaceState, p.nextKey, wire.PrefixEnd(p.prefix), &skipsLeft,
		func(e scanEntry) bool {
			p.bytes += storedBytes(e.key, e.valueSize, true)
			if s.work >= workLimit {
				p.nextKey, p.complete = e.key+"\x00", false
			}
			return p.complete
		})
	if errors.Is(err, ErrInterrupted) {
		p.nextKey, p.complete, err = rest, false, nil
	}
	return err
}

// newUsage returns the counters for these users. A prefix that has a counter in old keeps it.
func newUsage(users []wire.User, old map[string]*prefixUsage) usage {
	u := usage{upToDate: true, byPrefix: map[string]*prefixUsage{}, byUser: map[string][]*prefixUsage{}}
	for i := range users {
		if users[i].Quota == 0 {
			continue
		}
		var own []*prefixUsage
		for _, prefix := range slices.Sorted(slices.Values(users[i].Write)) {
			if len(own) > 0 && strings.HasPrefix(prefix, own[len(own)-1].prefix) {
				continue // its keys must not count twice
			}
			if u.byPrefix[prefix] == nil {
				p := old[prefix]
				if p == nil {
					p = &prefixUsage{prefix: prefix, nextKey: prefix}
				}
				if !p.complete {
					u.incomplete = append(u.incomplete, p)
				}
				u.byPrefix[prefix], u.prefixLengths = p, append(u.prefixLengths, len(prefix))
			}
			own = append(own, u.byPrefix[prefix])
		}
		u.byUser[users[i].Name] = own
	}
	slices.Sort(u.prefixLengths)
	u.prefixLengths = slices.Compact(u.prefixLengths)
	return u
}

// countWrite updates the usage before a key of the state machine is written.
func (s *State) countWrite(key string, value []byte, found bool) {
	for _, n := range s.usage.prefixLengths {
		if n > len(key) {
			return
		}
		p := s.usage.byPrefix[key[:n]]
		if p == nil || !p.complete && key >= p.nextKey {
			continue
		}
		old, err := s.load(epaxos.SpaceState, key)
		if err != nil {
			s.usage = usage{} // Put and Delete cannot return an error, so drop the counters; MeasureUsage rebuilds them
			return
		}
		growth := storedBytes(key, len(value), found) - storedBytes(key, old.valueSize, old.found)
		p.bytes += growth
		if s.undo.active {
			s.undo.usageChanges = append(s.undo.usageChanges, usageChange{p, growth})
		}
	}
}
