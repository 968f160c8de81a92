package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Admin manages the members and users of a cluster, and inspects its replicas. It is safe for concurrent use.
//
// AddMember, ReplaceMember, PromoteMember, UpdateMember and RemoveMember are as safe as `epaxos member`: a change has
// no effect if the running replicas could not form a quorum afterwards, or if another change came first.
type Admin struct{ client *Client }

// Admin returns the methods for members, users and diagnostics.
func (c *Client) Admin() Admin { return Admin{c} }

// SessionInfo describes a session, as known by one replica.
type SessionInfo struct {
	ID     SessionID
	Holder string // name (WithName) and address of the client that opened it
	TTL    time.Duration
	Idle   time.Duration // time since the last keep-alive that the replica has seen
}

// Sessions iterates over the sessions of the cluster, like Client.Leases.
func (a Admin) Sessions(ctx context.Context) iter.Seq2[SessionInfo, error] {
	return func(yield func(SessionInfo, error) bool) {
		for s, err := range a.client.listSessionsOrLeases(ctx, false) {
			if !yield(SessionInfo{ID: SessionID(s.ID), Holder: s.Holder, TTL: s.TTL, Idle: s.Idle}, err) {
				return
			}
		}
	}
}

// Status returns the status of a replica. If replica is 0, the nearest one is used.
func (a Admin) Status(ctx context.Context, replica ReplicaID) (*Status, error) {
	reply, err := a.client.startOperation(ctx, Request{ReadOnly: true, Replica: replica}, wire.RequestStatus).Wait()
	if err != nil {
		return nil, err
	}
	var status Status
	if err := json.Unmarshal(reply.Result, &status); err != nil {
		return nil, protocolError(reply.Replica, fmt.Errorf("read its status: %w", err))
	}
	return &status, nil
}
