package replica_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
)

// setUser changes the rights of a user.
func (c *testCluster) setUser(u wire.User) {
	c.t.Helper()
	control := wire.Control{Kind: wire.ControlUser, User: &u}
	id := c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint())
	c.runFor(0)
	if r, err := wire.DecodeUsersResult(c.mustAnswer(id).Result); err != nil || r.RefusalReason != "" {
		c.t.Fatal(r.RefusalReason, err)
	}
}

// sessionOpAs executes an operation on a session as a user.
func (c *testCluster) sessionOpAs(user string, session epaxos.SessionID, kind wire.SessionOpKind) state.Status {
	c.t.Helper()
	op := wire.SessionOp{Kind: kind, TTLMillis: 5000}
	request := epaxos.Request{Session: session, Payload: wire.AppendSessionOp(nil, &op), User: user}
	id := c.propose(1, request, nil)
	c.runFor(0)
	return c.mustAnswer(id).Status
}

// putAs puts a key as a user. Session and lease may be zero.
func (c *testCluster) putAs(user, key string, session epaxos.SessionID, lease epaxos.SessionID) state.Status {
	c.t.Helper()
	op := wire.Op{Kind: wire.OpPut, Key: []byte(key), Lease: lease}
	request := epaxos.Request{Session: session, Payload: wire.AppendOp(nil, &op), User: user}
	footprint, err := kv.Machine{}.Footprint(request.Payload)
	require.NoError(c.t, err)
	if !session.IsZero() {
		request.Number = 1
		footprint = state.SessionFootprint(&request, footprint)
	}
	id := c.propose(1, request, footprint)
	c.runFor(0)
	return c.mustAnswer(id).Status
}

// TestLeaseOfAnotherUser checks that only its owner can use a lease, although the ID is visible to everyone who can
// read an attached key.
func TestLeaseOfAnotherUser(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "eve", Read: []string{""}, Write: []string{"eve/"}})
	c.setUser(wire.User{Name: "owner", Write: []string{"locks/"}})
	lease := sessionOf(1)
	if v := c.sessionOpAs("owner", lease, wire.SessionGrantLease); v != state.Executed {
		t.Fatalf("grant a lease: status %d", v)
	}
	if v := c.putAs("owner", "locks/a", epaxos.SessionID{}, lease); v != state.Executed {
		t.Fatalf("put with a lease: status %d", v)
	}
	for _, kind := range []wire.SessionOpKind{wire.SessionKeepAlive, wire.SessionInspect, wire.SessionSettle, wire.SessionClose} {
		if v := c.sessionOpAs("eve", lease, kind); v != state.Forbidden {
			t.Errorf("operation %d on the lease of another user: status %d", kind, v)
		}
	}
	if v := c.putAs("eve", "eve/a", epaxos.SessionID{}, lease); v != state.Forbidden {
		t.Errorf("put with the lease of another user: status %d", v)
	}
	if v := c.putAs("eve", "eve/a", lease, epaxos.SessionID{}); v != state.SessionGone {
		t.Errorf("put in the session of another user: status %d", v)
	}
	if v := c.putAs("owner", "locks/b", lease, epaxos.SessionID{}); v != state.Executed || !c.exists(0, "locks/a") {
		t.Errorf("the owner: status %d", v)
	}

	c.setUser(wire.User{Name: "owner"})
	for range 6 {
		c.sessionOpAs("eve", lease, wire.SessionKeepAlive)
		c.sessionOpAs("owner", lease, wire.SessionKeepAlive)
		// A retry of a request that was executed before must not renew the lease either.
		c.putAs("owner", "locks/b", lease, epaxos.SessionID{})
		c.runFor(3 * time.Second)
	}
	if c.exists(0, "locks/a") {
		t.Error("a removed user keeps a lock")
	}
}

// TestSnapshotsOfUsers checks that a user who creates as many snapshots as possible cannot prevent a backup.
func TestSnapshotsOfUsers(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].Snapshots.CountMax = 4
	c.crash(0)
	c.setUser(wire.User{Name: "shop", Write: []string{"shop/"}})
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 60_000}
	request := epaxos.Request{Payload: wire.AppendControl(nil, &control), User: "shop"}
	for range 4 { // all at once, so that none is kept yet when the last one is proposed
		c.propose(0, request, control.Footprint())
	}
	c.runFor(0)
	if kept := len(c.nodes[0].Status().Snapshots); kept != 3 {
		t.Errorf("the user has %d snapshots, want 3", kept)
	}
	if err := c.nodes[0].Propose(c.now, newRequest(1<<40, request, control.Footprint())); !errors.Is(err, snapshots.ErrTooMany) {
		t.Errorf("a further snapshot of the user: %v", err)
	}
	backup := c.snapshot(0, time.Minute)
	c.runFor(0)
	if _, err := c.stateAtSnapshot(0, c.snapshotID(backup)); err != nil {
		t.Errorf("the snapshot of an administrator: %v", err)
	}
}

// TestRevokedRightEndsLeasesAndSnapshots checks rule U13. Giving the right back must not revive anything.
func TestRevokedRightEndsLeasesAndSnapshots(t *testing.T) {
	full := wire.User{Name: "shop", Read: []string{"config/"}, Write: []string{"locks/"}}
	for name, tc := range map[string]struct {
		user wire.User
		lost bool
	}{
		"removed":   {wire.User{}, true},
		"narrower":  {wire.User{Read: []string{"config/a"}, Write: full.Write}, true},
		"read only": {wire.User{Read: []string{""}}, true},
		"wider":     {wire.User{Write: []string{"c", "l"}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, 3)
			c.setUser(full)
			lease := sessionOf(1)
			grant := wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: wire.LeaseTTLMillisMax}
			c.propose(1, epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &grant), User: "shop"}, nil)
			snapshot := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 60_000}
			c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &snapshot), User: "shop"}, snapshot.Footprint())
			c.runFor(0)
			c.putAs("shop", "locks/a", lease, lease)

			tc.user.Name = "shop"
			c.setUser(tc.user)
			c.setUser(wire.User{Name: "shop", Write: []string{""}})
			if kept := len(c.nodes[0].Status().Snapshots); (kept == 0) != tc.lost {
				t.Errorf("%d snapshots are kept", kept)
			}
			if v := c.putAs("shop", "locks/a", lease, lease); (v == state.SessionGone) != tc.lost {
				t.Errorf("a copy of a recorded request has status %d", v)
			}
			c.putAs("shop", "locks/b", epaxos.SessionID{}, lease)
			if c.exists(0, "locks/b") == tc.lost {
				t.Errorf("the lease takes another key: %v", tc.lost)
			}
			for range 5 {
				if name != "removed" { // a silent lease must end, too
					c.sessionOpAs("shop", lease, wire.SessionKeepAlive)
				}
				c.runFor(3 * time.Second)
			}
			if c.exists(0, "locks/a") == tc.lost {
				t.Errorf("the lock is held: %v", tc.lost)
			}
		})
	}
}

// TestRevokedCertificate checks rule U11 for requests that a replica has accepted because it was behind.
func TestRevokedCertificate(t *testing.T) {
	c := newTestCluster(t, 1)
	for range 2 { // remove the user twice with the same timestamp, as if within one second
		c.setUser(wire.User{Name: "shop", NotBefore: 100})
		c.setUser(wire.User{Name: "shop", Admin: true})
	}
	list, put := wire.Control{Kind: wire.ControlUser}, wire.Op{Kind: wire.OpPut, Key: []byte("k")}
	for issued, want := range map[uint64]state.Status{100: state.Forbidden, 101: state.Executed} {
		control := c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &list), User: "shop", CertIssuedAt: issued},
			list.Footprint())
		write := c.propose(0, epaxos.Request{Payload: wire.AppendOp(nil, &put), User: "shop", CertIssuedAt: issued},
			epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}})
		c.runFor(0)
		if a, b := c.mustAnswer(control).Status, c.mustAnswer(write).Status; a != want || b != want {
			t.Errorf("certificate of second %d: statuses %d and %d, want %d", issued, a, b, want)
		}
	}
}

// Rule Q5: the snapshot of a restricted user does not interfere with other keys, so it must not show them.
func TestSnapshotOfAUserOnlyCoversItsPrefixes(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "shop", Read: []string{"r/"}, Write: []string{"w/"}})
	var proposed epaxos.Footprint
	c.drop = func(e epaxos.Envelope) bool {
		if m, ok := e.Message.(epaxos.PreAccept); ok {
			proposed = m.Command.Footprint
		}
		return false
	}
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 60_000}
	id := c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &control), User: "shop"}, control.Footprint())
	c.runFor(100 * time.Millisecond)
	for key, covered := range map[string]bool{"r/1": true, "w/1": true, "other": false} {
		require.Equal(t, covered, proposed.Interferes(epaxos.Footprint{{Mode: epaxos.Write, Key: key}}),
			"violation of order: %s", key)
		c.lastProposal++
		require.NoError(t, c.nodes[1].Read(c.now, replica.Request{
			Proposal: c.lastProposal, Consistency: wire.SnapshotConsistency, Snapshot: c.snapshotID(id),
			Footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: key}},
		}))
		c.runFor(0)
		answer := c.mustAnswer(c.lastProposal)
		require.Equal(t, covered, answer.SnapshotErr == nil, "violation of order: %s", key)
		if covered {
			answer.Snapshot.Close()
		}
	}
	_, err := c.stateAtSnapshot(0, c.snapshotID(id))
	require.ErrorIs(t, err, snapshots.ErrGone, "violation of order: a backup from the snapshot of a user")
}
