package server

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/transport"
)

// publishedMembers is the membership that has been passed to the network and the clients. Only the event loop uses it.
type publishedMembers struct {
	members      wire.Members
	role         replica.Role
	peers        []peer // the replicas that this one talks to, in ascending order
	peersVersion int    // the result of replica.Node.PeersVersion for peers

	unneededSince time.Duration // since when the others can do without this replica; 0 if they cannot
	removalErr    error         // the last message from a member which knows that this replica was removed
}

// peer is another replica that this one talks to.
type peer struct {
	id         epaxos.ReplicaID
	knownSince time.Duration // when this replica learned about it
	foundAt    string        // where lookForSilentPeers has found it; may be empty
	notBefore  uint64        // its certificates that became valid earlier are revoked, in seconds since 1970
}

// removedGracePeriod is how long this replica keeps running after it is no longer needed.
const removedGracePeriod = 3 * time.Second

// publishMembers passes changes of the members to the network and the clients.
func (s *Server) publishMembers(now time.Duration) {
	members, role := s.node.Members()
	f := &s.publishedMembers
	if members.Epoch == f.members.Epoch && role == f.role && s.node.PeersVersion() == f.peersVersion {
		return
	}
	if f.members.Epoch != members.Epoch {
		s.log.Info("members", "epoch", members.Epoch, "voters", idsOf(members.Voters),
			"learners", idsOf(members.Learners), "f", members.F, "e", members.E, "role", role)
	}
	s.updatePublishedMembers(now, members, role)
	if s.outbox.host != nil {
		s.announceMembers()
	}
	s.publishStatus()
}

// updatePublishedMembers copies the current members and peers of the node to s.publishedMembers.
func (s *Server) updatePublishedMembers(now time.Duration, members wire.Members, role replica.Role) {
	f := &s.publishedMembers
	before := f.peers
	f.members, f.role, f.peers, f.peersVersion = members, role, nil, s.node.PeersVersion()
	for _, m := range s.node.Peers() {
		if m.Replica == s.id {
			continue
		}
		p := peer{id: m.Replica, knownSince: now}
		if i := slices.IndexFunc(before, func(p peer) bool { return p.id == m.Replica }); i >= 0 {
			p = before[i]
		}
		p.notBefore = notBeforeOf(&m, &members, p.notBefore)
		f.peers = append(f.peers, p)
	}
	shared := *f
	shared.peers = slices.Clone(f.peers)
	s.sharedMembers.Store(&shared)
}

// setFallbackAddr makes the transport also look for a peer at another address.
func (s *Server) setFallbackAddr(id epaxos.ReplicaID, addr string) {
	peers := s.publishedMembers.peers
	if i := slices.IndexFunc(peers, func(p peer) bool { return p.id == id }); i >= 0 && peers[i].foundAt != addr {
		s.log.Warn("a peer has moved: run \"epaxos member update\"", "peer", id, "addr", addr)
		peers[i].foundAt = addr
		s.announceMembers()
	}
}

// notBeforeOf returns the time before which the certificates of a peer are revoked. A removed replica keeps the time
// that it had before, because it may still finish its last epoch (rules M12 and M18).
func notBeforeOf(peer *wire.Member, members *wire.Members, before uint64) uint64 {
	if _, _, isMember := members.Find(peer.Replica); !isMember && peer.Replica < members.NextReplica {
		return before
	}
	return members.NotBefore(peer.Name)
}

func (s *Server) announceMembers() {
	identities, err := s.peerIdentities()
	if err == nil {
		err = s.outbox.host.SetMembers(identities)
	}
	if err != nil { // we checked this before the proposal, so another program must have proposed the change
		s.log.Error("cannot connect to the new members: correct them with another membership change", "error", err)
	}
	s.gateway.SetRevocations(s.publishedMembers.members.Revocations)
	s.gateway.SetMembers(s.publishedMembers.members.Epoch, s.publishedMembers.members.Infos())
	s.gateway.SetDraining(s.redirectsClients())
}

// redirectsClients reports whether clients must use another replica. They may stay at a learner, to which they only
// send stale reads.
func (s *Server) redirectsClients() bool {
	role := s.publishedMembers.role
	return role == replica.Joining || role == replica.Removed || s.draining.Load()
}

// publishHealth notifies the clients whether this replica is catching up, is cut off from a quorum, or is slow.
func (s *Server) publishHealth() {
	f := &s.publishedMembers
	if s.outbox.host == nil {
		return
	}
	s.gateway.SetCatchingUp(s.node.CatchingUp())
	if f.role != replica.Voter {
		s.gateway.SetIsolated(false) // it may have been isolated as a voter
		return
	}
	reached := 0
	for i := range f.members.Voters {
		if id := f.members.Voters[i].Replica; id == s.id || !s.outbox.host.Suspected(id) {
			reached++
		}
	}
	membership := f.members.Membership()
	s.gateway.SetIsolated(reached < membership.SlowQuorum() || s.node.Isolated())
	s.gateway.SetSlowness(s.node.Slowness(s.id))
}

// peerIdentities returns the replicas that this one communicates with. If a removed replica has the same address as a
// member, only the member is included.
func (s *Server) peerIdentities() (*identity.Members, error) {
	f := &s.publishedMembers
	var all []identity.Member
	add := func(m wire.Member) {
		first, _, _ := s.dir.Record.Plan.Members.Find(m.Replica)
		one := identity.Member{
			Replica: m.Replica, Name: m.Name, Incarnation: m.Incarnation, Addr: m.Addr, FallbackAddr: first.Addr,
		}
		if i := slices.IndexFunc(f.peers, func(p peer) bool { return p.id == m.Replica }); i >= 0 {
			one.NotBefore, one.FallbackAddr = f.peers[i].notBefore, cmp.Or(f.peers[i].foundAt, first.Addr)
		}
		all = append(all, one)
	}
	for _, m := range f.members.All() {
		add(m)
	}
	for _, m := range s.node.Peers() {
		if !slices.ContainsFunc(all, func(have identity.Member) bool {
			return have.Replica == m.Replica || have.Addr == m.Addr
		}) {
			add(m)
		}
	}
	members, err := identity.NewMembers(s.dir.Identity.Cluster, all)
	if err != nil || f.role == replica.Joining {
		return members, err // a joining replica does not know the epoch
	}
	return members.InEpoch(f.members.Epoch, f.members.NextReplica), nil
}

// checkShutdownAfterRemoval returns an error if the replica was removed and the other replicas have not needed it for a
// while.
func (s *Server) checkShutdownAfterRemoval(now time.Duration) error {
	f := &s.publishedMembers
	switch {
	case !s.node.MayRetire():
		f.unneededSince = 0
	case f.unneededSince == 0:
		f.unneededSince = max(now, 1)
	case now-f.unneededSince < removedGracePeriod:
	case f.role == replica.Removed:
		return fmt.Errorf("%w: it is not a member in epoch %d", ErrRemoved, f.members.Epoch)
	default:
		return fmt.Errorf("%w: %w", ErrRemoved, f.removalErr)
	}
	return nil
}

// handleNotMember implements transport.Config.OnNotMember. If a member says that this replica was removed, it informs
// the node. It ignores members that merely do not know this replica yet.
func (s *Server) handleNotMember(by epaxos.ReplicaID, why *transport.PeerError) {
	if why.Code == transport.CloseRemoved {
		s.inbox.runOnLoop(func() {
			s.node.NoteRemovalReportedBy(s.now(), by)
			s.publishedMembers.removalErr = fmt.Errorf("replica %d says: %w", by, why)
		})
	}
}

// checkMembersConnectable returns an error if replicas would not be able to connect to these members, if the membership
// is invalid, or if this replica does not support its format level.
func (s *Server) checkMembersConnectable(m *wire.Members) error {
	all := make([]identity.Member, 0, len(m.Voters)+len(m.Learners))
	for _, one := range m.All() {
		all = append(all, identity.Member{Replica: one.Replica, Name: one.Name, Addr: one.Addr})
		if err := identity.CheckName(one.Name); err != nil {
			return fmt.Errorf("replica %d: %w", one.Replica, err)
		}
		if one.Incarnation == 0 {
			return fmt.Errorf("replica %d has no incarnation", one.Replica)
		}
		if err := config.CheckReachable(one.Addr); err != nil {
			return fmt.Errorf("address of replica %d: %w", one.Replica, err)
		}
	}
	if _, err := identity.NewMembers(s.dir.Identity.Cluster, all); err != nil {
		return err
	}
	if err := m.Validate(); err != nil {
		return err
	}
	if m.Format > s.config.formatMax() {
		return fmt.Errorf("this replica does not support format level %d, only %d to %d: upgrade it first",
			m.Format, wire.FormatMin, s.config.formatMax())
	}
	return nil
}

var (
	// errAborted is the error for replica.Answer.Aborted.
	errAborted = errors.New("the epoch ended before the request was executed, and this replica cannot repeat it")
	// errMissedEpochEnd is the error for replica.Answer.Unknown.
	errMissedEpochEnd = errors.New("the replica missed the end of the epoch in which it proposed the request")
)

func idsOf(members []wire.Member) []epaxos.ReplicaID {
	ids := make([]epaxos.ReplicaID, len(members))
	for i := range members {
		ids[i] = members[i].Replica
	}
	return ids
}

func membersStatus(m *wire.Members) clients.Members {
	status := clients.Members{
		Epoch: uint64(m.Epoch), F: m.F, E: m.E, Format: m.Format, NextReplica: m.NextReplica,
		HistoryID: m.HistoryID, Voters: memberStatuses(m.Voters), Learners: memberStatuses(m.Learners),
	}
	for _, l := range m.LocalReads {
		status.LocalReads = append(status.LocalReads, clients.LocalPrefix{Prefix: l.Prefix, Readers: slices.Clone(l.Readers)})
	}
	for _, r := range m.Revocations {
		status.Revocations = append(status.Revocations,
			clients.Revocation{Name: r.Name, NotBefore: time.Unix(int64(r.NotBefore), 0).UTC()})
	}
	return status
}

func memberStatuses(members []wire.Member) []clients.Member {
	all := make([]clients.Member, 0, len(members))
	for i := range members {
		m := &members[i]
		all = append(all, clients.Member{
			Replica: m.Replica, Name: m.Name, Addr: m.Addr, Incarnation: strconv.FormatUint(m.Incarnation, 16),
		})
	}
	return all
}

func transferStatus(t *replica.TransferStatus) clients.TransferStatus {
	return clients.TransferStatus{
		Source: t.Source, Full: t.Full, Bytes: t.Bytes, TotalBytes: t.TotalBytes, Keys: t.Keys, Rate: t.BytesPerSecond,
		Rounds: t.CompletedRounds, Failed: t.LastError,
		LagGroups: t.LagGroups, LagMS: t.Lag.Milliseconds(), ServedBytes: t.SentBytes,
	}
}

const (
	lagWarningDelay    = 10 * time.Second // time without progress before the first warning
	lagWarningInterval = time.Minute      // interval of further warnings
)

// warnAboutLag logs the voter that is farthest behind, if it makes no progress.
func (s *Server) warnAboutLag(now time.Duration, lag epaxos.Lag) {
	if lag.Duration >= lagWarningDelay && (s.lagWarnedAt == 0 || now-s.lagWarnedAt >= lagWarningInterval) {
		s.lagWarnedAt = now
		s.log.Warn("a voter is behind, so the cluster tolerates one failure less: \"epaxos check\" says what to do",
			"voter", lag.Replica, "for", lag.Duration.Truncate(time.Second))
	}
}
