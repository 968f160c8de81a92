package replica_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

// storeSessions saves sessions directly, because it would take too long to open that many.
func storeSessions(t *testing.T, store *memstore.Store, count int, session wire.Session) (ids []epaxos.SessionID) {
	t.Helper()
	value := wire.AppendSession(nil, &session)
	for len(ids) < count {
		batch := storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{})}
		for range 4096 {
			id := sessionOf(epaxos.ProposalID(len(ids) + 1<<40))
			if session.IsLease {
				id[len(id)-1]++
			}
			ids = append(ids, id)
			key := append([]byte{byte(epaxos.SpaceSession)}, id[:]...)
			batch.Writes = append(batch.Writes, storage.Write{Key: key, Value: value})
		}
		require.NoError(t, store.Save(batch))
	}
	return ids
}

// If a client creates leases without ever revoking them, other clients must still be able to write, and operators must
// be able to find the client.
func TestLeasesLeaveRoomForSessions(t *testing.T) {
	longtest.Slow(t)
	c := newTestCluster(t, 1)
	leaked := storeSessions(t, c.stores[0], sessions.DefaultCountMax,
		wire.Session{Floor: 1, TTLMillis: 3_600_000, IsLease: true, Holder: "leaky"})
	c.crash(0)
	propose := func(kind wire.SessionOpKind) error {
		op := wire.SessionOp{Kind: kind, TTLMillis: 1000}
		request := epaxos.Request{Session: sessionOf(c.lastProposal + 1), Payload: wire.AppendSessionOp(nil, &op)}
		c.lastProposal++
		return c.nodes[0].Propose(c.now, newRequest(c.lastProposal, request, nil))
	}
	if err := propose(wire.SessionGrantLease); !errors.Is(err, sessions.ErrTooManyLeases) {
		t.Errorf("a lease more: %v", err)
	}
	if err := propose(wire.SessionOpen); err != nil {
		t.Errorf("violation of progress: a session beside the leases: %v", err)
	}
	c.runFor(0)
	for _, leases := range []bool{true, false} {
		var listed []epaxos.SessionID
		request := wire.SessionsRequest{ListLeases: leases}
		for more := true; more; {
			page, err := c.nodes[0].Sessions(&request)
			if err != nil || len(page.Sessions) == 0 {
				t.Fatalf("%+v, %v", page, err)
			}
			for _, s := range page.Sessions {
				listed = append(listed, s.ID)
				if leases && (s.Holder != "leaky" || s.TTLMillis != 3_600_000) {
					t.Fatalf("listed: %+v", s)
				}
			}
			request.After, more = listed[len(listed)-1], page.More
		}
		want := leaked
		if !leases {
			want = []epaxos.SessionID{sessionOf(c.lastProposal)}
		}
		slices.SortFunc(want, epaxos.SessionID.Compare)
		if !slices.Equal(listed, want) {
			t.Errorf("%d are listed, want %d", len(listed), len(want))
		}
	}
}

// No user can take the last quarter of the leases, or of the sessions.
func TestOneUserCannotTakeAllLeases(t *testing.T) {
	c := newTestCluster(t, 1)
	storeSessions(t, c.stores[0], sessions.DefaultCountMax*3/4,
		wire.Session{Floor: 1, TTLMillis: 3_600_000, IsLease: true, User: "leaky"})
	c.crash(0)
	for _, test := range []struct {
		user    string
		kind    wire.SessionOpKind
		refused bool
	}{
		{"leaky", wire.SessionGrantLease, true}, {"leaky", wire.SessionOpen, false}, {"other", wire.SessionGrantLease, false},
	} {
		op := wire.SessionOp{Kind: test.kind, TTLMillis: 1000}
		c.lastProposal++
		request := epaxos.Request{
			User: test.user, Session: sessionOf(c.lastProposal), Payload: wire.AppendSessionOp(nil, &op),
		}
		err := c.nodes[0].Propose(c.now, newRequest(c.lastProposal, request, nil))
		if test.refused != errors.Is(err, sessions.ErrTooManyLeases) || !test.refused && err != nil {
			t.Errorf("user %q, operation %d: %v", test.user, test.kind, err)
		}
	}
}

func TestOneUserCannotTakeAllSnapshots(t *testing.T) {
	c := newTestCluster(t, 1)
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 60_000}
	create := func(user string) error {
		c.lastProposal++
		request := epaxos.Request{User: user, Payload: wire.AppendControl(nil, &control)}
		err := c.nodes[0].Propose(c.now, newRequest(c.lastProposal, request, control.Footprint()))
		c.runFor(0)
		return err
	}
	for range snapshots.DefaultCountMax * 3 / 4 {
		require.NoError(t, create(wire.FirstUser))
	}
	if err := create(wire.FirstUser); !errors.Is(err, snapshots.ErrTooMany) {
		t.Errorf("a snapshot more: %v", err)
	}
	if err := create("other"); err != nil {
		t.Errorf("a snapshot of another user: %v", err)
	}
}
