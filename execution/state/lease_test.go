package state_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

func (s *sessionTest) do(op wire.Op) wire.Result {
	s.t.Helper()
	payload := wire.AppendOp(nil, &op)
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(s.t, err)
	value := s.execute(s.nextInstance(), &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}, Footprint: footprint}).Value
	result, err := wire.DecodeResult(value)
	require.NoError(s.t, err)
	return result
}

func putWithLease(key string, lease epaxos.SessionID) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte("v"), Lease: lease}
}

func (s *sessionTest) put(key string, lease epaxos.SessionID) {
	s.t.Helper()
	if r := s.do(putWithLease(key, lease)); r.Status != wire.OpOK {
		s.t.Fatalf("put %q under %v: %+v", key, lease, r)
	}
}

func (s *sessionTest) get(key string) wire.Result {
	s.t.Helper()
	return s.do(wire.Op{Kind: wire.OpGet, Key: []byte(key)})
}

// leaseOp executes an operation on a lease, which was proposed when the list contained the given keys.
func (s *sessionTest) leaseOp(lease epaxos.SessionID, op wire.SessionOp, seen []string) wire.SessionResult {
	s.t.Helper()
	request := epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &op)}
	result, err := wire.DecodeSessionResult(s.execute(s.nextInstance(), &epaxos.Command{
		Requests:  []epaxos.Request{request},
		Footprint: state.SessionFootprint(&request, state.KeysFootprint(op.Kind, seen)),
	}).Value)
	require.NoError(s.t, err)
	return result
}

func (s *sessionTest) attachedKeys(lease epaxos.SessionID) []string {
	s.t.Helper()
	keys, err := s.state.LeaseListKeys(lease)
	require.NoError(s.t, err)
	return keys
}

// storedKeys returns all keys that the state has for a session.
func (s *sessionTest) storedKeys(id epaxos.SessionID) (keys []string) {
	s.t.Helper()
	scan := state.Scan{Space: epaxos.SpaceSession, From: id.Key(), To: wire.PrefixEnd(id.Key())}
	_, err := s.state.Scan(scan, func(key string, _ []byte) bool {
		keys = append(keys, key)
		return true
	})
	require.NoError(s.t, err)
	return keys
}

// scanRecorder is an empty store that records the range of the last scan, without its space.
type scanRecorder struct {
	storage.Reader
	from, to string
}

func (r *scanRecorder) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	if r.from == "" { // a scan may continue after unsaved writes
		r.from, r.to = string(scan.From[1:]), string(scan.To[1:])
	}
	return r.Reader.Scan(scan, visit)
}

// Rule T2. A store must skip all keys that a range has ever had, until it compacts them.
func TestListOfALeaseLeavesItsDeletedEntriesBehind(t *testing.T) {
	store, written := &scanRecorder{Reader: memstore.New(memstore.Options{})}, map[string]bool{}
	s := &sessionTest{t: t, state: state.New(store)}
	lease, kept := s.grantLease(), []string{"a", "z"}
	for round := range 1100 { // until the last byte of the generation has overflowed
		passing := fmt.Sprint("m", round)
		for _, key := range append([]string{passing}, kept...) {
			s.put(key, lease)
		}
		for _, key := range s.storedKeys(lease) {
			written[key] = true
		}
		s.put(passing, epaxos.SessionID{})
		inspected := s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionInspect}, s.attachedKeys(lease))
		require.Equal(t, kept, inspected.Keys)
		store.from = ""
		require.Equal(t, kept, s.attachedKeys(lease), "violation of once: the list has changed")
		scanned := 0
		for key := range written {
			if store.from <= key && key < store.to {
				scanned++
			}
		}
		require.LessOrEqual(t, scanned, 3*len(kept), "violation of boundedness: a scan of the list is long")
	}
	s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionClose}, kept)
	require.False(t, s.get("a").Found || s.get("z").Found)
	require.Empty(t, s.storedKeys(lease))
}

// When a lease ends, its keys must be deleted (rule T2). The cases show how each operation changes the lease of a key.
func TestEndOfLeaseDeletesItsKeys(t *testing.T) {
	for _, kind := range []wire.SessionOpKind{wire.SessionExpire, wire.SessionClose} {
		s := newSessionTest(t)
		lease, other := s.grantLease(), s.grantLease()
		number := wire.Op{Kind: wire.OpPut, Key: []byte("counter"), Value: []byte("1"), Lease: lease}
		s.do(number)
		stays := map[string]bool{}
		for _, c := range []struct {
			name  string
			op    wire.Op // on a key that is attached to the lease
			stays bool
		}{
			{"left alone", wire.Op{Kind: wire.OpGet}, false},
			{"put", wire.Op{Kind: wire.OpPut}, true},
			{"put under it", wire.Op{Kind: wire.OpPut, Lease: lease}, false},
			{"put under another", wire.Op{Kind: wire.OpPut, Lease: other}, true},
			{"swapped", wire.Op{Kind: wire.OpSwap}, true},
			{"set", wire.Op{
				Kind: wire.OpCompareAndSet, Compares: []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Greater}},
			}, true},
			{"not set", wire.Op{
				Kind: wire.OpCompareAndSet, Compares: []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal}},
			}, false},
			{"appended to", wire.Op{Kind: wire.OpAppend, Value: []byte("w")}, false},
			{"taken and put", wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
				{Kind: wire.OpTake, Key: []byte("taken and put")}, {Kind: wire.OpPut, Key: []byte("taken and put")},
			}}, true},
		} {
			s.put(c.name, lease)
			if c.op.Kind != wire.OpTxn {
				c.op.Key = []byte(c.name)
			}
			s.do(c.op)
			stays[c.name] = c.stays
		}
		for _, kind := range []wire.OpKind{wire.OpIncrement, wire.OpAdd} {
			s.do(wire.Op{Kind: kind, Key: []byte("counter"), Delta: 1})
		}
		stays["counter"] = false
		s.put("deleted", lease)
		s.do(wire.Op{Kind: wire.OpDelete, Key: []byte("deleted")})
		s.put("collected", lease)
		s.do(wire.Op{Kind: wire.OpTake, Key: []byte("collected")})
		floor := binary.BigEndian.AppendUint64(nil, 1<<63|2)
		require.NoError(t, errors.Join(s.state.RaiseTombstoneFloor(floor), s.state.CollectTombstones("", "", floor)))
		before := map[string]uint64{}
		for _, key := range s.attachedKeys(lease) {
			before[key] = s.get(key).Version
		}
		if r := s.leaseOp(lease, wire.SessionOp{Kind: kind}, s.attachedKeys(lease)); !r.NotFound {
			t.Fatalf("the lease does not end: %+v", r)
		}
		for key, want := range stays {
			now := s.get(key)
			if now.Found != want {
				t.Errorf("violation of once: a key that was %s is found %v after the end of its lease", key, now.Found)
			}
			if now.Lease == lease {
				t.Errorf("a key that was %s refers to a lease that has ended", key)
			}
			s.put(key, epaxos.SessionID{})
			versionStep := uint64(2)
			if want {
				versionStep = 1
			}
			if again := s.get(key); again.Version != before[key]+versionStep {
				t.Errorf("a key that was %s continues with version %d after %d", key, again.Version, before[key])
			}
		}
		if hasTombstone := s.storedKeys(lease); len(hasTombstone) > 0 {
			t.Errorf("the list of a lease that has ended contains %q", hasTombstone)
		}
		if got := s.get("put under another"); got.Found && !got.Lease.IsZero() {
			t.Errorf("a put without a lease leaves %+v", got)
		}
	}
}

// An expiry must have no effect if it was proposed without being aware of a keep-alive or of an attached key (rules T3
// and T4).
func TestStaleExpiryHasNoEffect(t *testing.T) {
	s := newSessionTest(t)
	lease := s.grantLease()
	s.put("a", lease)
	s.put("b", lease)
	if r := s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionKeepAlive}, nil); r.NotFound || r.Session.Version != 1 {
		t.Fatalf("%+v", r)
	}
	both := []string{"a", "b"}
	for name, r := range map[string]wire.SessionResult{
		"older than a keep-alive": s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionExpire}, both),
		"without a key":           s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionExpire, Version: 1}, both[:1]),
		"closed without a key":    s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionClose}, both[1:]),
	} {
		if r.NotFound || !s.get("a").Found || !s.get("b").Found || !slices.Equal(s.attachedKeys(lease), both) {
			t.Errorf("violation of once: an end that is %s has an effect: %+v", name, r)
		}
	}
	many := append(make([]string, 0, 40), both...)
	for i := range 38 { // makes the footprint large enough to be sorted; these keys are not in the list
		many = append(many, fmt.Sprintf("z%d", i))
	}
	if r := s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionExpire, Version: 1}, many); !r.NotFound {
		t.Errorf("the end of the lease: %+v", r)
	}
	if s.get("a").Found || s.get("b").Found {
		t.Error("violation of once: a key outlives its lease")
	}
}

// A put must have no effect if its lease does not exist.
func TestPutWithMissingLeaseHasNoEffect(t *testing.T) {
	s := newSessionTest(t)
	lease := s.grantLease()
	s.put("k", lease)
	s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionClose}, s.attachedKeys(lease))
	for _, op := range []wire.Op{
		putWithLease("k", lease), putWithLease("k", sessionOf(0, 999)),
		{Kind: wire.OpSwap, Key: []byte("k"), Lease: lease},
		{Kind: wire.OpCompareAndSet, Key: []byte("k"), Lease: lease, Compares: []wire.Compare{{
			Target: wire.CompareVersion, Relation: wire.Equal,
		}}},
	} {
		if r := s.do(op); r.Status != wire.OpLeaseGone || s.get("k").Found {
			t.Errorf("violation of once: kind %d: %+v", op.Kind, r)
		}
	}
	r := s.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{putWithLease("other", epaxos.SessionID{}), putWithLease("k", lease)}})
	if r.Status != wire.OpLeaseGone || s.get("k").Found || s.get("other").Found {
		t.Errorf("in a transaction: %+v", r)
	}
	s.put("other", epaxos.SessionID{})
	if r := s.do(wire.Op{
		Kind: wire.OpCompareAndSet, Key: []byte("other"), Lease: lease,
		Compares: []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal}},
	}); r.Status != wire.OpCompareFailed {
		t.Errorf("a comparison that fails says %+v, whatever its lease", r)
	}
}

// The number of keys of a lease is limited. An inspection must remove keys that are no longer attached.
func TestLeaseLimits(t *testing.T) {
	s := newSessionTest(t)
	lease, long := s.grantLease(), s.grantLease()
	for i := range wire.LeaseKeysMax {
		s.put(fmt.Sprint(i), lease)
	}
	if r := s.do(putWithLease("more", lease)); r.Status != wire.OpLimitExceeded || s.get("more").Found {
		t.Errorf("key %d: %+v", wire.LeaseKeysMax+1, r)
	}
	s.put("7", lease) // already attached
	s.put("7", epaxos.SessionID{})
	s.do(wire.Op{Kind: wire.OpDelete, Key: []byte("8")})
	seen := s.attachedKeys(lease)
	if stale, _, err := s.state.CountDetached(state.NewMachine(kv.Machine{}), lease); err != nil || stale != 2 {
		t.Errorf("%d keys are stale, %v", stale, err)
	}
	r := s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionInspect}, slices.DeleteFunc(seen, func(key string) bool { return key == "8" }))
	if len(r.Keys) != wire.LeaseKeysMax-1 || slices.Contains(r.Keys, "7") || !slices.Contains(r.Keys, "8") {
		t.Errorf("%d keys, 7 among them: %v", len(r.Keys), slices.Contains(r.Keys, "7"))
	}
	s.put("more", lease)
	if r := s.do(putWithLease("even more", lease)); r.Status != wire.OpLimitExceeded {
		t.Errorf("key %d: %+v", wire.LeaseKeysMax+1, r)
	}
	key := strings.Repeat("k", wire.KeyBytesMax-4)
	for i := range wire.LeaseBytesMax / wire.KeyBytesMax {
		s.put(fmt.Sprintf("%s%04d", key, i), long)
	}
	if r := s.do(putWithLease("k", long)); r.Status != wire.OpLimitExceeded {
		t.Errorf("a byte more: %+v", r)
	}
	if r := s.leaseOp(long, wire.SessionOp{Kind: wire.SessionClose}, s.attachedKeys(long)); !r.NotFound {
		t.Errorf("a lease with long keys does not end: %+v", r)
	}
}

func TestCompareLease(t *testing.T) {
	s := newSessionTest(t)
	lease, other := s.grantLease(), s.grantLease()
	s.put("leased", lease)
	s.put("free", epaxos.SessionID{})
	for _, c := range []struct {
		key      string
		relation wire.CompareRelation
		lease    string
		want     bool
	}{
		{"leased", wire.Equal, lease.Key(), true},
		{"leased", wire.Equal, other.Key(), false},
		{"leased", wire.NotEqual, other.Key(), true},
		{"leased", wire.Equal, "", false},
		{"free", wire.Equal, "", true},
		{"free", wire.NotEqual, lease.Key(), true},
		{"absent", wire.Equal, "", true},
		{"absent", wire.Equal, lease.Key(), false},
	} {
		r := s.do(wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{{
			Key: []byte(c.key), Target: wire.CompareLease, Relation: c.relation, Value: []byte(c.lease),
		}}})
		if r.Succeeded != c.want {
			t.Errorf("%+v: %v", c, r.Succeeded)
		}
	}
}

// A key can only be attached if the footprint of the request contains the key and the lease (rule T1).
func TestAttachOutsideTheFootprint(t *testing.T) {
	op := putWithLease("k", sessionOf(0, 1))
	payload := wire.AppendOp(nil, &op)
	full, err := kv.Machine{}.Footprint(payload)
	require.NoError(t, err)
	reading := slices.Clone(full)
	reading[1].Mode = epaxos.Read
	for name, c := range map[string]struct {
		machine   execution.StateMachine
		footprint epaxos.Footprint
		fails     bool
	}{
		"all": {kv.Machine{}, full, false}, "no lease": {kv.Machine{}, full[:1], true},
		"no key": {kv.Machine{}, full[1:], true}, "lease to be read": {kv.Machine{}, reading, true},
		"machine without leases": {nonLeaser{}, full, true},
	} {
		s := newSessionTest(t)
		s.grantLease()
		command := &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}, Footprint: c.footprint}
		results, err := s.state.Execute(state.NewMachine(c.machine), &graph.Vertex{ID: s.nextInstance(), Command: command})
		require.NoError(t, err)
		if (results[0].Status == state.Failed) != c.fails {
			t.Errorf("violation of integrity: %s: %+v", name, results[0])
		}
	}
}

// nonLeaser is a key-value store that does not implement Leaser.
type nonLeaser struct{}

func (nonLeaser) Footprint(payload []byte) (epaxos.Footprint, error) {
	return kv.Machine{}.Footprint(payload)
}

func (nonLeaser) Apply(view execution.View, payload []byte) ([]byte, error) {
	return kv.Machine{}.Apply(view, payload)
}

// In a footprint, leases must follow the keys, without duplicates. Thus, a command on a single key is still recognized
// as such.
func TestLeaseFootprint(t *testing.T) {
	lease, other := sessionOf(0, 1), sessionOf(0, 2)
	op := wire.Op{
		Kind:     wire.OpTxn,
		Compares: []wire.Compare{{Key: []byte("z"), Target: wire.CompareCount, Relation: wire.Equal}},
		Then:     []wire.Op{putWithLease("b", other), putWithLease("a", lease)}, Else: []wire.Op{putWithLease("a", lease)},
	}
	got, err := kv.Machine{}.Footprint(wire.AppendOp(nil, &op))
	write := func(space epaxos.Space, key string) epaxos.Access {
		return epaxos.Access{Mode: epaxos.Write, Space: space, Key: key}
	}
	want := epaxos.Footprint{
		write(epaxos.SpaceState, "a"), write(epaxos.SpaceState, "b"), {Mode: epaxos.Read, Range: true, Key: "z"},
		write(epaxos.SpaceSession, lease.Key()), write(epaxos.SpaceSession, other.Key()),
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("footprint %+v, %v, want %+v", got, err, want)
	}
}

// Rule T3.
func TestOperationsDoNotReadAListThatHasDoubled(t *testing.T) {
	s := newSessionTest(t)
	lease := s.grantLease()
	for i := range wire.LeaseKeysMax {
		s.put(fmt.Sprint(i), lease)
	}
	keys, before := s.attachedKeys(lease), s.state.Work()
	for _, kind := range []wire.SessionOpKind{wire.SessionInspect, wire.SessionClose} {
		r := s.leaseOp(lease, wire.SessionOp{Kind: kind}, keys[:len(keys)/2-1])
		require.False(t, r.NotFound)
		require.Empty(t, r.Keys)
		require.Equal(t, wire.OutcomeNotApplied, r.Outcome)
	}
	require.Less(t, s.state.Work()-before, uint64(len(keys)), "violation of boundedness: the list was read")
	require.Equal(t, keys, s.leaseOp(lease, wire.SessionOp{Kind: wire.SessionInspect}, keys[:len(keys)/2]).Keys)
}
