package server

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// BusyKey is a key that the clients of a replica write often.
type BusyKey struct {
	Key  string  `json:"key"`        // shortened
	Rate float64 `json:"per_second"` // number of writes; the real rate may be slightly higher
}

const (
	busyPeriod  = 10 * time.Second
	busyKeysMax = 64
)

// busyKeyCounter counts the writes to the busiest keys in a period. It uses the algorithm Space-Saving (Metwally, Agrawal and
// El Abbadi, ICDT 2005): an unknown key takes over the smallest counter.
type busyKeyCounter struct {
	periodStart time.Duration
	total       uint64
	counts      []keyCount
	index       map[string]int // of counts
	last        []BusyKey      // of the previous period
}

type keyCount struct {
	key                 string
	count, overestimate uint64 // the writes to the key are between count-overestimate and count
}

// add counts a write.
func (b *busyKeyCounter) add(now time.Duration, f epaxos.Footprint) {
	b.rotate(now)
	for i := range f {
		if a := &f[i]; a.Space == epaxos.SpaceState && !a.Range && a.Mode != epaxos.Read && a.Mode != epaxos.Everything {
			b.count(a.Key)
		}
	}
}

func (b *busyKeyCounter) count(key string) {
	b.total++
	if i, known := b.index[key]; known {
		b.counts[i].count++
		return
	}
	i, one := len(b.counts), keyCount{key: strings.Clone(key), count: 1}
	if i < busyKeysMax {
		b.counts = append(b.counts, one)
	} else {
		i = 0
		for j := range b.counts {
			if b.counts[j].count < b.counts[i].count {
				i = j
			}
		}
		delete(b.index, b.counts[i].key)
		one.overestimate = b.counts[i].count
		one.count += one.overestimate
		b.counts[i] = one
	}
	b.index[key] = i
}

// rotate begins a new period if the current one is over.
func (b *busyKeyCounter) rotate(now time.Duration) {
	if b.index != nil && now-b.periodStart < busyPeriod {
		return
	}
	b.last = []BusyKey{}
	if seconds := (now - b.periodStart).Seconds(); now-b.periodStart < 2*busyPeriod {
		for _, c := range b.counts {
			// Without this limit, we would report random keys if all are equally busy.
			if writes := c.count - c.overestimate; writes > max(1, b.total/100) {
				b.last = append(b.last, BusyKey{shortenKey(c.key), float64(writes) / seconds})
			}
		}
	}
	slices.SortFunc(b.last, func(a, c BusyKey) int {
		return cmp.Or(cmp.Compare(c.Rate, a.Rate), cmp.Compare(a.Key, c.Key))
	})
	b.periodStart, b.total, b.counts, b.index = now, 0, b.counts[:0], map[string]int{}
}

// BusyKeys returns the keys that clients of this replica have written most often in the last ten seconds, busiest
// first.
func (s *Server) BusyKeys() (all []BusyKey) {
	s.inbox.do(func() {
		s.busyKeys.rotate(s.now())
		all = s.busyKeys.last
	})
	return all
}
