package state

import (
	"cmp"
	"errors"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// What the leader of a call expects the state to be when the call is executed. Only the leader runs the function, and
// it cannot wait for the requests before the call without losing a round trip. So it executes them in advance, on a
// second State that reads through to the applied one.

// Forecast is the applied state together with requests that are not executed yet. The leader of a call runs its
// function on it (rule Y6 of docs/internals/protocol). It is never saved, and a wrong one only costs another attempt.
//
// It reads the applied state, which must not change or be used meanwhile. Detach and Close end this, and may be called
// while another goroutine is in Run or Read.
type Forecast struct {
	state   *State
	machine *Machine
	base    baseReader
}

// Mutex is a sync.Locker. The caller provides it, together with the goroutines.
type Mutex interface {
	Lock()
	Unlock()
}

// Forecast returns a forecast without requests.
func (s *State) Forecast(m *Machine, mu Mutex) *Forecast {
	f := &Forecast{machine: m, base: baseReader{mu: mu, state: s}}
	f.state = New(&f.base)
	f.state.LimitCache(0)
	f.state.budgets = s.budgets
	f.state.formatLevel = s.formatLevel
	f.state.noTombstones = s.noTombstones
	return f
}

// ForecastOf is like State.Forecast, but for an immutable state: a saved one and later writes, as for Query.
func ForecastOf(
	saved storage.Reader, unsaved Unsaved, m *Machine, footprint epaxos.Footprint, format uint32, mu Mutex,
) *Forecast {
	return stateOf(saved, unsaved, footprint, format).Forecast(m, mu)
}

// Read is Query, but can be ended by Close.
func (f *Forecast) Read(footprint epaxos.Footprint, payload []byte) ([]byte, error) {
	return f.state.Run(f.machine, footprint, payload)
}

// Add adds the i-th request of a command. It ignores sessions and rights, which rarely stop one.
func (f *Forecast) Add(c *epaxos.Command, i int) {
	s, r := f.state, &c.Requests[i]
	if r.Number == 0 && !r.Session.IsZero() {
		return
	}
	s.changeSource = Source{Request: r}
	a := attempt{Request: r, footprint: c.Footprint, budget: s.budgets.Of(c, i)}
	if r.Effects == nil {
		_, _ = s.RunWithin(f.machine, a.footprint, a.Payload, a.budget) // its execution reports any error
	} else if e, err := wire.DecodeEffects(r.Effects); err == nil {
		_, _ = s.applyEffects(f.machine, a, &e)
	}
}

// Run runs the function of a call with its own footprint, and adds its writes if it returns a result. It ends with
// wire.EndDeclined and a text if the cause lies with this replica.
func (f *Forecast) Run(r *epaxos.Request, footprint epaxos.Footprint, budget int) (e wire.Effects) {
	s, m := f.state, f.machine
	if m.commandMachine == nil {
		return wire.Effects{Ending: wire.EndDeclined, Text: "this program has no commands"}
	}
	s.changeSource = Source{Request: r}
	result, err := s.runFunction(m, footprint, budget, func(view execution.View) ([]byte, error) {
		return m.commandMachine.RunCall(view, r.Payload, footprint, &e)
	})
	failure, failed := errors.AsType[*Failure](err)
	switch {
	case err == nil:
		e.Ending, e.Result = wire.EndReturned, result
	case errors.Is(err, OverBudget):
		e = wire.Effects{Ending: wire.EndOverBudget, NeededBytes: s.view.usedBytes}
	case failed && e.Ending != wire.EndDeclined:
		e.Ending = wire.EndFailed
		e.Refusal = string(failure.Refusal)
		e.Text = failure.text
	default:
		e = wire.Effects{Ending: wire.EndDeclined, Text: err.Error()}
	}
	return e
}

// Detach lets the forecast read a copy of the applied state from now on. pin returns that copy, as for Query. The
// applied state may be used by pin, and again after it. After an error, the forecast is closed.
func (f *Forecast) Detach(footprint epaxos.Footprint, pin func() (storage.Reader, Unsaved, error)) error {
	f.base.mu.Lock()
	defer f.base.mu.Unlock()
	f.base.state = nil
	saved, unsaved, err := pin()
	if err == nil {
		f.base.state = stateOf(saved, unsaved, footprint, f.state.formatLevel)
	}
	return err
}

// Close makes all further reads fail, which ends a function that still runs as soon as it uses the state.
func (f *Forecast) Close() {
	f.base.mu.Lock()
	defer f.base.mu.Unlock()
	f.base.state = nil
}

var errForecastClosed = errors.New("the replica has stopped waiting for the function")

// baseReader is a storage.Reader for the state below a forecast.
type baseReader struct {
	mu    Mutex
	state *State // nil after Close
}

func (r *baseReader) withLockedState(read func(*State) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == nil {
		return errForecastClosed
	}
	return read(r.state)
}

func (r *baseReader) Get(key []byte) (value []byte, found bool, err error) {
	err = r.withLockedState(func(s *State) error {
		value, found, err = s.Get(epaxos.Space(key[0]), string(key[1:]))
		return err
	})
	return value, found, err
}

func (r *baseReader) Head(key []byte) (head []byte, size int, found bool, err error) {
	err = r.withLockedState(func(s *State) error {
		c, err := s.load(epaxos.Space(key[0]), string(key[1:]))
		if err == nil {
			head = c.value
			size = c.valueSize
			found = c.found
		}
		return err
	})
	return head, size, found, err
}

// Scan implements storage.Reader. The range must lie within one epaxos.Space. The entries that it reads count as work
// of the underlying state, and not of the forecast.
func (r *baseReader) Scan(scan storage.Scan, visit storage.Visitor) (result storage.ScanResult, err error) {
	err = r.withLockedState(func(s *State) error {
		var visitErr, scanErr error
		key := []byte{scan.From[0]}
		result.Rest, scanErr = s.scanMerged(scan, func(e scanEntry) bool {
			key = append(key[:1], e.key...)
			visitErr = visit(storage.Entry{Key: key, Head: e.head, Size: e.valueSize, Load: e.load})
			return visitErr == nil
		})
		return cmp.Or(scanErr, visitErr)
	})
	return result, err
}
