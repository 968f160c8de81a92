package state_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

type mapStore map[string][]byte

func (s mapStore) Get(key []byte) ([]byte, bool, error) {
	value, found := s[string(key)]
	return bytes.Clone(value), found, nil
}

func (s mapStore) Head(key []byte) ([]byte, int, bool, error) {
	value, found, err := s.Get(key)
	return value, len(value), found, err
}

func (s mapStore) Scan(scan storage.Scan, visit storage.Visitor) (result storage.ScanResult, err error) {
	var keys []string
	for key := range s {
		if key >= string(scan.From) && key < string(scan.To) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		if err := visit(storage.Entry{Key: []byte(key), Head: s[key], Size: len(s[key])}); err != nil {
			return result, err
		}
	}
	return result, nil
}

// saveWrites saves the pending writes of a state.
func (s mapStore) saveWrites(st *state.State) {
	for _, w := range st.TakeWrites() {
		if w.Delete {
			delete(s, string(w.Key))
		} else {
			s[string(w.Key)] = bytes.Clone(w.Value)
		}
	}
}

// sessionModel is the expected content of a session.
type sessionModel struct {
	id      epaxos.SessionID
	floor   uint64
	records map[uint64]wire.SessionRecord
	values  map[uint64]string // the value that each request writes, by number
}

// modelTest tests several sessions. Each request swaps the value of the same key, using values of different sizes.
type modelTest struct {
	*sessionTest
	random *rand.Rand
	disk   mapStore
	models []*sessionModel
	ids    []epaxos.SessionID // all sessions, including ended ones
	value  string             // the current value of the key
}

// drawNumber draws a request number, usually one that was used before.
func (m *modelTest) drawNumber(session *sessionModel) uint64 {
	switch k := m.random.IntN(100); {
	case k < 3:
		return max(session.floor, 3) - uint64(m.random.IntN(3))
	case k < 6:
		return session.floor + wire.SessionWindow - 2 + uint64(m.random.IntN(4))
	case k < 20:
		return session.floor + uint64(m.random.IntN(wire.SessionWindow))
	default:
		return session.floor + uint64(m.random.IntN(50))
	}
}

// executeSwap executes a swap and compares the result with the model.
func (m *modelTest) executeSwap(session *sessionModel) {
	m.t.Helper()
	number := m.drawNumber(session)
	value := strings.Repeat("v", m.random.IntN(90)) + fmt.Sprint(m.lastSlot)
	record, known := session.records[number]
	copied := known && m.random.IntN(4) > 0
	if copied {
		value = session.values[number]
	}
	swap := wire.Op{Kind: wire.OpSwap, Key: []byte("k"), Value: []byte(value)}
	got := m.execute(m.nextInstance(), requestCommand(m.t, session.id, number, swap))
	want := state.Result{Value: got.Value}
	switch {
	case number < session.floor:
		want = state.Result{Status: state.BelowFloor}
	case number >= session.floor+wire.SessionWindow:
		want = state.Result{Status: state.BeyondWindow}
	case known && !record.Executed:
		want = state.Result{Status: state.NeverApplied}
	case known && !copied:
		want = state.Result{Status: state.RequestIDReused}
	case known:
		want = state.Result{Value: record.Result}
	default:
		session.values[number] = value
		session.records[number] = wire.SessionRecord{Executed: true, Result: bytes.Clone(got.Value)}
		if result, err := wire.DecodeResult(got.Value); err != nil || string(result.Value) != m.value {
			m.t.Fatalf("violation of once: a swap returns %q, %v, want %q", result.Value, err, m.value)
		}
		m.value = value
	}
	if got.Status != want.Status || !bytes.Equal(got.Value, want.Value) {
		m.t.Fatalf("violation of once: request %d of %v, floor %d: %+v, want %+v", number, session.id, session.floor, got, want)
	}
}

func (m *modelTest) checkpoint(session *sessionModel) {
	m.t.Helper()
	to := session.floor + uint64(m.random.IntN(60))
	if m.random.IntN(8) == 0 {
		to += wire.SessionWindow
	}
	got := m.sessionOp(session.id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: to})
	var missing []uint64
	for to = min(to, session.floor+wire.SessionWindow); session.floor < to; session.floor++ {
		if record := session.records[session.floor]; !record.Executed {
			missing = append(missing, session.floor)
		}
		delete(session.records, session.floor)
	}
	if got.Session.Floor != session.floor || !slices.Equal(got.NotApplied, missing) {
		m.t.Fatalf("violation of once: a checkpoint returned %+v, want floor %d, missing %d", got, session.floor, missing)
	}
}

func (m *modelTest) settle(session *sessionModel) {
	m.t.Helper()
	number := m.drawNumber(session)
	got := m.sessionOp(session.id, wire.SessionOp{Kind: wire.SessionSettle, Number: number})
	record, known := session.records[number]
	want := wire.SessionResult{Outcome: wire.OutcomeNotApplied}
	switch {
	case number < session.floor || number >= session.floor+wire.SessionWindow:
		want.Outcome = wire.OutcomeUnknown
	case !known:
		session.records[number] = wire.SessionRecord{}
	case record.Executed:
		want = wire.SessionResult{Outcome: wire.OutcomeApplied, Result: record.Result}
	}
	if got.Outcome != want.Outcome || !bytes.Equal(got.Result, want.Result) {
		m.t.Fatalf("violation of once: request %d is settled as %v, want %v", number, got.Outcome, want.Outcome)
	}
}

func (m *modelTest) step() {
	at := m.random.IntN(len(m.models))
	session := m.models[at]
	switch k := m.random.IntN(100); {
	case k < 70:
		m.executeSwap(session)
	case k < 76:
		m.settle(session)
	case k < 84:
		m.checkpoint(session)
	case k < 88:
		m.disk.saveWrites(m.state)
		m.state.MarkSaved()
	case k < 92:
		m.disk.saveWrites(m.state) // more requests may follow before it is saved
	case k < 94: // restart
		m.disk.saveWrites(m.state)
		m.state = state.New(m.disk)
	case k < 96:
		m.sessionOp(session.id, wire.SessionOp{Kind: wire.SessionKeepAlive})
	case k < 97:
		m.sessionOp(session.id, wire.SessionOp{Kind: wire.SessionClose})
		m.models = slices.Delete(m.models, at, at+1)
		m.openSession()
	default:
		require.NoError(m.t, m.state.CheckWindows(m.ids))
	}
}

func (m *modelTest) openSession() {
	id := m.sessionTest.open()
	m.models = append(m.models, &sessionModel{id: id, floor: 1, records: map[uint64]wire.SessionRecord{}, values: map[uint64]string{}})
	m.ids = append(m.ids, id)
}

// The cached windows must always match the state, for all formats of records, after saves, restarts, checkpoints and
// ends. No copy of a request can be executed twice.
func TestSessionsAgreeWithAModel(t *testing.T) {
	for _, seed := range seeds(4, 30) {
		m := &modelTest{sessionTest: newSessionTest(t), random: rand.New(rand.NewPCG(seed, 5)), disk: mapStore{}}
		m.state = state.New(m.disk)
		for range 3 {
			m.openSession()
		}
		for range 1500 {
			m.step()
		}
		for _, session := range m.models {
			m.sessionOp(session.id, wire.SessionOp{Kind: wire.SessionClose})
		}
		m.disk.saveWrites(m.state)
		for key := range m.disk {
			if key[0] == byte(epaxos.SpaceSession) {
				t.Fatalf("violation of boundedness: after all sessions have ended there is key %q", key)
			}
		}
	}
}

// Requests of one session on different keys may be executed in different orders. The resulting state must be the same.
func TestPacksDoNotDependOnOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var first mapStore
	for range 20 {
		disk := mapStore{}
		s := &sessionTest{t: t, state: state.New(disk)}
		id := s.open()
		for _, number := range r.Perm(40) {
			put := wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, number), Value: []byte("v")}
			s.execute(s.nextInstance(), requestCommand(t, id, uint64(number)+1, put))
			if r.IntN(10) == 0 {
				disk.saveWrites(s.state)
			}
		}
		s.sessionOp(id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 20})
		disk.saveWrites(s.state)
		if first == nil {
			first = disk
		}
		if got, want := fmt.Sprint(disk), fmt.Sprint(first); got != want {
			t.Fatalf("violation of agreement: the state depends on the order:\n%s\n%s", got, want)
		}
	}
}
