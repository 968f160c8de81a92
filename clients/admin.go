package clients

import (
	"context"
	"iter"
	"time"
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
		for s, err := range a.client.listSessions(ctx, false) {
			if !yield(SessionInfo{ID: SessionID(s.ID), Holder: s.Holder, TTL: s.TTL, Idle: s.Idle}, err) {
				return
			}
		}
	}
}
