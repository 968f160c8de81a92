package admin

import (
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// A replica that does not respond here is not necessarily down. This machine may only reach one replica, as through a
// load balancer, or be on the smaller side of a partition.

// replicasConnectedTo returns the replicas that respond and are connected to a replica.
func replicasConnectedTo(all []cli.ReplicaStatus, id clients.ReplicaID) (witnesses []clients.ReplicaID) {
	for _, one := range all {
		if one.Reachable && one.Status.IsConnectedTo(id) {
			witnesses = append(witnesses, one.Replica)
		}
	}
	return witnesses
}

// formatAbsence returns the value of the STATE column for a replica that does not respond.
func formatAbsence(all []cli.ReplicaStatus, id clients.ReplicaID) string {
	return cli.Choose(len(replicasConnectedTo(all, id)) > 0, "running, unreachable from here", "unreachable")
}
