package transport

import (
	"errors"
	"fmt"
	"maps"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
)

// peerTable contains the members and the peers of a host. It is immutable, so that a goroutine that has loaded it has a
// consistent view.
type peerTable struct {
	members   *identity.Members
	peers     map[epaxos.ReplicaID]*peer        // all members except this replica
	removedIn map[epaxos.ReplicaID]epaxos.Epoch // replicas that were removed while this host ran, with the epoch
}

// Members returns the current members.
func (h *Host) Members() *identity.Members { return h.peerTable.Load().members }

// SetMembers changes the members. New members are dialed and their connections accepted. The connections of removed
// members are closed with CloseRemoved and the epoch, their queues are dropped, and their later connection attempts are
// rejected in the same way. If anything in the entry of a member has changed, its queue is dropped and it is
// connected again. Connections to other members are not affected. SetMembers does not wait, so a callback for a removed
// member may still be running.
//
// An error is returned if the members belong to another cluster or to an older epoch. This replica doesn't have to be
// one of them. Its connections are then rejected, which Config.OnRejectedAsNonMember reports, until the members have
// learned that it was added.
func (h *Host) SetMembers(members *identity.Members) error {
	if members == nil {
		return errors.New("transport: no members")
	}
	h.membersMu.Lock()
	defer h.membersMu.Unlock()
	if h.ctx.Err() != nil {
		return errClosed
	}
	before := h.peerTable.Load()
	switch {
	case members.Cluster() != h.config.Credential.Name.ClusterID():
		return fmt.Errorf("transport: the members belong to cluster %s, but this replica belongs to %s",
			members.Cluster(), h.config.Credential.Name.ClusterID())
	case members.Epoch() < before.members.Epoch():
		return fmt.Errorf("transport: members of epoch %d are older than the current ones of epoch %d",
			members.Epoch(), before.members.Epoch())
	}
	after := h.nextPeerTable(before, members)
	h.peerTable.Store(after)
	// The old peers must be stopped first, because PeerUp and PeerDown must alternate for each replica.
	for id, old := range before.peers {
		if after.peers[id] != old {
			old.stop(after.closeReasonFor(id))
		}
	}
	for id, p := range after.peers {
		if old := before.peers[id]; old != p {
			p.runLanes(old)
		}
	}
	return nil
}

// nextPeerTable returns the peer table for new members. It contains the unchanged peers and the new ones, which have
// not been started yet.
func (h *Host) nextPeerTable(before *peerTable, members *identity.Members) *peerTable {
	after := &peerTable{
		members: members, peers: make(map[epaxos.ReplicaID]*peer), removedIn: maps.Clone(before.removedIn),
	}
	if after.removedIn == nil {
		after.removedIn = make(map[epaxos.ReplicaID]epaxos.Epoch)
	}
	for id := range before.peers {
		if members.MayBeFormerMember(id) { // otherwise it is a member or is added later
			after.removedIn[id] = members.Epoch()
		}
	}
	for _, member := range members.All() {
		delete(after.removedIn, member.Replica)
		if member.Replica == h.config.Self {
			continue
		}
		p := before.peers[member.Replica]
		if old := p; old == nil || old.member != member {
			p = newPeer(h, member)
			if old != nil { // a new address must not make its silence look longer (rule J7)
				p.lastFrameAt.Store(old.lastFrameAt.Load())
			}
		}
		after.peers[member.Replica] = p
	}
	return after
}

// closeReasonFor returns the reason for closing the connections of a peer that is not in the new peer table.
func (t *peerTable) closeReasonFor(id epaxos.ReplicaID) closeReason {
	if _, stays := t.peers[id]; stays {
		return closeReason{CloseRedial, fmt.Sprintf(
			"the entry of replica %d changed in epoch %d", id, t.members.Epoch())}
	}
	return t.rejectionFor(id, identity.ErrUnknownMember)
}

// rejectionFor returns the reason for rejecting a replica that is not a member. unknown is the error of the lookup.
func (t *peerTable) rejectionFor(id epaxos.ReplicaID, unknown error) closeReason {
	epoch, departed := t.removedIn[id]
	switch {
	case departed && epoch != 0:
		return closeReason{CloseRemoved, fmt.Sprintf("replica %d was removed in epoch %d", id, epoch)}
	case departed:
		return closeReason{CloseRemoved, fmt.Sprintf("replica %d was removed", id)}
	case errors.Is(unknown, identity.ErrFormerMember):
		return closeReason{CloseRemoved, unknown.Error()}
	default:
		return closeReason{CloseNotMember, unknown.Error()}
	}
}

// closeReason is the reason for closing the connections of one peer or caller.
type closeReason struct {
	code   CloseCode
	reason string
}

func (r closeReason) Error() string { return r.code.String() + ": " + r.reason }
