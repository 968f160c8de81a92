package state_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

type shelf map[string][]byte

func (s shelf) Get(key []byte) ([]byte, bool, error) {
	value, found := s[string(key)]
	return bytes.Clone(value), found, nil
}

func (s shelf) Scan(from, to []byte, visit func(key, value []byte) error) error {
	var keys []string
	for key := range s {
		if key >= string(from) && (to == nil || key < string(to)) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		if err := visit([]byte(key), s[key]); err != nil {
			return err
		}
	}
	return nil
}

// take saves the pending writes of a state.
func (s shelf) take(st *state.State) {
	for _, w := range st.TakeWrites() {
		if w.Delete {
			delete(s, string(w.Key))
		} else {
			s[string(w.Key)] = bytes.Clone(w.Value)
		}
	}
}

// memo is the expected content of a session.
type memo struct {
	id      epaxos.SessionID
	floor   uint64
	records map[uint64]wire.SessionRecord
	values  map[uint64]string // written by its requests
}

// memos is used to test several sessions. Each request swaps the value of the same key, using values of different
// sizes.
type memos struct {
	*sessions
	r    *rand.Rand
	disk shelf
	all  []*memo
	ids  []epaxos.SessionID // including ended sessions
	now  string             // the current value of the key
}

// number draws a request number, usually one that was used before.
func (m *memos) number(one *memo) uint64 {
	switch k := m.r.IntN(100); {
	case k < 3:
		return max(one.floor, 3) - uint64(m.r.IntN(3))
	case k < 6:
		return one.floor + state.SessionWindow - 2 + uint64(m.r.IntN(4))
	case k < 20:
		return one.floor + uint64(m.r.IntN(state.SessionWindow))
	default:
		return one.floor + uint64(m.r.IntN(50))
	}
}

// request executes a swap and compares the result with the model.
func (m *memos) request(one *memo) {
	m.t.Helper()
	number := m.number(one)
	value := strings.Repeat("v", m.r.IntN(90)) + fmt.Sprint(m.slot)
	record, known := one.records[number]
	copied := known && m.r.IntN(4) > 0
	if copied {
		value = one.values[number]
	}
	swap := wire.Op{Kind: wire.OpSwap, Key: []byte("k"), Value: []byte(value)}
	got := m.perform(m.next(), numbered(m.t, one.id, number, swap))
	want := state.Result{Value: got.Value}
	switch {
	case number < one.floor:
		want = state.Result{Status: state.BelowFloor}
	case number >= one.floor+state.SessionWindow:
		want = state.Result{Status: state.BeyondWindow}
	case known && !record.Executed:
		want = state.Result{Status: state.NeverApplied}
	case known && !copied:
		want = state.Result{Status: state.RequestIDReused}
	case known:
		want = state.Result{Value: record.Result}
	default:
		one.values[number] = value
		one.records[number] = wire.SessionRecord{Executed: true, Result: bytes.Clone(got.Value)}
		if result, err := wire.DecodeResult(got.Value); err != nil || string(result.Value) != m.now {
			m.t.Fatalf("violation of once: a swap returns %q, %v, want %q", result.Value, err, m.now)
		}
		m.now = value
	}
	if got.Status != want.Status || !bytes.Equal(got.Value, want.Value) {
		m.t.Fatalf("violation of once: request %d of %v, floor %d: %+v, want %+v", number, one.id, one.floor, got, want)
	}
}

func (m *memos) checkpoint(one *memo) {
	m.t.Helper()
	to := one.floor + uint64(m.r.IntN(60))
	if m.r.IntN(8) == 0 {
		to += state.SessionWindow
	}
	got := m.change(one.id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: to})
	var missing []uint64
	for to = min(to, one.floor+state.SessionWindow); one.floor < to; one.floor++ {
		if record := one.records[one.floor]; !record.Executed {
			missing = append(missing, one.floor)
		}
		delete(one.records, one.floor)
	}
	if got.Session.Floor != one.floor || !slices.Equal(got.Missing, missing) {
		m.t.Fatalf("violation of once: a checkpoint returned %+v, want floor %d, missing %d", got, one.floor, missing)
	}
}

func (m *memos) settle(one *memo) {
	m.t.Helper()
	number := m.number(one)
	got := m.change(one.id, wire.SessionOp{Kind: wire.SessionSettle, Number: number})
	record, known := one.records[number]
	want := wire.SessionResult{Outcome: wire.OutcomeNotApplied}
	switch {
	case number < one.floor || number >= one.floor+state.SessionWindow:
		want.Outcome = wire.OutcomeUnknown
	case !known:
		one.records[number] = wire.SessionRecord{}
	case record.Executed:
		want = wire.SessionResult{Outcome: wire.OutcomeApplied, Result: record.Result}
	}
	if got.Outcome != want.Outcome || !bytes.Equal(got.Result, want.Result) {
		m.t.Fatalf("violation of once: request %d is settled as %v, want %v", number, got.Outcome, want.Outcome)
	}
}

func (m *memos) step() {
	at := m.r.IntN(len(m.all))
	one := m.all[at]
	switch k := m.r.IntN(100); {
	case k < 70:
		m.request(one)
	case k < 76:
		m.settle(one)
	case k < 84:
		m.checkpoint(one)
	case k < 88:
		m.disk.take(m.state)
		m.state.MarkSaved()
	case k < 92:
		m.disk.take(m.state) // more requests may follow before it is saved
	case k < 94: // restart
		m.disk.take(m.state)
		m.state = state.New(m.disk)
	case k < 96:
		m.change(one.id, wire.SessionOp{Kind: wire.SessionKeep})
	case k < 97:
		m.change(one.id, wire.SessionOp{Kind: wire.SessionClose})
		m.all = slices.Delete(m.all, at, at+1)
		m.open()
	default:
		if err := m.state.WindowsAgree(m.ids); err != nil {
			m.t.Fatal(err)
		}
	}
}

func (m *memos) open() {
	id := m.sessions.open()
	m.all = append(m.all, &memo{id: id, floor: 1, records: map[uint64]wire.SessionRecord{}, values: map[uint64]string{}})
	m.ids = append(m.ids, id)
}

// The cached windows should always match the state, for all formats of records, after saves, restarts, checkpoints
// and ends. No copy of a request can be executed twice.
func TestSessionsAgreeWithAModel(t *testing.T) {
	for seed := range uint64(30) {
		m := &memos{sessions: newSessions(t), r: rand.New(rand.NewPCG(seed, 5)), disk: shelf{}}
		m.state = state.New(m.disk)
		for range 3 {
			m.open()
		}
		for range 1500 {
			m.step()
		}
		for _, one := range m.all {
			m.change(one.id, wire.SessionOp{Kind: wire.SessionClose})
		}
		m.disk.take(m.state)
		for key := range m.disk {
			if key[0] == byte(epaxos.SpaceSession) {
				t.Fatalf("violation of boundedness: after all sessions have ended there is key %q", key)
			}
		}
	}
}

// Requests of one session on different keys might be executed in different orders. The resulting state must be the
// same.
func TestPacksDoNotDependOnOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var first shelf
	for range 20 {
		disk := shelf{}
		s := &sessions{t: t, state: state.New(disk)}
		id := s.open()
		for _, number := range r.Perm(40) {
			put := wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, number), Value: []byte("v")}
			s.perform(s.next(), numbered(t, id, uint64(number)+1, put))
			if r.IntN(10) == 0 {
				disk.take(s.state)
			}
		}
		s.change(id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 20})
		disk.take(s.state)
		if first == nil {
			first = disk
		}
		if got, want := fmt.Sprint(disk), fmt.Sprint(first); got != want {
			t.Fatalf("violation of agreement: the state depends on the order:\n%s\n%s", got, want)
		}
	}
}
