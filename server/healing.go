package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// How a running cluster takes in an empty replica, for example after a disk was lost. That replica announces itself to
// the members, which remember it as a candidate. An administrator approves it, or a voter does if both allow that. When
// it has caught up, the voters let it replace the silent member of its name (section J of docs/internals/protocol).
//
// This needs RPCs to other machines, so none of it runs on the event loop.

// handleRPC implements transport.RPCHandler.
func (s *Server) handleRPC(rpc *transport.IncomingRPC) []byte {
	<-s.hostCreated
	response := forming.Response{Description: s.config.baseDescription(s.dir.Identity.Incarnation)}
	response.Description.SetRecord(s.dir.Record)
	if err := s.serveRPC(rpc, &response.Description); err != nil {
		response.Refusal = err.Error()
	}
	return response.Encode()
}

// serveRPC serves an RPC, and adds to the description what the caller may know.
func (s *Server) serveRPC(rpc *transport.IncomingRPC, d *forming.Description) error {
	view := s.published.members.Load()
	d.Lineage = view.members.LineageID
	d.Started = true
	if caller := rpc.Caller; caller.IsReplica() {
		if err := identity.CheckNotRevoked(rpc.Certificate, view.members.NotBefore(caller.Replica)); err != nil {
			s.log.Warn("a replica with a revoked certificate has called", "name", caller.Replica, "remote", rpc.Addr)
			return err
		}
	} else if s.published.users.Load().checkCertificate(caller.Client, identity.IssuedAt(rpc.Certificate)) != nil {
		view = nil
	}
	request, _, err := forming.ReadRequest(rpc, view != nil && rpc.Caller.Client == s.config.adminUser())
	if err != nil {
		return err
	}
	if view != nil && view.role != replica.Joining {
		d.Members, d.SilentFor = &forming.Members{Members: view.members}, s.silenceByPeer(view)
		d.Members.LocalReads = nil // they can be large, and no caller needs them
		d.Ready = s.isReady()
	}
	switch {
	case request.Kind == forming.KindPrepare:
		return forming.ErrAlreadyMember
	case request.Kind == forming.KindAnnounce && rpc.Caller.IsReplica() && d.Members != nil:
		return s.noteCandidate(rpc, *request.Candidate)
	}
	return nil
}

// noteCandidate remembers a replica that waits, and returns the reason why it cannot be approved.
func (s *Server) noteCandidate(rpc *transport.IncomingRPC, c forming.Candidate) error {
	c.Name, c.IssuedAt = rpc.Caller.Replica, identity.IssuedAt(rpc.Certificate)
	c.Addr = cmp.Or(c.Addr, rpc.Addr.String())
	if len(c.Addr) > wire.EndpointBytesMax || config.CheckDialableSyntax(c.Addr) != nil {
		return fmt.Errorf("%.80q is not an address at which others can reach it: correct --advertise", c.Addr)
	}
	s.candidates.Add(time.Now(), c, c.TTL(s.config.Timing.Suspect))
	if err := s.healer().CheckCandidate(&c); !errors.Is(err, forming.ErrTooEarly) {
		return err
	}
	return nil
}

// silenceByPeer returns, for each peer, how long this replica has known it without hearing from it.
func (s *Server) silenceByPeer(view *publishedMembers) map[epaxos.ReplicaID]time.Duration {
	all := map[epaxos.ReplicaID]time.Duration{}
	for _, p := range view.peers {
		all[p.id] = s.now() - p.knownSince
		if heard := s.host.LastHeard(p.id); !heard.IsZero() {
			all[p.id] = time.Since(heard)
		}
	}
	return all
}

// healer returns what this replica knows now.
func (s *Server) healer() *forming.Healer {
	view := s.published.members.Load()
	return &forming.Healer{
		Members: view.members, SilentFor: s.silenceByPeer(view), Candidates: s.candidates.List(time.Now(), &view.members),
		SuspectAfter: s.config.Timing.Suspect, AutoReplace: s.config.AutoReplace,
	}
}

// candidateStatuses returns the candidates for Status.Waiting.
func (s *Server) candidateStatuses() (all []api.WaitingReplica) {
	h := s.healer()
	for _, c := range h.Candidates {
		w := api.WaitingReplica{Name: c.Name, Addr: c.Addr, Incarnation: strconv.FormatUint(c.Incarnation, 16)}
		if err := h.CheckCandidate(&c); err != nil {
			w.Refusal, w.Temporary = err.Error(), errors.Is(err, forming.ErrTooEarly)
		}
		all = append(all, w)
	}
	return all
}

// replaceSilentMembers proposes the changes that replace silent members, until ctx ends. All voters do this, and all
// but one of their changes for an epoch have no effect (rule M1).
func (s *Server) replaceSilentMembers(ctx context.Context) {
	for sleepAbout(ctx, s.config.Timing.Suspect, nil) {
		h := s.healer()
		if s.published.members.Load().role != replica.Voter || !h.HasWork() {
			continue
		}
		survey := s.surveyMembers(ctx)
		if change := s.healer().NextChange(survey); change != nil { // an epoch may have begun in the meantime
			s.proposeMemberChange(ctx, change)
		}
	}
}

// surveyMembers asks at the addresses of all members. It answers for this replica, which may be unable to reach its own
// address behind a NAT.
func (s *Server) surveyMembers(ctx context.Context) forming.Survey {
	view := s.published.members.Load()
	self, _, _ := view.members.Find(s.id)
	var addrs []string
	for _, m := range view.members.All() {
		if m.Addr != self.Addr {
			addrs = append(addrs, m.Addr)
		}
	}
	survey := forming.RPCSender(s.host.SendRPC).SendToAll(ctx, addrs, &forming.Request{Kind: forming.KindDescribe}).Survey
	survey[self.Addr] = &forming.Description{
		Incarnation: self.Incarnation,
		SilentFor:   s.silenceByPeer(view),
		Ready:       s.isReady(),
	}
	return survey
}

// isReady reports whether the replica serves requests and has caught up, for forming.Description.Ready.
func (s *Server) isReady() bool {
	status := s.Status()
	return status.NotReady() == "" && status.NotCaughtUp() == ""
}

// proposeMemberChange proposes a change and waits for its result. If it fails, the next round of replaceSilentMembers
// decides again.
func (s *Server) proposeMemberChange(ctx context.Context, change *forming.Change) {
	const timeout = 10 * time.Second
	done := make(chan struct{})
	payload := wire.AppendControl(nil, &wire.Control{Kind: wire.ControlReconfigure, Members: &change.Members})
	req := &request{
		Payload: payload, deadline: time.Now().Add(timeout),
		done: func(reply wire.ClientResponse, err error) {
			defer close(done)
			if err != nil {
				s.log.Warn("cannot change the members, will try again", "reason", change.Reason, "error", err)
			} else if result, err := wire.DecodeControlResult(reply.Result); err == nil && result.RefusalReason == "" {
				s.log.Warn("changed the members", "reason", change.Reason, "epoch", change.Members.Epoch)
			}
		},
	}
	if err := s.submitControl(req); err != nil {
		req.refuse(err)
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}
