package server

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// The members change when the node executes a command. This file then tells the transport whom to connect to, and the
// gateway which replicas to name to its clients. It also tells clients when this replica is a bad choice, and stops one
// that was removed as soon as the others no longer need it.

// publishedMembers is the membership that has been passed to the network and the clients. Only the event loop uses it.
type publishedMembers struct {
	members      wire.Members
	role         replica.Role
	peers        []peer // the replicas that this one talks to, in ascending order
	peersVersion int    // the result of replica.Node.PeersVersion for peers

	mayRetireSince time.Duration // since when the others can do without this replica; 0 if they cannot
	removalErr     error         // the last message from a member which knows that this replica was removed
}

// peer is another replica that this one talks to.
type peer struct {
	id             epaxos.ReplicaID
	knownSince     time.Duration // when this replica learned about it
	discoveredAddr string        // where lookForSilentPeers has found it; may be empty
	notBefore      uint64        // its certificates that became valid earlier are revoked, in seconds since 1970
}

// removedGracePeriod is how long this replica keeps running after it is no longer needed.
const removedGracePeriod = 3 * time.Second

// publishMembers passes changes of the members to the network and the clients.
func (l *loop) publishMembers(now time.Duration) {
	members, role := l.node.Members()
	current := &l.publishedMembers
	if members.Epoch == current.members.Epoch && role == current.role && l.node.PeersVersion() == current.peersVersion {
		return
	}
	if current.members.Epoch != members.Epoch {
		l.log.Info("members", "epoch", members.Epoch, "voters", idsOf(members.Voters),
			"learners", idsOf(members.Learners), "f", members.F, "e", members.E, "role", role)
	}
	l.updatePublishedMembers(now, members, role)
	if l.outbox.host != nil {
		l.updateNetworkMembers()
	}
	l.publishStatus()
}

// updatePublishedMembers copies the current members and peers of the node to l.publishedMembers.
func (l *loop) updatePublishedMembers(now time.Duration, members wire.Members, role replica.Role) {
	current := &l.publishedMembers
	before := current.peers
	current.members = members
	current.role = role
	current.peersVersion = l.node.PeersVersion()
	l.publishPeerCommands()
	current.peers = nil
	for _, m := range l.node.Peers() {
		if m.Replica == l.id {
			continue
		}
		p := peer{id: m.Replica, knownSince: now}
		if i := slices.IndexFunc(before, func(p peer) bool { return p.id == m.Replica }); i >= 0 {
			p = before[i]
		}
		p.notBefore = peerCertNotBefore(&m, &members, p.notBefore)
		current.peers = append(current.peers, p)
	}
	shared := *current
	shared.peers = slices.Clone(current.peers)
	l.published.members.Store(&shared)
}

// setFallbackAddr makes the transport also look for a peer at another address.
func (l *loop) setFallbackAddr(id epaxos.ReplicaID, addr string) {
	peers := l.publishedMembers.peers
	if i := slices.IndexFunc(peers, func(p peer) bool { return p.id == id }); i >= 0 && peers[i].discoveredAddr != addr {
		l.log.Warn("a peer has moved: run \"epaxos member update\"", "peer", id, "addr", addr)
		peers[i].discoveredAddr = addr
		l.updateNetworkMembers()
	}
}

// peerCertNotBefore returns the time before which the certificates of a peer are revoked. A removed replica keeps the
// time that it had before, because it may still finish its last epoch (rules M12 and M18).
func peerCertNotBefore(peer *wire.Member, members *wire.Members, before uint64) uint64 {
	if _, _, isMember := members.Find(peer.Replica); !isMember && peer.Replica < members.NextReplica {
		return before
	}
	return members.NotBefore(peer.Name)
}

func (l *loop) updateNetworkMembers() {
	identities, err := l.peerIdentities()
	if err == nil {
		err = l.outbox.host.SetMembers(identities)
	}
	if err != nil { // we checked this before the proposal, so another program must have proposed the change
		l.log.Error("cannot connect to the new members: correct them with another membership change", "error", err)
	}
	l.gateway.SetClusterFormat(l.publishedMembers.members.Format)
	l.gateway.SetRevocations(l.publishedMembers.members.Revocations)
	l.gateway.SetMembers(l.publishedMembers.members.Epoch, l.publishedMembers.members.Infos())
	l.gateway.SetDraining(l.redirectsClients())
}

// redirectsClients reports whether clients must use another replica. They may stay at a learner, to which they only
// send stale reads.
func (l *loop) redirectsClients() bool {
	role := l.publishedMembers.role
	return role == replica.Joining || role == replica.Removed || l.published.draining.Load()
}

// announceHealthToClients notifies the clients whether this replica is catching up, is cut off from a quorum, or is
// slow.
func (l *loop) announceHealthToClients() {
	current := &l.publishedMembers
	if l.outbox.host == nil {
		return
	}
	l.gateway.SetCatchingUp(l.node.CatchingUp())
	if current.role != replica.Voter {
		l.gateway.SetIsolated(false) // it may have been isolated as a voter
		return
	}
	reached := 0
	for i := range current.members.Voters {
		if id := current.members.Voters[i].Replica; id == l.id || !l.outbox.host.Suspected(id) {
			reached++
		}
	}
	membership := current.members.Membership()
	l.gateway.SetIsolated(reached < membership.SlowQuorum() || l.node.Isolated())
	l.gateway.SetSlowness(l.node.Slowness(l.id))
}

// peerIdentities returns the replicas that this one communicates with. If a removed replica has the same address as a
// member, only the member is included.
func (l *loop) peerIdentities() (*identity.Members, error) {
	current := &l.publishedMembers
	var all []identity.Member
	add := func(m wire.Member) {
		first, _, _ := l.dir.Record.Plan.Members.Find(m.Replica)
		one := identity.Member{
			Replica: m.Replica, Name: m.Name, Incarnation: m.Incarnation, Addr: m.Addr, FallbackAddr: first.Addr,
		}
		if i := slices.IndexFunc(current.peers, func(p peer) bool { return p.id == m.Replica }); i >= 0 {
			one.NotBefore, one.FallbackAddr = current.peers[i].notBefore, cmp.Or(current.peers[i].discoveredAddr, first.Addr)
		}
		all = append(all, one)
	}
	for _, m := range current.members.All() {
		add(m)
	}
	for _, m := range l.node.Peers() {
		if !slices.ContainsFunc(all, func(have identity.Member) bool {
			return have.Replica == m.Replica || have.Addr == m.Addr
		}) {
			add(m)
		}
	}
	members, err := identity.NewMembers(l.dir.Identity.Cluster, all)
	if err != nil || current.role == replica.Joining {
		return members, err // a joining replica does not know the epoch
	}
	return members.WithEpoch(current.members.Epoch, current.members.NextReplica), nil
}

// checkShutdownAfterRemoval returns an error if the replica was removed and the other replicas have not needed it for a
// while.
func (l *loop) checkShutdownAfterRemoval(now time.Duration) error {
	current := &l.publishedMembers
	switch {
	case !l.node.MayRetire():
		current.mayRetireSince = 0
	case current.mayRetireSince == 0:
		current.mayRetireSince = max(now, 1)
	case now-current.mayRetireSince < removedGracePeriod:
	case current.role == replica.Removed:
		return fmt.Errorf("%w: it is not a member in epoch %d", ErrRemoved, current.members.Epoch)
	default:
		return fmt.Errorf("%w: %w", ErrRemoved, current.removalErr)
	}
	return nil
}

// handleRejectedAsNonMember implements transport.Config.OnRejectedAsNonMember. If a member says that this replica was
// removed, it informs the node. It ignores members that merely do not know this replica yet.
func (s *Server) handleRejectedAsNonMember(by epaxos.ReplicaID, why *transport.PeerError) {
	if why.Code == transport.CloseRemoved {
		s.inbox.runOnLoop(func(l *loop) {
			l.node.NoteRemovalReportedBy(l.now(), by)
			l.publishedMembers.removalErr = fmt.Errorf("replica %d says: %w", by, why)
		})
	}
}

func idsOf(members []wire.Member) []epaxos.ReplicaID {
	ids := make([]epaxos.ReplicaID, len(members))
	for i := range members {
		ids[i] = members[i].Replica
	}
	return ids
}
