package api

import (
	"fmt"
	"slices"
	"strings"
)

// One function says whether writes work, why not, and what to do. The command line, a replica's log and page, its
// metrics and thus the alerts all show its result, so they cannot disagree. They only differ in what they know: a
// replica has its own status, and "epaxos check" has all that it can reach.

// Writes says whether a cluster accepts writes.
type Writes string

// The possible values.
const (
	WritesWork    Writes = "work"    // at least one replica accepts all writes
	WritesRefused Writes = "refused" // a quorum works, but has no disk space for new data
	WritesBlocked Writes = "blocked" // no quorum works
	WritesUnknown Writes = "unknown" // no replica that has a state has responded
)

// Diagnosis is the result of Diagnose. Its texts are for people, and may change.
type Diagnosis struct {
	Writes   Writes         `json:"writes"`
	Fragile  bool           `json:"fragile"` // whether writes work, but one more failure can stop them
	Summary  string         `json:"summary"`
	Advice   string         `json:"advice,omitempty"` // empty if writes work, and are not fragile
	Members  []MemberHealth `json:"members"`
	Problems []Problem      `json:"problems"`
}

// MemberHealth is the state of one member.
type MemberHealth struct {
	Replica ReplicaID   `json:"replica"`
	State   MemberState `json:"state"`
}

// Problem is something that is wrong with a member, or with the link between two.
type Problem struct {
	Replica ReplicaID `json:"replica,omitempty"` // 0 for a link
	Subject string    `json:"subject"`           // the name of the member, or "the link between A and B"
	Detail  string    `json:"detail"`            // continues Subject to a sentence
	Advice  string    `json:"advice"`
}

// ProblemOf returns the problem of a member, or nil.
func (d *Diagnosis) ProblemOf(id ReplicaID) *Problem {
	at := slices.IndexFunc(d.Problems, func(p Problem) bool { return p.Replica == id })
	if at < 0 {
		return nil
	}
	return &d.Problems[at]
}

// Diagnose examines a cluster by the statuses of some of its replicas. What a member says about itself counts before
// what others know about it.
func Diagnose(statuses ...*Status) Diagnosis {
	c := newClusterView(statuses)
	if c == nil {
		return Diagnosis{
			Writes:  WritesUnknown,
			Summary: "it is unknown whether writes work, because no replica with a state responds",
			Advice:  "start the replicas, or repair the network",
			Members: []MemberHealth{}, Problems: []Problem{},
		}
	}
	d := Diagnosis{Writes: c.writesWithout(nil)}
	d.Fragile = d.Writes == WritesWork && slices.ContainsFunc(c.members, func(m *memberView) bool {
		return c.writesWithout(m) != WritesWork
	})
	for _, m := range c.members {
		d.Members = append(d.Members, MemberHealth{Replica: m.Replica, State: m.state})
	}
	d.Problems = c.problems(d.Writes)
	d.Summary, d.Advice = c.summarize(&d), c.advise(&d)
	return d
}

// writesWithout returns whether writes would work if the member failed went down, too. With nil, it returns whether
// they work now.
func (c *clusterView) writesWithout(failed *memberView) Writes {
	best := WritesBlocked
	for _, leader := range c.members {
		if leader == failed || !leader.canPropose() {
			continue
		}
		votes, votesWithSpace := c.reachableVotes(leader, failed)
		switch {
		case votesWithSpace >= c.slowQuorum && leader.acceptsData():
			return WritesWork
		case votes >= c.slowQuorum:
			best = WritesRefused
		}
	}
	return best
}

// reachableVotes counts the voters that a member reaches, including itself, and those of them that have room for new
// data.
func (c *clusterView) reachableVotes(leader, failed *memberView) (votes, votesWithSpace int) {
	for _, m := range c.members {
		if m == failed || !m.canVote() || !areLinked(leader, m) {
			continue
		}
		votes++
		if m.state != StateDiskLow {
			votesWithSpace++
		}
	}
	return votes, votesWithSpace
}

// largestVotingGroup returns the size of the largest group that can vote for new data together.
func (c *clusterView) largestVotingGroup() (most int) {
	for _, m := range c.members {
		if m.canVote() {
			_, votesWithSpace := c.reachableVotes(m, nil)
			most = max(most, votesWithSpace)
		}
	}
	return most
}

func (c *clusterView) summarize(d *Diagnosis) string {
	count := fmt.Sprintf("%d of %d voters ready, %d required", c.largestVotingGroup(), c.voterCount, c.slowQuorum)
	switch {
	case d.Writes == WritesRefused:
		return "writes that add data are refused for lack of disk space" + c.whereSpaceIsLow() + "; reads and deletes work"
	case d.Writes == WritesBlocked && len(c.unreachableVoters()) >= c.slowQuorum:
		return "writes are blocked, as seen from here: " + count // the others may work behind a broken network
	case d.Writes == WritesBlocked:
		return "writes are blocked: " + count
	case d.Fragile:
		return "writes work, but one more failure can stop them: " + count
	default:
		return "writes work: " + count
	}
}

func (c *clusterView) advise(d *Diagnosis) string {
	var subjects []string
	for _, p := range d.Problems {
		subjects = append(subjects, p.Subject)
	}
	catchingUp := c.namesOfVoters(func(m *memberView) bool {
		return m.state == StateCatchingUp && !m.ownStatus.hasLowDisk()
	})
	switch {
	case d.Writes == WritesWork && !d.Fragile:
		return ""
	case d.Writes == WritesRefused:
		return "free disk space" + c.whereSpaceIsLow() + ", or delete keys as an administrator: \"epaxos usage\" shows " +
			"what fills the store. See \"A disk is full\" in docs/operations.md"
	case d.Writes == WritesWork && c.voterCount == c.slowQuorum:
		return "add voters with \"epaxos member add\""
	case len(catchingUp) > 0 && len(catchingUp) == len(subjects):
		return "wait for " + joinNames(catchingUp) + " to catch up"
	case len(c.unreachableVoters()) > c.voterCount-c.slowQuorum:
		return "repair " + joinNames(subjects) + ". If their disks are gone, see \"The quorum is lost for good\" in " +
			"docs/operations.md"
	default:
		return "repair " + joinNames(subjects)
	}
}

func (c *clusterView) unreachableVoters() []string {
	return c.namesOfVoters(func(m *memberView) bool { return m.state == StateUnreachable })
}

// whereSpaceIsLow returns a text such as " on paris and lima". It is empty in the moment in which a replica still
// refuses data, although all disks have room again.
func (c *clusterView) whereSpaceIsLow() string {
	low := c.namesOfVoters(func(m *memberView) bool { return m.state == StateDiskLow || m.state == StateDiskFull })
	if len(low) == 0 {
		return ""
	}
	return " on " + joinNames(low)
}

// joinNames returns a text such as "a, b and c".
func joinNames(names []string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
