package state

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/panics"
	"github.com/epaxos/epaxos/internal/wire"
)

// The failures of a state machine, which only end one request (rule X5 of docs/internals/protocol.md).

// Failure is the error of a request that the state machine has refused, or that has run into one of its bugs. The
// request has no effect on any replica. It matches Failed.
type Failure struct {
	Refusal execution.Refusal // the same on all replicas; empty if the error has none
	text    string            // may differ between replicas, so it must not get into the state
}

func (f *Failure) Error() string { return f.text }

// Is implements errors.Is.
func (f *Failure) Is(target error) bool {
	return target == Failed || f.Refusal != "" && target == f.Refusal
}

// newFailure returns the failure for an error of the state machine. It keeps nothing of err, whose methods belong to
// the application.
func newFailure(err error) *Failure {
	f := &Failure{text: fmt.Sprintf("%.*v", wire.DetailMax, err)}
	if refusal, _ := errors.AsType[execution.Refusal](err); len(refusal) <= execution.RefusalBytesMax {
		f.Refusal = refusal
	}
	return f
}

// named returns f with the name of the command that a payload calls, if there is one.
func (f *Failure) named(m execution.StateMachine, payload []byte) *Failure {
	if id, isCall := CommandOf(m, payload); isCall {
		f.text = fmt.Sprintf("command %q: %s", wire.CommandName(id), f.text)
	}
	return f
}

// Footprint is m.Footprint, but returns a panic as an error.
func Footprint(m execution.StateMachine, payload []byte) (epaxos.Footprint, error) {
	return panics.Catch(func() (epaxos.Footprint, error) { return m.Footprint(payload) })
}

// committedFootprint returns the footprint of a payload that its leader has accepted. If this program refuses it, other
// replicas may still execute it, so this one must stop.
func committedFootprint(m execution.StateMachine, payload []byte) (epaxos.Footprint, error) {
	footprint, err := Footprint(m, payload)
	if err != nil {
		return nil, fmt.Errorf("%w: the cluster has committed a request that its Footprint refuses (%w): run a version "+
			"that accepts it", ErrProgram, err)
	}
	return footprint, nil
}

// ReplicaError returns an error of the state machine if it must stop the replica, and otherwise nil.
func ReplicaError(m execution.StateMachine, err error) error {
	if err == nil {
		return nil
	}
	judge, knowsDamage := m.(interface {
		IsDamage(execution.StateMachine, error) bool
	})
	if errors.Is(err, execution.ErrReplica) || knowsDamage && judge.IsDamage(m, err) {
		return err
	}
	return nil
}

// unwind is the panic with which a view ends Apply. The reason is in the view, because Apply may recover.
type unwind struct{}

// call runs code of the state machine. Its error or panic becomes v.err, unless the view has ended the request before.
func (v *view) call(f func() error) {
	defer func() {
		if r := recover(); r != nil && v.err == nil && v.Remaining() >= 0 {
			v.err = newFailure(panics.Error(r))
		}
	}()
	switch err := f(); {
	case err == nil || v.err != nil || v.Remaining() < 0:
	case ReplicaError(v.machine, err) != nil:
		v.err = fmt.Errorf("the state machine returned an error: %w", err)
	default:
		v.err = newFailure(err)
	}
}

// leave must be deferred by each method of execution.View that uses the state. A panic that begins there, and not in
// call, is a fault of this replica, such as one of its store. After any error, leave ends Apply, which would otherwise
// continue with wrong answers.
func (v *view) leave() {
	r := recover()
	if r != nil && r != (unwind{}) {
		v.err = fmt.Errorf("access the state: %w", panics.Error(r))
	}
	if r != nil || v.applying && v.err != nil {
		panic(unwind{})
	}
}

// fail fails the request because it has misused the view.
func (v *view) fail(format string, args ...any) { v.err = newFailure(fmt.Errorf(format, args...)) }
