package admin

import (
	"fmt"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// A replica that does not respond here is not necessarily down. This machine may only reach one replica, as through a
// load balancer, or be on the smaller side of a partition.

// seenBy returns the replicas that respond and are connected to a replica.
func seenBy(all []cli.ReplicaStatus, id clients.ReplicaID) (witnesses []clients.ReplicaID) {
	for _, one := range all {
		if one.Reachable && one.Status.IsConnectedTo(id) {
			witnesses = append(witnesses, one.Replica)
		}
	}
	return witnesses
}

// formatAbsence returns the value of the STATE column for a replica that does not respond.
func formatAbsence(all []cli.ReplicaStatus, id clients.ReplicaID) string {
	return cli.Choose(len(seenBy(all, id)) > 0, "running, unreachable from here", "unreachable")
}

// voterCounts divides the voters that are not known to be unable to serve writes.
type voterCounts struct {
	serving int // they respond, and are ready
	hidden  int // they do not respond here, but are connected to a replica that does
	silent  int // they neither respond nor are connected to a replica that does
}

func countVoters(all []cli.ReplicaStatus, members *clients.Members) (n voterCounts) {
	for _, one := range all {
		switch _, isVoter, _ := members.Find(one.Replica); {
		case canServeWrites(one):
			n.serving++
		case one.Reachable || !isVoter:
		case len(seenBy(all, one.Replica)) > 0:
			n.hidden++
		default:
			n.silent++
		}
	}
	return n
}

// checkQuorum reports whether the cluster can commit writes, and whether it survives another failure.
func checkQuorum(all []cli.ReplicaStatus, newest *clients.Status) finding {
	n, need := countVoters(all, &newest.Members), newest.SlowQuorum
	f := finding{subject: "quorum", detail: fmt.Sprintf("%d voters can serve writes, %d are required", n.serving, need)}
	if n.hidden > 0 {
		f.detail = fmt.Sprintf("%d voters are running, %d are required; this machine cannot reach %d of them",
			n.serving+n.hidden, need, n.hidden)
	}
	switch spare := n.serving + n.hidden - need; {
	case spare <= 0 && awaitsCatchUp(all, need-n.hidden):
		f.advice = cli.Choose(spare < 0, "writes are blocked", "the next failure will block writes") +
			" until a voter has caught up"
	case spare < 0 && n.silent >= need:
		f.advice = fmt.Sprintf("the replicas that respond here have no quorum. The other %d voters are down, or work "+
			"without them: look at their machines, and start them or repair the network. If they are lost for good, see "+
			"\"Writes are blocked\" in docs/operations.md", n.silent)
	case spare < 0:
		f.advice = "writes are blocked: start or repair the replicas that cannot serve them, or the network between " +
			"them. See \"Writes are blocked\" in docs/operations.md"
	case spare == 0:
		f.advice = "the next failure will block writes: " + cli.Choose(need < len(newest.Members.Voters),
			"start or replace the replicas that are down", "add members with \"epaxos member add\"")
	}
	return f
}

// awaitsCatchUp reports whether a voter is catching up, and a quorum is running if we count that voter. The others may
// report that they have no quorum until it has caught up.
func awaitsCatchUp(replicas []cli.ReplicaStatus, quorum int) bool {
	running, catchingUp := 0, false
	for _, one := range replicas {
		if one.Reachable && one.Status.Role == clients.RoleVoter && one.Status.DiskFull == "" {
			running, catchingUp = running+1, catchingUp || one.Status.IsCatchingUp()
		}
	}
	return catchingUp && running >= quorum
}
