package forming

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These factors are multiples of Healer.SuspectAfter (rule J7).
const (
	// replaceAfterFactor is how long a member must be silent before it is replaced.
	replaceAfterFactor = 5
	// autoReplaceAfterFactor applies without approval, unless the candidate has taken over the address of the member. Only
	// time can tell a partition or a restart from a lost machine.
	autoReplaceAfterFactor = 300
)

// Healer decides about candidates and replacements, as one member sees them at one moment.
type Healer struct {
	Members      wire.Members
	SilentFor    map[epaxos.ReplicaID]time.Duration // as in Description; this member has 0
	Candidates   []Candidate
	SuspectAfter time.Duration // a member that is silent for this long counts as down
	AutoReplace  bool
}

// ErrTooEarly means that a member has not been silent for long enough yet.
var ErrTooEarly = errors.New("it may only be restarting")

// CheckCandidate returns the reason why a candidate must not be approved, or nil (rule J6).
func (h *Healer) CheckCandidate(c *Candidate) error {
	for _, other := range h.Candidates {
		if other.Name == c.Name && other.Incarnation != c.Incarnation {
			return fmt.Errorf("two processes wait under the name %s, at %s and %s: stop one of them", c.Name,
				min(c.Addr, other.Addr), max(c.Addr, other.Addr))
		}
	}
	up := slices.DeleteFunc(slices.Clone(h.Members.Voters), func(v wire.Member) bool {
		return h.SilentFor[v.Replica] >= h.SuspectAfter
	})
	if need := len(h.Members.Voters) - h.Members.F; len(up) < need {
		return fmt.Errorf("the cluster cannot change its members, because it needs %d voters and has %d. Start the others, "+
			"and mount their disks if they came back empty. If these are lost, %s", need, len(up), lostQuorumAdvice)
	}
	if c.FormatMax < h.Members.Format {
		return fmt.Errorf("the cluster has format level %d, but %s only supports %d: upgrade it", h.Members.Format, c.Name,
			c.FormatMax)
	}
	for _, m := range h.Members.All() {
		switch silence := h.SilentFor[m.Replica]; {
		case m.Name != c.Name && m.Addr == c.Addr:
			return fmt.Errorf("%s waits at %s, which is the address of the member %s: give it the certificate of %s, or "+
				"remove that member", c.Name, c.Addr, m.Name, m.Name)
		case m.Name != c.Name:
		case silence < h.SuspectAfter && m.Addr != c.Addr:
			return fmt.Errorf("the member %s works at %s, so the process at %s cannot have its name: stop one of them, or "+
				"give the new one a certificate with another name", m.Name, m.Addr, c.Addr)
		case silence < replaceAfterFactor*h.SuspectAfter:
			return fmt.Errorf("the member %s must be silent for %v first, because %w", m.Name, replaceAfterFactor*h.SuspectAfter,
				ErrTooEarly)
		}
	}
	return nil
}

// HasWork reports whether NextChange may return a change.
func (h *Healer) HasWork() bool {
	replaces := func(learner wire.Member) bool { return h.voterIndex(learner.Name) >= 0 }
	return slices.ContainsFunc(h.Members.Learners, replaces) || slices.ContainsFunc(h.Candidates, h.mayAutoApprove)
}

// voterIndex returns the index of the voter with a name, or -1.
func (h *Healer) voterIndex(name string) int {
	return slices.IndexFunc(h.Members.Voters, func(v wire.Member) bool { return v.Name == name })
}

// mayAutoApprove reports whether a candidate can replace a member without a command, as far as this member knows.
func (h *Healer) mayAutoApprove(c Candidate) bool {
	return h.AutoReplace && c.AutoReplace && len(membersNamed(&h.Members, c.Name)) > 0 && h.CheckCandidate(&c) == nil
}

// Change is a membership change with its reason.
type Change struct {
	Members wire.Members
	Reason  string
}

// NextChange returns the change that this member should propose, or nil (rules J7 and J8). The survey must be the
// result of asking at the addresses of all members.
func (h *Healer) NextChange(s Survey) *Change {
	for _, learner := range h.Members.Learners {
		i := h.voterIndex(learner.Name)
		if i < 0 {
			continue
		}
		switch old := h.Members.Voters[i]; {
		case s.isReady(old):
			return &Change{h.membersWithout(learner), "the member " + old.Name + " works again, so it is not replaced"}
		case s.respondsAtOtherAddr(old.Addr, learner):
			reason := "the new " + old.Name + " responds at the address of the old member"
			return &Change{h.membersAfterMove(learner, old.Addr), reason}
		case s.isReady(learner) && h.isSilent(s, old, replaceAfterFactor):
			reason := "the new " + old.Name + " has caught up, and replaces the silent member"
			return &Change{h.membersAfterReplace(old, learner), reason}
		}
	}
	for _, c := range h.Candidates {
		if h.mayAutoApprove(c) && !slices.ContainsFunc(membersNamed(&h.Members, c.Name), func(m wire.Member) bool {
			if d := s[m.Addr]; d != nil && d.Incarnation == c.Incarnation {
				return !h.isSilent(s, m, replaceAfterFactor)
			}
			return !h.isSilent(s, m, autoReplaceAfterFactor)
		}) {
			return &Change{h.membersWithLearner(&c), "the empty replica " + c.Name + " joins, to replace the silent member"}
		}
	}
	return nil
}

// descriptionOf returns the description of a member, or nil if it has not responded at its address.
func (s Survey) descriptionOf(m wire.Member) *Description {
	if d := s[m.Addr]; d != nil && d.Incarnation == m.Incarnation {
		return d
	}
	return nil
}

// respondsAtOtherAddr reports whether a member responds at addr, while its recorded address is another one that nobody
// has configured: it was only taken from the source of its packets. That happens behind a NAT, where a replica can fail
// to find itself in its join list.
func (s Survey) respondsAtOtherAddr(addr string, m wire.Member) bool {
	d := s[addr]
	return addr != m.Addr && d != nil && d.Incarnation == m.Incarnation && d.Advertise == "" &&
		!slices.Contains(d.Join, m.Addr)
}

func (s Survey) isReady(m wire.Member) bool {
	d := s.descriptionOf(m)
	return d != nil && d.Ready
}

// isSilent reports whether a member does not respond, a quorum of voters does, and none of them has heard from it for a
// multiple of SuspectAfter.
func (h *Healer) isSilent(s Survey, m wire.Member, factor time.Duration) bool {
	witnesses := 0
	for _, v := range h.Members.Voters {
		if d := s.descriptionOf(v); d != nil {
			if d.SilentFor[m.Replica] < factor*h.SuspectAfter {
				return false
			}
			witnesses++
		}
	}
	return s.descriptionOf(m) == nil && witnesses >= len(h.Members.Voters)-h.Members.F
}

// membersWithout returns the next epoch without a member.
func (h *Healer) membersWithout(m wire.Member) wire.Members {
	next := h.Members.Clone()
	next.Epoch++
	is := func(other wire.Member) bool { return other == m }
	next.Voters, next.Learners = slices.DeleteFunc(next.Voters, is), slices.DeleteFunc(next.Learners, is)
	return next
}

// membersAfterMove returns the next epoch, in which a learner has another address.
func (h *Healer) membersAfterMove(learner wire.Member, addr string) wire.Members {
	next := h.Members.Clone()
	next.Epoch++
	next.Learners[slices.Index(next.Learners, learner)].Addr = addr
	return next
}

// membersWithLearner returns the next epoch, in which a candidate is the only learner of its name.
func (h *Healer) membersWithLearner(c *Candidate) wire.Members {
	next := h.Members.Clone()
	next.Learners = append(slices.DeleteFunc(next.Learners, func(l wire.Member) bool { return l.Name == c.Name }),
		wire.Member{Replica: next.NextReplica, Incarnation: c.Incarnation, Name: c.Name, Addr: c.Addr})
	next.Epoch++
	next.NextReplica++
	return next
}

// membersAfterReplace returns the next epoch, in which a learner has the vote and the local reads of an old voter.
func (h *Healer) membersAfterReplace(old, learner wire.Member) wire.Members {
	next := h.membersWithout(learner)
	next.Voters[slices.Index(next.Voters, old)] = learner
	slices.SortFunc(next.Voters, func(a, b wire.Member) int { return cmp.Compare(a.Replica, b.Replica) })
	for _, l := range next.LocalReads {
		if i := slices.Index(l.Readers, old.Replica); i >= 0 {
			l.Readers[i] = learner.Replica
			slices.Sort(l.Readers)
		}
	}
	return next
}
