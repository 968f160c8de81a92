package clients_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server/servertest"
)

var testSnapshotID, _ = clients.ParseSnapshotID(wire.SnapshotID{
	LineageID: 7, Instance: epaxos.InstanceID{Epoch: 2, Replica: 3, Slot: 400},
}.String())

func serveSnapshotRead(request gateway.Request, done func(wire.ClientResponse)) {
	id, err := wire.DecodeSnapshotID(request.Token)
	if err != nil || id.String() != testSnapshotID.String() || request.Consistency != wire.SnapshotConsistency || request.Kind != wire.RequestRead {
		done(wire.ClientResponse{Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied})
		return
	}
	result := wire.AppendResult(nil, &wire.Result{Status: wire.OpOK, Found: true, Value: []byte("old")})
	done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: result})
}

var refuseSnapshotGone = refuseWith(wire.CodeSnapshotGone, wire.OutcomeNotApplied, false)

// TestSnapshotReadsTryAllReplicas checks that a read at a snapshot is sent to all replicas until one of them has the
// snapshot. If no replica has it, an error must be returned.
func TestSnapshotReadsTryAllReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*time.Millisecond, 20*time.Millisecond, 30*time.Millisecond)
		c := w.dial()
		time.Sleep(3 * time.Second)
		snapshot := c.OpenSnapshot(testSnapshotID)
		get := func(want epaxos.ReplicaID) {
			t.Helper()
			began := time.Now()
			r, err := snapshot.Get(t.Context(), "k")
			if err != nil || r.Replica != want || string(r.Value) != "old" {
				t.Errorf("%+v, %v, want it from replica %d", r, err, want)
			}
			if took := time.Since(began); took > 200*time.Millisecond {
				t.Errorf("it takes %v", took)
			}
		}
		w.replicas[1].proposer.setHandler(serveSnapshotRead)
		get(1)
		w.replicas[1].proposer.setHandler(refuseSnapshotGone)
		w.replicas[2].proposer.setHandler(refuseSnapshotGone)
		w.replicas[3].proposer.setHandler(serveSnapshotRead)
		get(3)
		w.replicas[1].proposer.setHandler(refuseWith(wire.CodeTimeout, wire.OutcomeNotApplied, true)) // not executed yet
		get(3)
		w.replicas[1].proposer.setHandler(refuseSnapshotGone)
		w.replicas[3].proposer.setHandler(refuseSnapshotGone)
		asked := w.replicas[3].proposer.requestCount()
		_, err := snapshot.Get(t.Context(), "k")
		wantError(t, err, clients.CodeSnapshotGone, clients.NotApplied)
		if !errors.Is(err, clients.ErrSnapshotGone) || clients.IsRetryable(err) || w.replicas[3].proposer.requestCount() != asked+1 {
			t.Errorf("%v, and replica 3 received %d requests", err, w.replicas[3].proposer.requestCount()-asked)
		}
		w.replicas[2].proposer.setHandler(serveSnapshotRead)
		_, err = c.Get(t.Context(), "k", snapshot, clients.AtReplica(1))
		wantError(t, err, clients.CodeSnapshotGone, clients.NotApplied)
		get(2)
	})
}

// TestSnapshotReadsSkipUnreachableReplicas checks that an unreachable replica does not delay the error if the other
// replicas do not have the snapshot.
func TestSnapshotReadsSkipUnreachableReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*time.Millisecond, 20*time.Millisecond, 30*time.Millisecond)
		c := w.dial()
		time.Sleep(3 * time.Second)
		w.replicas[1].proposer.setHandler(refuseSnapshotGone)
		w.replicas[3].proposer.setHandler(refuseSnapshotGone)
		w.replicas[2].socket.setPlugged(false)
		time.Sleep(20 * time.Second)
		began := time.Now()
		_, err := c.OpenSnapshot(testSnapshotID).Get(t.Context(), "k")
		wantError(t, err, clients.CodeSnapshotGone, clients.NotApplied)
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("it takes %v", took)
		}
	})
}

// TestReleaseReachesAllReplicas checks that Release even notifies all replicas if one of them fails.
func TestReleaseReachesAllReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*time.Millisecond, 20*time.Millisecond, 30*time.Millisecond)
		c := w.dial()
		time.Sleep(3 * time.Second)
		w.replicas[2].proposer.setHandler(refuseWith(wire.CodeInvalid, wire.OutcomeNotApplied, false))
		if err := c.OpenSnapshot(testSnapshotID).Release(t.Context()); !errors.Is(err, clients.ErrInvalid) {
			t.Errorf("%v", err)
		}
		for id, r := range w.replicas {
			got := r.proposer.requests
			if len(got) != 1 || got[0].Kind != wire.RequestExtendSnapshot {
				t.Errorf("replica %d received %+v", id, got)
				continue
			}
			x, err := wire.DecodeSnapshotExtension(got[0].Payload)
			if err != nil || x.Snapshot.String() != testSnapshotID.String() || x.TTLMillis != 0 {
				t.Errorf("replica %d released %+v, %v", id, x, err)
			}
		}
	})
}

// serveSnapshotParts returns a handler that serves a snapshot with the keys a, b and c, one in each part. For the parts
// up to the key since, it responds that the snapshot is gone.
func serveSnapshotParts(t *testing.T, since string) func(gateway.Request, func(wire.ClientResponse)) {
	return func(request gateway.Request, done func(wire.ClientResponse)) {
		answer := wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied}
		after := string(request.Payload)
		switch {
		case request.Kind == wire.RequestExtendSnapshot:
			done(answer)
			return
		case request.Kind != wire.RequestSnapshotPart || request.Consistency != wire.SnapshotConsistency:
			t.Errorf("received %+v", request)
		case after < since:
			refuseSnapshotGone(request, done)
			return
		}
		part := wire.SnapshotPart{Last: after == "b"}
		if after == "" {
			part.Header = &wire.SnapshotHeader{Members: wire.Members{Epoch: 1, NextReplica: 2}}
		}
		next := map[string]string{"": "a", "a": "b", "b": "c"}[after]
		part.Entries = []wire.SnapshotEntry{{Key: []byte(next), Value: []byte("v")}}
		answer.Result = wire.AppendSnapshotPart(nil, &part)
		done(answer)
	}
}

// TestSaveSnapshot checks that Save continues at another replica if the snapshot is lost by one of them, and that the
// snapshot is extended while the writer is slow.
func TestSaveSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*time.Millisecond, 20*time.Millisecond)
		c := w.dial()
		time.Sleep(3 * time.Second)
		w.replicas[1].proposer.setHandler(serveSnapshotParts(t, ""))
		w.replicas[2].proposer.setHandler(serveSnapshotParts(t, ""))
		var whole, resumed bytes.Buffer
		require.NoError(t, c.OpenSnapshot(testSnapshotID).Save(t.Context(), &whole))
		w.replicas[2].proposer.setHandler(serveSnapshotParts(t, "a"))
		slow := writerFunc(func(b []byte) (int, error) {
			w.replicas[1].proposer.setHandler(refuseSnapshotGone)
			time.Sleep(5 * time.Minute)
			return resumed.Write(b)
		})
		require.NoError(t, c.OpenSnapshot(testSnapshotID).Save(t.Context(), slow))
		if !bytes.Equal(whole.Bytes(), resumed.Bytes()) {
			t.Error("violation of agreement: a backup from two replicas differs from one of one replica")
		}
		extended := 0
		for _, r := range w.replicas[2].proposer.requests {
			if r.Kind == wire.RequestExtendSnapshot {
				extended++
			}
		}
		if extended < 30 {
			t.Errorf("the snapshot was extended only %d times", extended)
		}
		broken := errors.New("broken")
		w.replicas[1].proposer.setHandler(serveSnapshotParts(t, ""))
		err := c.OpenSnapshot(testSnapshotID).Save(t.Context(), writerFunc(func([]byte) (int, error) { return 0, broken }))
		if !errors.Is(err, broken) {
			t.Errorf("with a broken writer: %v", err)
		}
		for _, r := range w.replicas {
			r.proposer.setHandler(func(gateway.Request, func(wire.ClientResponse)) {}) // never responds
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err = c.OpenSnapshot(testSnapshotID).Save(ctx, io.Discard)
		wantError(t, err, clients.CodeTimeout, clients.NotApplied)
		if ctx.Err() != nil {
			t.Error("Save waits for replicas that do not respond")
		}
	})
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(b []byte) (int, error) { return w(b) }

// TestSaveRejectsMalformedParts checks that Save rejects parts that cannot follow each other.
func TestSaveRejectsMalformedParts(t *testing.T) {
	head := &wire.SnapshotHeader{Members: wire.Members{Epoch: 1, NextReplica: 2}}
	for name, part := range map[string]wire.SnapshotPart{
		"no head": {Last: true}, "no end": {Header: head}, "twice": {Header: head, Entries: []wire.SnapshotEntry{{Key: []byte("a")}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, c := dialSingleReplica(t)
				r.proposer.setHandler(func(request gateway.Request, done func(wire.ClientResponse)) {
					done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: wire.AppendSnapshotPart(nil, &part)})
				})
				if err := c.OpenSnapshot(testSnapshotID).Save(t.Context(), io.Discard); err == nil {
					t.Error("no error")
				}
			})
		})
	}
}

func TestParseSnapshotID(t *testing.T) {
	for _, id := range []clients.SnapshotID{testSnapshotID} {
		if got, err := clients.ParseSnapshotID(id.String()); err != nil || got != id {
			t.Errorf("%v, %v, want %v", got, err, id)
		}
	}
	if _, err := clients.ParseSnapshotID("2"); err == nil {
		t.Error("2 is taken for a snapshot")
	}
}

func TestSnapshotRangeIgnoresLaterWrites(t *testing.T) {
	c, ctx := servertest.Start(t), t.Context()
	for _, key := range []string{"k/1", "k/2", "k/3", "other"} {
		must(c.Put(ctx, key, []byte("old")))
	}
	snapshot := must(c.CreateSnapshot(ctx, time.Minute))
	must(c.Put(ctx, "k/1", []byte("new")))
	must(c.Delete(ctx, "k/3"))
	must(c.Put(ctx, "k/4", []byte("new")))

	span := clients.Prefix("k/")
	for _, want := range []string{"2 k/1=old@1 k/2=old@1 next k/3", "1 k/3=old@1"} {
		page := must(snapshot.Range(ctx, span, clients.Limit(2)))
		if got := formatPage(page); got != want {
			t.Errorf("got the page %q, want %q", got, want)
		}
		span.From = page.Next
	}
	require.NoError(t, snapshot.Release(ctx))
	_, err := snapshot.Range(ctx, span)
	wantError(t, err, clients.CodeSnapshotGone, clients.NotApplied)
}
