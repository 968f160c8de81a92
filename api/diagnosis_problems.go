package api

import (
	"cmp"
	"fmt"
	"time"
)

// The problems of a Diagnosis. They name causes, and not the replicas that only suffer from them.

// problems returns the problems of the members, and then those of the links between them.
func (c *clusterView) problems(writes Writes) []Problem {
	all := []Problem{}
	for _, m := range c.members {
		if detail, advice := m.describeProblem(writes); detail != "" {
			all = append(all, Problem{Replica: m.Replica, Subject: m.name(), Detail: detail, Advice: advice})
		}
	}
	all = append(all, c.brokenLinks()...)
	if len(all) > 0 {
		return all
	}
	for _, m := range c.members { // nothing explains these, so packets may only pass in one direction
		if m.state == StateNoQuorum {
			all = append(all, Problem{
				Replica: m.Replica, Subject: m.name(), Detail: "is connected, but gets no replies from a quorum",
				Advice: "check that UDP passes in both directions between it and the others",
			})
		}
	}
	return all
}

// describeProblem says what is wrong with the member itself, if anything.
func (m *memberView) describeProblem(writes Writes) (detail, advice string) {
	switch m.state {
	case StateUnreachable:
		advice = "start it, or let UDP pass to it"
		if writes != WritesBlocked { // a replacement needs a quorum
			advice += ". Only if its disk is lost, start it with an empty directory, and run \"epaxos member replace " +
				m.name() + "\""
		}
		return "cannot be reached at " + m.Addr, advice
	case StateNotVoting:
		return "is connected, but does not vote", "its disk may be full, or it hangs, starts or catches up: its own " +
			"page or \"epaxos check\" says which"
	case StateDiskFull:
		return "has stopped working, because its disk is full" + m.describeSpace(),
			"delete other files there, or enlarge the file system. It then continues by itself"
	case StateDiskLow:
		advice = "delete other files there, or enlarge the file system"
		if writes != WritesBlocked { // a delete needs a quorum
			advice += ", or delete keys as an administrator"
		}
		return "has no room for new data" + m.describeSpace(), advice
	case StateHangs:
		hasHung := (time.Duration(m.ownStatus.HangsMS) * time.Millisecond).Round(time.Second)
		return fmt.Sprintf("has hung for %v", hasHung), "its log shows where; check its disk, and restart it"
	case StateBusy:
		hasTaken := (time.Duration(m.ownStatus.BusyMS) * time.Millisecond).Round(time.Second)
		return fmt.Sprintf("has been busy with one save for %v", hasTaken), "wait for its end, and check its disk"
	case StateCatchingUp, StateJoining:
		if m.ownStatus.hasLowDisk() {
			return "has no room to catch up" + m.describeSpace(), "delete other files there, or enlarge the file system"
		}
		return cmp.Or(m.ownStatus.NotCaughtUp(), "catches up with the others"), "wait until it has caught up"
	case StateProbation:
		return "waits for other voters to confirm its log", "if this lasts, start the voters that are down"
	case StateRemoved:
		return "was removed", "stop it, and delete its directory"
	default:
		return "", ""
	}
}

// describeSpace returns a text such as ": 100 MiB are free, and it needs 520 MiB", if these are known.
func (m *memberView) describeSpace() string {
	const mib = 1 << 20
	if m.ownStatus == nil || m.ownStatus.DiskFree >= m.ownStatus.DiskFreeMin {
		return ""
	}
	freeMiB := m.ownStatus.DiskFree / mib
	neededMiB := (m.ownStatus.DiskFreeMin + mib - 1) / mib
	return fmt.Sprintf(": %d MiB are free, and it needs %d MiB", freeMiB, neededMiB)
}

// brokenLinks returns a problem for each two members that are running, but are not connected.
func (c *clusterView) brokenLinks() (all []Problem) {
	for i, a := range c.members {
		for _, b := range c.members[i+1:] {
			lost := cmp.Or(a.disconnectedPeer(b), b.disconnectedPeer(a))
			if lost == nil || a.state == StateUnreachable || b.state == StateUnreachable {
				continue
			}
			all = append(all, Problem{
				Subject: fmt.Sprintf("the link between %s and %s", a.name(), b.name()),
				Detail:  "is broken: " + cmp.Or(lost.LastError, "no packets arrive"),
				Advice: fmt.Sprintf("both replicas are running: let UDP pass in both directions between %s and %s",
					a.Addr, b.Addr),
			})
		}
	}
	return all
}
