package server

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Finds the keys that are written most often, which helps an operator to explain conflicts and queues. A counter for
// each key would take too much memory, so there are only 64, and keys that are seldom written keep replacing each
// other.

// BusyKey is a key that the clients of a replica write often.
type BusyKey struct {
	Key  string  `json:"key"`        // shortened
	Rate float64 `json:"per_second"` // writes per second; the real rate may be slightly higher
}

const (
	busyKeysPeriod = 10 * time.Second
	busyKeysMax    = 64
)

var busyKeySeed = maphash.MakeSeed()

// busyKeyCounter counts the writes to the busiest keys in a period. It uses the algorithm Space-Saving (Metwally,
// Agrawal and El Abbadi, ICDT 2005): an unknown key takes over the smallest counter.
type busyKeyCounter struct {
	periodStart     time.Duration
	totalWrites     uint64
	counts          [busyKeysMax]keyCount // unused ones are zero
	previousBusiest []BusyKey             // the busiest keys of the previous period
}

type keyCount struct {
	key                 string
	hash                uint64 // of the key, so that a search does not read the other keys
	count, overestimate uint64 // the writes to the key are between count-overestimate and count
}

// add counts each single key that a footprint writes. It ignores ranges.
func (b *busyKeyCounter) add(now time.Duration, f epaxos.Footprint) {
	b.rotate(now)
	for i := range f {
		if a := &f[i]; changesOneKey(a) {
			b.countKey(a.Key)
		}
	}
}

func (b *busyKeyCounter) countKey(key string) {
	b.totalWrites++
	hash, smallest := maphash.String(busyKeySeed, key), &b.counts[0]
	for i := range b.counts {
		c := &b.counts[i]
		if c.hash == hash && c.key == key {
			c.count++
			return
		}
		if c.count < smallest.count {
			smallest = c
		}
	}
	*smallest = keyCount{key: strings.Clone(key), hash: hash, count: smallest.count + 1, overestimate: smallest.count}
}

// rotate begins a new period if the current one is over, and keeps the busiest keys in previousBusiest.
func (b *busyKeyCounter) rotate(now time.Duration) {
	if b.previousBusiest != nil && now-b.periodStart < busyKeysPeriod {
		return
	}
	b.previousBusiest = []BusyKey{}
	if seconds := (now - b.periodStart).Seconds(); now-b.periodStart < 2*busyKeysPeriod {
		for _, c := range b.counts {
			// Report only keys with more than 1 % of the writes. Otherwise, random keys would appear if all are equally busy.
			if writes := c.count - c.overestimate; writes > max(1, b.totalWrites/100) {
				b.previousBusiest = append(b.previousBusiest, BusyKey{shortenKey(c.key), float64(writes) / seconds})
			}
		}
	}
	slices.SortFunc(b.previousBusiest, func(a, c BusyKey) int {
		return cmp.Or(cmp.Compare(c.Rate, a.Rate), cmp.Compare(a.Key, c.Key))
	})
	clear(b.counts[:])
	b.periodStart, b.totalWrites = now, 0
}

// BusyKeys returns the keys that clients of this replica have written most often in the last ten seconds, busiest
// first.
func (s *Server) BusyKeys() (all []BusyKey) {
	s.inbox.runOnLoop(func(l *loop) {
		l.busyKeys.rotate(l.now())
		all = l.busyKeys.previousBusiest
	})
	return all
}
