package state

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/panics"
	"github.com/epaxos/epaxos/internal/wire"
)

// Tells two kinds of errors apart. If the state machine returns an error or panics, the same happens at all replicas,
// so we only fail that request. Otherwise, one bad request would stop the whole cluster. If the store fails, only this
// replica is affected, and it must stop, because its state would differ (rule X5 of docs/internals/protocol).

// Failure is the error of a request that the state machine has refused, or that has run into one of its bugs. The
// request has no effect on any replica. It matches Failed.
type Failure struct {
	Refusal execution.Refusal // the same on all replicas; empty if the error has none
	text    string            // may differ between replicas, so it must not get into the state
}

func (f *Failure) Error() string { return f.text }

// Is implements errors.Is.
func (f *Failure) Is(target error) bool { return f.Refusal != "" && target == f.Refusal }

// Unwrap returns Failed.
func (f *Failure) Unwrap() error { return Failed }

// newFailure returns the failure for an error of the state machine. It keeps nothing of err, whose methods belong to
// the application.
func newFailure(err error) *Failure {
	f := &Failure{text: fmt.Sprintf("%.*v", wire.DetailBytesMax, err)}
	if refusal, _ := errors.AsType[execution.Refusal](err); len(refusal) <= execution.RefusalBytesMax {
		f.Refusal = refusal
	}
	return f
}

// withCommandName returns f with the name of the command that a payload calls, if there is one.
func (f *Failure) withCommandName(m *Machine, payload []byte) *Failure {
	if id, isCall := m.CommandOf(payload); isCall {
		f.text = fmt.Sprintf("command %q: %s", wire.CommandName(id), f.text)
	}
	return f
}

// CallFailure returns the *Failure of a call whose function has not returned.
func CallFailure(id, text string) error {
	return &Failure{text: fmt.Sprintf("command %q: %s", wire.CommandName(id), text)}
}

// abortApplyPanic is the panic with which a view ends Apply. The reason is in the view, because Apply may recover.
type abortApplyPanic struct{}

// callMachine runs code of the state machine. Its error or panic becomes v.err, unless the view has ended the request
// before.
func (v *view) callMachine(f func() error) {
	defer func() {
		if r := recover(); r != nil && v.err == nil && v.Remaining() >= 0 {
			v.err = newFailure(panics.ErrorFromRecovered(r))
		}
	}()
	switch err := f(); {
	case err == nil || v.err != nil || v.Remaining() < 0:
	case v.machine.replicaError(err) != nil:
		v.err = fmt.Errorf("the state machine returned an error: %w", err)
	default:
		v.err = newFailure(err)
	}
}

// abortApplyOnError must be deferred by each method of execution.View that uses the state. A panic that begins there,
// and not in callMachine, is a fault of this replica, such as one of its store. After any error, it ends Apply, which
// would otherwise continue with wrong answers.
func (v *view) abortApplyOnError() {
	r := recover()
	if r != nil && r != (abortApplyPanic{}) {
		v.err = fmt.Errorf("access the state: %w", panics.ErrorFromRecovered(r))
	}
	if r != nil || v.applying && v.err != nil {
		panic(abortApplyPanic{})
	}
}

// fail fails the request because it has misused the view.
func (v *view) fail(format string, args ...any) { v.err = newFailure(fmt.Errorf(format, args...)) }
