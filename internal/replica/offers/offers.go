// Package offers tells idle clients when it is worth sending a request with a choice, such as a take of jobs (rule I5
// of docs/internals/protocol).
//
// A watch would wake all of them for each key, and all would then ask for it. So a replica offers each key to one poll,
// and only to another one if the key is still ready some round trips later. An offer is a hint: it is not replicated,
// and reserves nothing.
package offers

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

const never time.Duration = math.MaxInt64

// Poll is a request for an offer.
type Poll struct {
	wire.OfferRequest
	ID     epaxos.ProposalID
	User   string
	Prefix string
	// CanBegin reports whether the replica has executed what the client has seen. Only then can it say that nothing is
	// ready.
	CanBegin func() bool

	arrivedAt time.Duration
}

// clockMillis returns the time of the client.
func (p *Poll) clockMillis(now time.Duration) uint64 {
	return p.NowMillis + uint64((now - p.arrivedAt).Milliseconds())
}

// Offer is the answer to a poll.
type Offer struct {
	Poll epaxos.ProposalID
	Keys int
}

// Search returns up to limit wanted keys with the prefix of a poll that are ready at the time of a client. hasBusyKeys
// means that further ones may become ready without any command being executed.
type Search func(
	p *Poll, limit int, nowMillis uint64, isWanted func(key string) bool,
) (ready execution.ReadyKeys, hasBusyKeys bool)

// Registry has the open polls of a replica, and its recent offers. The zero value is empty.
type Registry struct {
	byID     map[epaxos.ProposalID]*Poll
	byPrefix map[string]*pollGroup
	recent   recentOffers
	answers  []Offer       // that Serve has not returned yet
	checkAt  time.Duration // no group has an earlier one
}

// pollGroup has the polls of one prefix.
type pollGroup struct {
	polls    []*Poll       // oldest first; never empty
	checkAt  time.Duration // when a search may find something that the last one has not
	servedAt time.Duration
}

// OpenPolls returns the number of polls without an answer.
func (r *Registry) OpenPolls() int { return len(r.byID) }

// Open adds a poll, and ends an earlier one of the same waiter. That is how a client withdraws a poll.
func (r *Registry) Open(now time.Duration, p Poll) {
	if r.byID == nil {
		r.byID, r.byPrefix = map[epaxos.ProposalID]*Poll{}, map[string]*pollGroup{}
	}
	if r.byPrefix[p.Prefix] == nil {
		r.byPrefix[p.Prefix] = new(pollGroup)
	}
	group := r.byPrefix[p.Prefix]
	earlier := slices.IndexFunc(group.polls, func(other *Poll) bool {
		return other.Waits && other.Waiter == p.Waiter && other.User == p.User
	})
	p.arrivedAt = now
	r.byID[p.ID] = &p
	group.polls = append(group.polls, &p)
	r.wake(group)
	if earlier >= 0 {
		r.answer(group.polls[earlier], 0)
	}
}

// Expire removes a poll. It reports whether an empty offer is the right answer, which it is for one that waits.
func (r *Registry) Expire(id epaxos.ProposalID) bool {
	p := r.byID[id]
	if p != nil {
		r.remove(p)
	}
	r.answers = slices.DeleteFunc(r.answers, func(o Offer) bool { return o.Poll == id })
	return p != nil && p.Waits
}

// AbortAll removes all polls, and returns their IDs.
func (r *Registry) AbortAll() []epaxos.ProposalID {
	ids := slices.Sorted(maps.Keys(r.byID))
	for _, offer := range r.answers {
		ids = append(ids, offer.Poll)
	}
	*r = Registry{}
	return ids
}

func (r *Registry) remove(p *Poll) {
	delete(r.byID, p.ID)
	group := r.byPrefix[p.Prefix]
	group.polls = slices.DeleteFunc(group.polls, func(other *Poll) bool { return other == p })
	if len(group.polls) == 0 {
		delete(r.byPrefix, p.Prefix)
	}
}

func (r *Registry) answer(p *Poll, keys int) {
	r.remove(p)
	r.answers = append(r.answers, Offer{p.ID, keys})
}

// wake lets the next Serve search for a group, which may be nil.
func (r *Registry) wake(group *pollGroup) {
	if group != nil {
		group.checkAt, r.checkAt = 0, 0
	}
}

// NoteExecuted wakes the polls whose keys a command may have written. Their prefixes end with a slash.
func (r *Registry) NoteExecuted(f epaxos.Footprint) {
	if len(r.byPrefix) == 0 {
		return
	}
	for i := range f {
		switch a := &f[i]; {
		case a.Mode == epaxos.Read || a.Space != epaxos.SpaceState:
		case a.Range || a.Mode == epaxos.Everything:
			r.wakeWithin(f[i : i+1])
		default:
			for end := range len(a.Key) - 1 { // the prefix itself is no key that can be ready
				if a.Key[end] == '/' {
					r.wake(r.byPrefix[a.Key[:end+1]])
				}
			}
		}
	}
}

func (r *Registry) wakeWithin(written epaxos.Footprint) {
	//lint:ordered each group is handled independently
	for prefix, group := range r.byPrefix {
		if written.Interferes(epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: prefix, End: wire.PrefixEnd(prefix)}}) {
			r.wake(group)
		}
	}
}

// HasWork reports whether Serve has anything to do at a time.
func (r *Registry) HasWork(at time.Duration) bool {
	return len(r.answers) > 0 || len(r.byID) > 0 && r.checkAt <= at
}
