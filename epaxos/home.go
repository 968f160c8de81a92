package epaxos

import (
	"math"
	"slices"
	"time"
)

// The home of a contended key is the replica that should lead the commands on it (docs/protocol.md, N). The commands of
// one leader depend on each other in order, so they take the fast path and never form a cycle. This only affects speed:
// any replica may lead any command at any time, and replicas may disagree about the home.

const (
	// homeMemory determines how fast earlier commands lose their influence: after this time, one counts only 1/e.
	homeMemory = 3 * time.Second
	// homeConflicts and homeRivals are the limits for the recent conflicts and for the recent requests from replicas
	// other than the busiest one. A key becomes contended above both limits. It remains so until these requests fall
	// below homeLeave.
	homeConflicts = 0.5
	homeRivals    = 1.5
	homeLeave     = 0.1
	// homePrior is the number of typical requests that we add to those of a key. Most contended keys have only a few
	// recent requests, which say little about the region of the next one. We add none if one replica has received
	// homeLocal times as many as all others.
	homePrior = 20
	homeLocal = 4
	// homeStart is the number of requests of each replica that we assume when contention begins.
	homeStart = 100
	// homeMargin and commonMargin ensure that the home only moves if another replica is clearly better. They favor the
	// replica that leads most commands on the key, and the one that is best for all contended keys together.
	homeMargin   = 0.96
	commonMargin = 0.93
	// homeNoise is added to all response times, so that the margins exceed the noise of round trips within a site.
	homeNoise = 20 * time.Millisecond
	// homeInterval is how long a choice is valid.
	homeInterval = 100 * time.Millisecond
	// homePatience limits the time that we wait for a home that still works, as a multiple of Timing.Resend.
	homePatience = 4
)

// homes chooses the homes of contended keys. All replicas come to nearly the same result, because they see the same
// commands and share their round-trip times.
type homes struct {
	keys   map[string]*busyKey
	all    *busyKey          // the sum of these keys
	most   int               // limit for the number of keys
	trips  [][]time.Duration // round-trip times, by column; 0 if unknown
	quorum int               // size of a fast quorum
	swept  time.Duration
}

// busyKey describes how a key was used recently.
type busyKey struct {
	at        time.Duration // of the last update
	requests  []float64     // by column: received from clients
	led       []float64     // by column: commands
	conflicts float64       // commands whose leader did not know a concurrent one
	contended bool
	home      int // column, or -1
	chosen    time.Duration
}

func newBusyKey(n int) *busyKey {
	return &busyKey{requests: make([]float64, n), led: make([]float64, n), home: -1}
}

func newHomes(m Membership, most int) homes {
	h := homes{most: most, keys: map[string]*busyKey{}, trips: make([][]time.Duration, m.N()), quorum: m.FastQuorum()}
	for i := range h.trips {
		h.trips[i] = make([]time.Duration, m.N())
	}
	return h
}

// leads reports whether an access matters for the choice of a home. Adds don't, because they commute.
func (a *Access) leads() bool { return !a.Range && a.Mode == Write && a.Space == SpaceState }

// saw counts a command. If some of its requests were forwarded, senders contains the columns that received them.
// conflict is set if a voter knew a concurrent command that the leader did not know.
func (h *homes) saw(now time.Duration, f Footprint, leader int, senders []int, conflict bool) {
	if len(h.keys) == 0 && !conflict {
		return
	}
	for i := range f {
		a := &f[i]
		if !a.leads() {
			continue
		}
		k := h.keys[a.Key]
		if k == nil {
			if !conflict || len(h.keys) >= h.most {
				continue
			}
			if len(h.keys) == 0 {
				h.assumeEqualDemand(now)
			}
			k = newBusyKey(len(h.trips))
			h.keys[a.Key] = k
		}
		k.count(now, leader, senders)
		h.all.count(now, leader, senders)
		if conflict {
			k.conflicts++
		}
		k.contended = k.contended || k.rivals() >= homeRivals && k.conflicts >= homeConflicts
	}
}

// assumeEqualDemand should be called when contention begins. If the first few requests determined the home, it would
// soon have to move, and each move causes conflicts. The assumption fades like real requests.
func (h *homes) assumeEqualDemand(now time.Duration) {
	h.all = newBusyKey(len(h.trips))
	h.all.at = now
	for column := range h.all.requests {
		h.all.requests[column] = homeStart
	}
}

func (k *busyKey) count(now time.Duration, leader int, senders []int) {
	k.decay(now)
	k.led[leader]++
	if senders == nil {
		k.requests[leader]++
	}
	for _, column := range senders {
		k.requests[column]++
	}
}

func (k *busyKey) decay(now time.Duration) {
	factor := math.Exp(-float64(max(now-k.at, 0)) / float64(homeMemory))
	k.at = max(k.at, now)
	k.conflicts *= factor
	for i := range k.requests {
		k.requests[i] *= factor
		k.led[i] *= factor
	}
}

// rivals returns the number of requests, except for those of the busiest replica.
func (k *busyKey) rivals() float64 { return sum(k.requests) - slices.Max(k.requests) }

func sum(values []float64) float64 {
	total := 0.0
	for _, v := range values {
		total += v
	}
	return total
}

// of returns the column of the home of a key, or -1 if it doesn't have one.
func (h *homes) of(now time.Duration, key string, fit func(column int) bool) int {
	k := h.keys[key]
	if k == nil {
		return -1
	}
	if k.chosen > 0 && now-k.chosen < homeInterval && (k.home < 0 || fit(k.home)) {
		return k.home
	}
	k.decay(now)
	k.chosen, k.home = now, -1
	k.contended = k.contended && k.rivals() >= homeLeave
	if k.contended {
		k.home = h.choose(k, h.choose(h.all, -1, fit), fit)
	}
	return k.home
}

// choose returns the column with the lowest mean response time for the recent requests. To ensure that all replicas
// agree, it prefers the common home, and a replica that already leads most commands.
func (h *homes) choose(k *busyKey, common int, fit func(column int) bool) int {
	total := sum(k.led)
	best, least := -1, math.Inf(1)
	for column := range h.trips {
		time := h.responseTime(k, column, fit) + float64(homeNoise)
		if 2*k.led[column] > total {
			time *= homeMargin
		}
		if column == common {
			time *= commonMargin
		}
		if fit(column) && time < least {
			best, least = column, time
		}
	}
	return best
}

// responseTime returns the mean response time of the recent requests if this column led all of them: the round trip to
// the home, and one from there to its nearest fast quorum. It is infinite if they are not known.
func (h *homes) responseTime(k *busyKey, home int, fit func(column int) bool) float64 {
	mean, total, prior := 0.0, sum(k.requests), 0.0
	if slices.Max(k.requests) < homeLocal*(k.rivals()+1) {
		total, prior = total+homePrior, homePrior/sum(h.all.requests)
	}
	trips := make([]time.Duration, 0, len(h.trips))
	for column, requests := range k.requests {
		if column == home || !fit(column) {
			continue
		}
		trip := h.trip(column, home)
		if trip > 0 {
			trips = append(trips, trip)
		} else if requests > 0 {
			return math.Inf(1)
		}
		mean += (requests + prior*h.all.requests[column]) / total * float64(trip)
	}
	if len(trips) == 0 {
		return math.Inf(1)
	}
	// Without a fast quorum, commands take the slow path. A home still prevents that they wait for each other.
	slices.Sort(trips)
	return mean + float64(trips[max(min(h.quorum-1, len(trips))-1, 0)])
}

// trip returns the round-trip time between two columns, or 0 if neither of them has measured it.
func (h *homes) trip(a, b int) time.Duration {
	if t := h.trips[a][b]; t > 0 {
		return t
	}
	return h.trips[b][a]
}

// sweep deletes the keys that are no longer contended.
func (h *homes) sweep(now time.Duration) {
	if now-h.swept < homeMemory {
		return
	}
	h.swept = now
	//lint:ordered each for itself
	for name, k := range h.keys {
		if k.decay(now); k.rivals() < homeLeave && k.conflicts < homeLeave {
			delete(h.keys, name)
		}
	}
}

// columnsOf returns the columns of some replicas, without those that do not vote.
func (m Membership) columnsOf(ids []ReplicaID) []int {
	var all []int
	for _, id := range ids {
		if column, votes := m.Column(id); votes {
			all = append(all, column)
		}
	}
	return all
}
