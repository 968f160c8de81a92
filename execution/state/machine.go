package state

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/panics"
	"github.com/epaxos/epaxos/internal/wire"
)

// The state machine may be code of an application. It need not implement the optional interfaces, such as that for
// TTLs, and it may panic. All calls to it go through Machine, which deals with both in one place. A panic has a fixed
// result, so that all replicas continue in the same way (rule X5).

// Machine wraps a state machine. Each method has a default for a machine that lacks the interface. It is immutable.
type Machine struct {
	app execution.StateMachine

	// The optional interfaces. Each is app if app implements it, and otherwise nil.
	builtin        builtinMachine
	commandMachine commandMachine
	merger         execution.Merger
	leaser         execution.Leaser
	expirer        execution.Expirer
	grower         execution.Grower
	indexer        execution.Indexer
	checksummer    execution.Checksummer
	shifter        execution.DeadlineShifter
	versioner      execution.Versioner
	watchable      execution.Watchable

	isBuiltin       bool // whether app is the builtin itself, and not a machine that embeds it
	mergeBytesMax   int
	offeredProgram  wire.Program
	retiredCommands []string
}

// builtinMachine is implemented by kv.Machine and by the machine of package commands. A machine that embeds kv.Machine
// has these methods, too, but they know nothing of what it overrides.
type builtinMachine interface {
	IsSame(running execution.StateMachine) bool
	Describe(payload []byte) (execution.Description, error) // decodes the payload only once
	DescribeKeys(d *execution.Description)                  // for a request that Describe does not know
	IsDamage(err error) bool                                // whether an error shows that the saved state is damaged
	Commands() (offered, retired []string)
	NewChooser() execution.Chooser
	Repeat(view execution.View, effects any) (same bool, err error) // effects is a *wire.Effects
}

// commandMachine is implemented by the machine of package commands.
type commandMachine interface {
	// RunCall is Apply for a call with this footprint. It sets the steps and the digest of e, even if it panics, and
	// wire.EndDeclined if this program cannot run the call.
	RunCall(view execution.View, payload []byte, footprint epaxos.Footprint, e *wire.Effects) ([]byte, error)
}

// NewMachine returns the adapter for a state machine.
func NewMachine(app execution.StateMachine) *Machine {
	m := &Machine{app: app, mergeBytesMax: math.MaxInt, offeredProgram: wire.Program{Machine: "unnamed"}}
	m.builtin, _ = app.(builtinMachine)
	m.commandMachine, _ = app.(commandMachine)
	m.merger, _ = app.(execution.Merger)
	m.leaser, _ = app.(execution.Leaser)
	m.expirer, _ = app.(execution.Expirer)
	m.grower, _ = app.(execution.Grower)
	m.indexer, _ = app.(execution.Indexer)
	m.checksummer, _ = app.(execution.Checksummer)
	m.shifter, _ = app.(execution.DeadlineShifter)
	m.versioner, _ = app.(execution.Versioner)
	m.watchable, _ = app.(execution.Watchable)
	if limiter, ok := app.(execution.MergeLimiter); ok {
		m.mergeBytesMax = limiter.MergeBytesMax()
	}
	if namer, ok := app.(execution.Namer); ok {
		name := cmp.Or(namer.MachineName(), m.offeredProgram.Machine)
		m.offeredProgram.Machine = name[:min(len(name), wire.NameBytesMax)]
	}
	if m.builtin != nil {
		m.isBuiltin = m.builtin.IsSame(app)
		m.offeredProgram.Commands, m.retiredCommands = m.builtin.Commands()
		slices.Sort(m.offeredProgram.Commands)
	}
	return m
}

// IsBuiltin reports whether this is the key-value machine, with or without commands.
func (m *Machine) IsBuiltin() bool { return m.isBuiltin }

// Program returns the name of the machine with the commands that it offers, and its retired commands.
func (m *Machine) Program() (offer wire.Program, retired []string) {
	return m.offeredProgram, m.retiredCommands
}

// SupportsCalls reports whether the machine is the key-value store or embeds it, so that a request may be a call.
func (m *Machine) SupportsCalls() bool { return m.builtin != nil }

// Describe validates a request. A machine that cannot tell whether a request grows the state says that it does, see
// KnowsGrowth.
func (m *Machine) Describe(payload []byte) (execution.Description, error) {
	if m.isBuiltin {
		return m.describeBuiltin(payload)
	}
	footprint, err := m.Footprint(payload)
	if err != nil {
		return execution.Description{}, err
	}
	d := execution.Description{Footprint: footprint}
	if !footprint.ReadsOnly() {
		d.Grows = m.grower == nil || panics.CallOrFallback(true, func() bool { return m.grower.Grows(payload) })
		d.SetsTTL = m.expirer != nil && panics.CallOrFallback(true, func() bool { return m.expirer.SetsTTL(payload) })
	}
	if m.builtin != nil { // the machine may pass the request on to the one that it embeds
		m.addNeedsOfEmbedded(&d, payload)
	}
	return d, nil
}

// addNeedsOfEmbedded adds to a description what the embedded key-value machine needs for a request.
func (m *Machine) addNeedsOfEmbedded(d *execution.Description, payload []byte) {
	embedded, err := m.describeBuiltin(payload)
	if err != nil { // it is a request of the machine itself
		m.builtin.DescribeKeys(d)
		return
	}
	d.FormatLevel, d.Feature = embedded.FormatLevel, embedded.Feature
	d.Unacceptable = embedded.Unacceptable
	d.ChoiceKeysMax = embedded.ChoiceKeysMax
	d.StoresTime = embedded.StoresTime
	d.OnlyMovesData = embedded.OnlyMovesData
	d.FinishesWork, d.MayFinishWork = embedded.FinishesWork, embedded.MayFinishWork
}

func (m *Machine) describeBuiltin(payload []byte) (execution.Description, error) {
	return panics.Catch(func() (execution.Description, error) { return m.builtin.Describe(payload) })
}

// KnowsGrowth reports whether the machine is an execution.Grower.
func (m *Machine) KnowsGrowth() bool { return m.grower != nil }

// Footprint is that of the state machine, with a panic as an error.
func (m *Machine) Footprint(payload []byte) (epaxos.Footprint, error) {
	return panics.Catch(func() (epaxos.Footprint, error) { return m.app.Footprint(payload) })
}

// committedFootprint returns the footprint of a payload that its leader has accepted. If this program refuses it, other
// replicas may still execute it, so this one must stop.
func (m *Machine) committedFootprint(payload []byte) (epaxos.Footprint, error) {
	footprint, err := m.Footprint(payload)
	if err != nil {
		return nil, fmt.Errorf("%w: the cluster has committed a request that its Footprint refuses (%w): run a version "+
			"that accepts it", ErrProgram, err)
	}
	return footprint, nil
}

// CommandOf returns the ID of the command that a payload calls, if it is such a call. A replica must also recognize the
// calls of commands that its program lacks (rule Y5).
func (m *Machine) CommandOf(payload []byte) (id string, isCall bool) {
	if m.builtin == nil {
		return "", false
	}
	name, _, isCall := wire.DecodeCall(payload)
	return string(name), isCall
}

// checksum returns a checksum that is the same for all copies of a request.
func (m *Machine) checksum(payload []byte) uint32 {
	if m.checksummer == nil {
		return wire.PayloadChecksum(payload)
	}
	return panics.CallOrFallback(0, func() uint32 { return m.checksummer.RequestChecksum(payload) })
}

// ShiftDeadlines returns a payload whose times are later by d, or else the payload itself.
func (m *Machine) ShiftDeadlines(payload []byte, d time.Duration) []byte {
	if m.shifter == nil {
		return payload
	}
	return panics.CallOrFallback(payload, func() []byte { return m.shifter.ShiftDeadlines(payload, d) })
}

// RaiseVersion returns a value or a tombstone with a version of at least floor, or else saved itself.
func (m *Machine) RaiseVersion(saved []byte, floor uint64) ([]byte, error) {
	if m.versioner == nil {
		return saved, nil
	}
	return panics.Catch(func() ([]byte, error) { return m.versioner.RaiseVersion(saved, floor) })
}

// HasVersions reports whether the machine is an execution.Versioner.
func (m *Machine) HasVersions() bool { return m.versioner != nil }

// IsWatchable reports whether the machine is an execution.Watchable.
func (m *Machine) IsWatchable() bool { return m.watchable != nil }

// Event converts a change to an event. If that fails, the change is hidden. An error must stop the replica.
func (m *Machine) Event(c *execution.Change) (e execution.Event, ok bool, err error) {
	if m.watchable == nil {
		return e, false, nil
	}
	e, err = panics.Catch(func() (e execution.Event, err error) {
		e, ok, err = m.watchable.Event(c)
		return e, err
	})
	return e, ok && err == nil, m.replicaError(err)
}

// leaseEnded returns the tombstone of a key whose lease ends. If that fails, the key stays.
func (m *Machine) leaseEnded(head []byte, id epaxos.SessionID) (tombstone []byte, attached bool, err error) {
	if m.leaser == nil {
		return nil, false, nil
	}
	tombstone, err = panics.Catch(func() (tombstone []byte, err error) {
		tombstone, attached, err = m.leaser.LeaseEnded(head, id)
		return tombstone, err
	})
	return tombstone, attached && err == nil, m.replicaError(err)
}

// timerOf returns a new timer for a value. If the value does not expire, or that cannot be told, only the key is set.
func (m *Machine) timerOf(key string, value []byte) wire.Timer {
	if m.expirer == nil || len(value) == 0 {
		return wire.Timer{Key: key}
	}
	e := panics.CallOrFallback(execution.Expiry{}, func() execution.Expiry { return m.expirer.Expiry(headOf(value)) })
	if e.TTL <= 0 {
		return wire.Timer{Key: key}
	}
	return wire.Timer{
		Key: key, Stamp: e.Stamp, TTLMillis: min(uint64((e.TTL-1)/time.Millisecond+1), wire.TTLMillisMax),
		StartUnixMillis: uint64(max(e.Start.Milliseconds(), 0)),
	}
}

// expiryTombstone returns the tombstone of a value that has a timer, or false if that fails.
func (m *Machine) expiryTombstone(value []byte) (tombstone []byte, ok bool) {
	tombstone, err := panics.Catch(func() ([]byte, error) { return m.expirer.Expired(headOf(value)), nil })
	return tombstone, err == nil
}

// replicaError returns an error of the state machine if it must stop the replica, and otherwise nil. A machine that
// embeds kv.Machine may have written an invalid value itself, on all replicas, so that is no sign of damage.
func (m *Machine) replicaError(err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, execution.ErrReplica) || m.isBuiltin && m.builtin.IsDamage(err) {
		return err
	}
	return nil
}
