package calls

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// If other writes change what a function has read, its call must be repeated. A call to which that has happened twice,
// or whose function is slow, keeps its place, as in a line: all replicas hold back later writes of its keys until it is
// decided (rule Y7). Otherwise, constant writers could starve it. Places only delay proposals.

// place is a call of any leader whose last attempt has not decided it.
type place struct {
	leader    epaxos.ReplicaID
	callID    uint64 // identifies the call at its leader, see placeCallID
	number    uint64 // counts from 1, in the order in which this replica has executed the attempts
	keys      epaxos.FootprintIndex
	isRunning bool
	seenAt    time.Duration // the time of its last attempt, or when it became the oldest place
}

// placeList contains the places of one epoch.
type placeList struct {
	oldestFirst []*place // oldest first
	lastNumber  uint64   // the number of the newest place that there has been
}

// placeCallID returns the number that identifies the place of a call at its leader. It is never 0, which means no
// place.
func placeCallID(id epaxos.ProposalID) uint64 { return uint64(id) + 1 }

func (l *placeList) isEmpty() bool { return len(l.oldestFirst) == 0 }

func (l *placeList) find(leader epaxos.ReplicaID, call uint64) *place {
	for _, p := range l.oldestFirst {
		if p.callID == call && p.leader == leader {
			return p
		}
	}
	return nil
}

// holdsBack reports whether a request must wait for an earlier place. An attempt of a call need not wait for the places
// of calls that this replica leads, too, because they share a forecast. It does wait if the function of such a call is
// running.
func (l *placeList) holdsBack(r Request, isAttempt bool, self epaxos.ReplicaID) bool {
	if l.isEmpty() {
		return false
	}
	keys := r.Footprint.Index()
	for _, p := range l.oldestFirst {
		if p.number > r.lastAwaitedPlace {
			break
		}
		isPredicted := isAttempt && p.leader == self && !p.isRunning
		if !isPredicted && p.keys.Interferes(&keys) {
			return true
		}
	}
	return false
}

// HasPlaces reports whether any call holds back others.
func (t *Tracker) HasPlaces() bool { return !t.places.isEmpty() }

// notePlace records an executed attempt.
func (t *Tracker) notePlace(
	now time.Duration, leader epaxos.ReplicaID, effects *wire.Effects, keys epaxos.Footprint, isUndecided bool,
) {
	if effects.Place == 0 {
		return
	}
	p := t.places.find(leader, effects.Place)
	if !isUndecided {
		t.dropPlaces(now, func(other *place) bool { return other == p })
		return
	}
	if p == nil {
		t.places.lastNumber++
		p = &place{leader: leader, callID: effects.Place, number: t.places.lastNumber, keys: keys.Index()}
		t.places.oldestFirst = append(t.places.oldestFirst, p)
	}
	p.isRunning = effects.Ending == wire.EndRunning
	p.seenAt = now
	t.waitersNeedCheck = true
}

// ExpirePlaces drops the places of leaders that have failed or restarted. The oldest place waits for no other, so its
// leader has lost it if it has no attempt for long.
func (t *Tracker) ExpirePlaces(now time.Duration, hasFailed func(leader epaxos.ReplicaID) bool) {
	if t.places.isEmpty() {
		return
	}
	oldest := t.places.oldestFirst[0]
	isAbandoned := now-oldest.seenAt > placeTimeMax
	t.dropPlaces(now, func(p *place) bool { return hasFailed(p.leader) || isAbandoned && p.leader == oldest.leader })
}

func (t *Tracker) dropPlaces(now time.Duration, matches func(*place) bool) {
	l := &t.places
	if l.isEmpty() {
		return
	}
	oldest := l.oldestFirst[0]
	countBefore := len(l.oldestFirst)
	l.oldestFirst = slices.DeleteFunc(l.oldestFirst, matches)
	t.waitersNeedCheck = t.waitersNeedCheck || len(l.oldestFirst) < countBefore
	if !l.isEmpty() && l.oldestFirst[0] != oldest {
		l.oldestFirst[0].seenAt = now
	}
}
