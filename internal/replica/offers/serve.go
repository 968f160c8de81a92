package offers

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/execution"
)

// Which poll gets which keys, and when to search again.

// Serve returns the answers that are due. It searches for at least one prefix, and for further ones until mustStop
// returns true. roundTrip is how long a request takes to become known to this replica.
func (r *Registry) Serve(now, roundTrip time.Duration, search Search, mustStop func() bool) []Offer {
	r.recent.forgetOld(now)
	s := round{Registry: r, now: now, offerTime: max(offerRoundTrips*roundTrip, offerTimeMin), search: search}
	for i, prefix := range r.duePrefixes(now) {
		if i > 0 && mustStop() {
			break
		}
		s.serveGroup(prefix)
	}
	r.checkAt = never
	//lint:ordered it computes a minimum
	for _, group := range r.byPrefix {
		r.checkAt = min(r.checkAt, group.checkAt)
	}
	answers := r.answers
	r.answers = nil
	return answers
}

// duePrefixes returns the prefixes that need a search. Those that have waited longest for one come first.
func (r *Registry) duePrefixes(now time.Duration) (due []string) {
	//lint:ordered the results are sorted below
	for prefix, group := range r.byPrefix {
		if group.checkAt <= now {
			due = append(due, prefix)
		}
	}
	slices.SortFunc(due, func(a, b string) int {
		return cmp.Or(cmp.Compare(r.byPrefix[a].servedAt, r.byPrefix[b].servedAt), cmp.Compare(a, b))
	})
	return due
}

// round is one call of Serve.
type round struct {
	*Registry
	now       time.Duration
	offerTime time.Duration // for how long an offer keeps a key from other polls
	search    Search
}

func (s *round) serveGroup(prefix string) {
	group := s.byPrefix[prefix]
	group.checkAt, group.servedAt = never, s.now
	var waiting []*Poll
	for _, p := range slices.Clone(group.polls) {
		if p.Waits {
			waiting = append(waiting, p)
		} else {
			s.serveAtOnce(group, p)
		}
	}
	if len(waiting) > 0 {
		s.serveWaiting(group, waiting)
	}
}

// serveAtOnce answers a poll that does not wait. It also counts the keys that were offered to others, because its
// client would take an empty offer to mean that nothing is ready.
func (s *round) serveAtOnce(group *pollGroup, p *Poll) {
	if p.Wanted > 0 && !p.CanBegin() {
		group.checkBy(s.now + 1) // in the next turn, but without causing one
		return
	}
	ready, _ := s.search(p, int(p.Wanted), p.clockMillis(s.now), func(string) bool { return true })
	if len(ready.Keys) == 0 && ready.SearchFrom != "" {
		group.checkBy(s.now)
		return
	}
	s.answer(p, len(ready.Keys))
}

// serveWaiting divides the keys that are ready between the polls that wait, with one search for all of them.
func (s *round) serveWaiting(group *pollGroup, polls []*Poll) {
	wanted, latestMillis := 0, uint64(0)
	for _, p := range polls {
		wanted += int(p.Wanted)
		latestMillis = max(latestMillis, p.clockMillis(s.now))
	}
	ready, hasBusyKeys := s.search(polls[0], min(wanted, searchKeysMax), latestMillis, func(key string) bool {
		until := s.recent.byKey[key].until
		if until > s.now {
			group.checkBy(until)
		}
		return until <= s.now
	})
	offered := make([]uint64, len(polls))
	for _, key := range ready.Keys {
		if i := s.receiverOf(key, polls, offered); i >= 0 {
			offered[i]++
			s.recent.add(key.Key, s.now+s.offerTime)
		}
	}
	for i, p := range polls {
		if offered[i] > 0 {
			s.answer(p, int(offered[i]))
			group.checkBy(s.now) // the other polls may have another clock, or there may be more keys
		}
	}
	if ready.SearchFrom != "" {
		group.checkBy(s.now)
	}
	if hasBusyKeys {
		group.checkBy(s.now + s.offerTime)
	}
	if ready.NextMillis > latestMillis {
		group.checkBy(s.now + time.Duration(min(ready.NextMillis-latestMillis, waitMillisMax))*time.Millisecond)
	}
}

// receiverOf returns the index of the poll that gets a key, or -1. That is the oldest one, so that the clients take
// turns. Every second offer of a key goes to the newest instead, because the oldest may all be of clients that have
// crashed.
func (s *round) receiverOf(key execution.ReadyKey, polls []*Poll, offered []uint64) int {
	order := slices.All(polls)
	if s.recent.byKey[key.Key].count%2 == 1 {
		order = slices.Backward(polls)
	}
	for i, p := range order {
		if offered[i] < p.Wanted && key.SinceMillis <= p.clockMillis(s.now) {
			return i
		}
	}
	return -1
}

func (g *pollGroup) checkBy(at time.Duration) { g.checkAt = min(g.checkAt, at) }

// recentOffers remembers the offered keys until offerMemory after the end of their last offers.
type recentOffers struct {
	byKey map[string]recentOffer
	order []recentOffer // oldest first
	bytes int           // the memory for both
}

type recentOffer struct {
	key   string
	until time.Duration
	count int // of the offers of this key
}

func (o *recentOffers) add(key string, until time.Duration) {
	if o.byKey == nil {
		o.byKey = map[string]recentOffer{}
	}
	offer := recentOffer{key: key, until: until, count: o.byKey[key].count + 1}
	o.byKey[key] = offer
	o.order = append(o.order, offer)
	o.bytes += len(key) + offerOverheadBytes
}

func (o *recentOffers) forgetOld(now time.Duration) {
	for len(o.order) > 0 && (o.order[0].until+offerMemory <= now || o.bytes > recentBytesMax) {
		oldest := o.order[0]
		if o.byKey[oldest.key] == oldest {
			delete(o.byKey, oldest.key)
		}
		o.bytes -= len(oldest.key) + offerOverheadBytes
		o.order[0] = recentOffer{}
		o.order = o.order[1:]
	}
}
