package epaxos_test

import (
	"fmt"
	"math/bits"

	"github.com/epaxos/epaxos/epaxos"
)

// violation formats a violated invariant. All checkers must use it, so that verification/mutants can find out which
// invariant has detected a planted bug.
func violation(of, format string, args ...any) string {
	return fmt.Sprintf("violation of %s: %s", of, fmt.Sprintf(format, args...))
}

// disk contains the data that is found after a crash: all records that were synced, and possibly the first of the other
// records. It also checks that a message isn't sent before the records that it relies on are durable (rules S1 to S3).
type disk struct {
	synced, unsynced []epaxos.Record
	mergedRecords    map[epaxos.InstanceID]epaxos.Record // synced records, merged for each instance
	highestSlots     map[epaxos.ReplicaID]epaxos.Slot    // the highest synced slot of each column
}

func newDisk() *disk {
	return &disk{mergedRecords: map[epaxos.InstanceID]epaxos.Record{}, highestSlots: map[epaxos.ReplicaID]epaxos.Slot{}}
}

// save saves the records of a turn. If an invariant is violated, a description is returned.
func (d *disk) save(records []epaxos.Record, sync bool) string {
	d.unsynced = append(d.unsynced, records...)
	if !sync {
		return ""
	}
	return d.sync(len(d.unsynced))
}

// crash keeps the given number of unsynced records, oldest first, and discards the rest.
func (d *disk) crash(kept int) string {
	failure := d.sync(kept)
	d.unsynced = nil
	return failure
}

func (d *disk) sync(count int) string {
	failure := ""
	for _, r := range d.unsynced[:count] {
		if reason := d.mergeRecord(r); reason != "" && failure == "" {
			failure = reason
		}
	}
	d.synced = append(d.synced, d.unsynced[:count]...)
	d.unsynced = d.unsynced[count:]
	return failure
}

func (d *disk) mergeRecord(r epaxos.Record) string {
	old, known := d.mergedRecords[r.ID]
	if r.Command == nil {
		r.Command = old.Command
	}
	if r.Initial == nil {
		r.Initial = old.Initial
	}
	d.mergedRecords[r.ID] = r
	d.highestSlots[r.ID.Replica] = max(d.highestSlots[r.ID.Replica], r.ID.Slot)
	switch {
	case r.Promised.Less(r.Accepted):
		return violation("promise", "%v accepted at %v above its promise %v", r.ID, r.Accepted, r.Promised)
	case known && (r.Promised.Less(old.Promised) || r.Accepted.Less(old.Accepted) || r.Phase < old.Phase):
		return violation("promise", "%v went back from %v @%v/%v to %v @%v/%v", r.ID,
			old.Phase, old.Promised, old.Accepted, r.Phase, r.Promised, r.Accepted)
	case old.Phase == epaxos.Committed && (r.NoOp != old.NoOp || !r.Deps.Equal(old.Deps)):
		return violation("agreement", "%v was committed and has changed", r.ID)
	case old.Phase == epaxos.Initial && r.Phase == epaxos.PreAccepted && !r.Promised.IsZero():
		return violation("promise", "%v is pre-accepted after the promise %v", r.ID, r.Promised)
	case old.Phase == epaxos.Accepted && old.Accepted == r.Accepted && (r.NoOp != old.NoOp || !r.Deps.Equal(old.Deps)):
		return violation("commit-votes", "%v has another value at ballot %v than was accepted", r.ID, r.Accepted)
	case old.Initial != nil && !r.Initial.Equal(old.Initial):
		return violation("commit-votes", "%v has other initial dependencies", r.ID)
	}
	return ""
}

// checkSend returns the reason if a message must not be sent yet, or an empty string.
func (d *disk) checkSend(m epaxos.Message) string {
	r := d.mergedRecords[epaxos.InstanceOf(m)]
	durable := true
	switch m := m.(type) {
	case epaxos.PreAccept:
		durable = r.Phase >= epaxos.PreAccepted && r.Command != nil && r.Initial.Equal(m.Initial)
	case epaxos.PreAcceptReply:
		durable = r.Phase >= epaxos.PreAccepted && r.Command != nil && r.Deps.Equal(m.Deps)
	case epaxos.Accept:
		durable = r.Phase >= epaxos.Accepted && !r.Accepted.Less(m.Ballot) && r.Deps.Equal(m.Deps)
	case epaxos.AcceptReply:
		durable = r.Phase >= epaxos.Accepted && !r.Accepted.Less(m.Ballot)
	case epaxos.Recover:
		durable = !r.Promised.Less(m.Ballot)
	case epaxos.RecoverReply:
		durable = r.Promised == m.Ballot && r.Phase == m.Phase && r.Accepted == m.Accepted &&
			r.Deps.Equal(m.Deps) && r.Initial.Equal(m.Initial)
	case epaxos.ValidateReply:
		durable = !r.Promised.Less(m.Ballot) && r.Initial != nil && r.Command != nil
	}
	if durable {
		return ""
	}
	return violation("durability", "%T of %v is not what the disk holds: %v @%v/%v", m,
		r.ID, r.Phase, r.Promised, r.Accepted)
}

// checkEarlySend checks that rule S9 allows a message to leave before the records of its turn are synced.
func (d *disk) checkEarlySend(m epaxos.Message) string {
	p, isPreAccept := m.(epaxos.PreAccept)
	if highest := d.highestSlots[p.ID.Replica]; !isPreAccept || p.ID.Slot != highest+1 {
		return violation("durability", "%T of %v was sent early, and the disk contains slots up to %d", m,
			epaxos.InstanceOf(m), highest)
	}
	return ""
}

// checkResponse checks rule S2. Under the optimised rules, a commit on the fast path must be durable before it is
// announced.
func (d *disk) checkResponse(m epaxos.Membership, l epaxos.Led) string {
	if l.Fast && m.N() < 2*m.E+m.F+1 && d.mergedRecords[l.ID].Phase != epaxos.Committed {
		return violation("durability", "the commit of %v on the fast path was sent before it was synced", l.ID)
	}
	return ""
}

// voteChecker records what all replicas have done, including before restarts. It checks whether there is a quorum of
// votes for a proposal or decision.
type voteChecker struct {
	members        epaxos.Membership
	proposed       map[attemptKey]string
	votes          map[attemptKey]voterSet
	lowestAccepted map[epaxos.InstanceID]epaxos.Ballot // the lowest ballot with an accepted value
	accepts        map[epaxos.InstanceID][]proposal
	initialDeps    map[epaxos.InstanceID]epaxos.Dependencies // the initial dependencies
	chosen         map[epaxos.InstanceID]proposal
}

// proposal is the value in an Accept or a decision. Each instance has only one command.
type proposal struct {
	ballot epaxos.Ballot
	value  string
}

func formatValue(noOp bool, d epaxos.Dependencies) string {
	return fmt.Sprintf("no-op=%v deps=%v", noOp, d)
}

type attemptKey struct {
	id     epaxos.InstanceID
	ballot epaxos.Ballot
	kind   actionKind
}

type actionKind uint8

const (
	actionInitial actionKind = iota + 1 // the initial proposal; a vote is a pre-accept with equal dependencies
	actionAccept                        // the value of a ballot; a vote is an accept
	actionPromise
	actionValidate
)

type voterSet uint64

func (v voterSet) count() int { return bits.OnesCount64(uint64(v)) }

func newVoteChecker(m epaxos.Membership) *voteChecker {
	return &voteChecker{
		members: m, proposed: map[attemptKey]string{}, votes: map[attemptKey]voterSet{},
		lowestAccepted: map[epaxos.InstanceID]epaxos.Ballot{}, accepts: map[epaxos.InstanceID][]proposal{},
		chosen: map[epaxos.InstanceID]proposal{}, initialDeps: map[epaxos.InstanceID]epaxos.Dependencies{},
	}
}

// The quorums must be computed here. If we used the functions of the product, a bug in them would affect the check as
// well.
func (l *voteChecker) slowQuorum() int { return l.members.N() - l.members.F }
func (l *voteChecker) fastQuorum() int { return l.members.N() - l.members.E }

func (l *voteChecker) vote(by epaxos.ReplicaID, a attemptKey) { l.votes[a] |= 1 << by }

// recordVotes records the votes in these records.
func (l *voteChecker) recordVotes(by epaxos.ReplicaID, records []epaxos.Record) {
	for _, r := range records {
		l.vote(by, attemptKey{r.ID, r.Promised, actionPromise})
		switch {
		case r.Phase == epaxos.PreAccepted && r.Deps.Equal(r.Initial):
			l.vote(by, attemptKey{id: r.ID, kind: actionInitial})
		case r.Phase == epaxos.Accepted:
			l.vote(by, attemptKey{r.ID, r.Accepted, actionAccept})
			if low, known := l.lowestAccepted[r.ID]; !known || r.Accepted.Less(low) {
				l.lowestAccepted[r.ID] = r.Accepted
			}
		}
	}
}

// checkMessage returns the rule that a message violates, or an empty string.
func (l *voteChecker) checkMessage(e epaxos.Envelope) string {
	switch m := e.Message.(type) {
	case epaxos.PreAccept:
		l.initialDeps[m.ID] = m.Initial
		return l.checkSingleValue(attemptKey{id: m.ID, kind: actionInitial}, fmt.Sprint(m.Command, m.Initial))
	case epaxos.Validate:
		return l.checkSingleValue(attemptKey{id: m.ID, kind: actionInitial}, fmt.Sprint(m.Command, m.Initial))
	case epaxos.ValidateReply:
		l.vote(e.From, attemptKey{m.ID, m.Ballot, actionValidate})
		l.vote(e.To, attemptKey{m.ID, m.Ballot, actionValidate})
	case epaxos.Waiting:
		if n := l.votes[attemptKey{id: m.ID, kind: actionInitial}].count(); m.InitialVotes > n {
			return violation("commit-votes", "the recovery of %v waits with %d equal votes, there are %d", m.ID, m.InitialVotes, n)
		}
	case epaxos.Accept:
		return l.checkAccept(m)
	}
	return ""
}

// checkAccept checks the induction step in the proof of Agreement: above the ballot of a decision, only its value can
// be proposed.
func (l *voteChecker) checkAccept(m epaxos.Accept) string {
	p := proposal{m.Ballot, formatValue(m.Value.Kind == epaxos.NoOp, m.Deps)}
	if reason := l.checkSingleValue(attemptKey{m.ID, m.Ballot, actionAccept}, p.value); reason != "" {
		return reason
	}
	if first, known := l.initialDeps[m.ID]; known && m.Value.Kind == epaxos.Full {
		// Rule D2, and P3 and P5: a vector always contains the initial dependencies.
		own, _ := l.members.Column(m.ID.Replica)
		if !m.Deps.CoversAll(first) || m.Deps[own] != first[own] {
			return violation("commit-votes", "%v is proposed with %v, its initial dependencies are %v", m.ID, m.Deps, first)
		}
	}
	l.accepts[m.ID] = append(l.accepts[m.ID], p)
	if c, known := l.chosen[m.ID]; known && c.ballot.Less(p.ballot) && c.value != p.value {
		return violation("agreement", "%v proposes %s at %v, decided was %s at %v", m.ID,
			p.value, p.ballot, c.value, c.ballot)
	}
	if m.Ballot.IsZero() {
		return ""
	}
	return l.checkRecoveryQuorum(m)
}

// checkSingleValue checks rules P1 and A3: a ballot has only one value.
func (l *voteChecker) checkSingleValue(a attemptKey, value string) string {
	if before, seen := l.proposed[a]; seen && before != value {
		return violation("commit-votes", "%v proposes %s at %v after %s", a.id, value, a.ballot, before)
	}
	l.proposed[a] = value
	return ""
}

// checkRecoveryQuorum checks rules R3 and V1. A recovery requires n-f promises. To propose a command that has not been
// accepted yet, n-f validations are required as well.
func (l *voteChecker) checkRecoveryQuorum(m epaxos.Accept) string {
	if n := l.votes[attemptKey{m.ID, m.Ballot, actionPromise}].count(); n < l.slowQuorum() {
		return violation("commit-votes", "%v is proposed at %v on %d promises", m.ID, m.Ballot, n)
	}
	n := l.votes[attemptKey{m.ID, m.Ballot, actionValidate}].count()
	low, known := l.lowestAccepted[m.ID]
	inherited := known && low.Less(m.Ballot)
	if m.Value.Kind == epaxos.Full && !inherited && n < l.slowQuorum() && l.slowQuorum() > 1 {
		return violation("commit-votes", "%v is proposed at %v on %d validations", m.ID, m.Ballot, n)
	}
	return ""
}

// checkDecision checks rules P4 and A2 when an instance is committed for the first time. There must be a quorum of
// votes.
func (l *voteChecker) checkDecision(r epaxos.Record) string {
	accepts := l.votes[attemptKey{r.ID, r.Accepted, actionAccept}].count()
	equal := 0
	if r.Accepted.IsZero() {
		equal = l.votes[attemptKey{id: r.ID, kind: actionInitial}].count()
	}
	if accepts < l.slowQuorum() && equal < l.fastQuorum() && l.slowQuorum() > 1 {
		return violation("commit-votes", "%v is decided at %v on %d accepts, %d equal pre-accepts", r.ID, r.Accepted,
			accepts, equal)
	}
	c := proposal{r.Accepted, formatValue(r.NoOp, r.Deps)}
	l.chosen[r.ID] = c
	for _, p := range l.accepts[r.ID] {
		if c.ballot.Less(p.ballot) && c.value != p.value {
			return violation("agreement", "%v is decided as %s at %v, proposed was %s at %v", r.ID,
				c.value, c.ballot, p.value, p.ballot)
		}
	}
	return ""
}
