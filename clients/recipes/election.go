package recipes

import (
	"context"
	"fmt"
	"iter"

	"github.com/epaxos/epaxos/clients"
)

// Election elects one of its candidates as leader until it resigns, or loses its lease or its key. The other candidates
// wait in order. An Election is a Mutex whose holder publishes a value. It is safe for concurrent use.
//
//	NAME/holder              the ID of the leader; its version is the token of the term
//	NAME/value               the value of the leader; exists as long as NAME/holder does
//	NAME/waiters/TICKET-ID   one for each other candidate
type Election struct{ mutex Mutex }

// NewElection returns the election with the given name. It uses all keys that begin with the name and a slash.
func NewElection(s *Session, name string) *Election { return &Election{*NewMutex(s, name)} }

// Campaign waits until the caller is the leader. Observers can read the value, which may be an address for example. The
// errors are the same as for Mutex.Lock. If NAME/value exists without a lease, it belongs to the application, and the
// error matches ErrName.
func (e *Election) Campaign(ctx context.Context, value []byte) (*Leadership, error) {
	l, err := e.newAcquisition(value).lock(ctx, "campaign for", true)
	if err != nil {
		return nil, err
	}
	return &Leadership{lock: l}, nil
}

func (e *Election) newAcquisition(value []byte) *acquisition {
	a := e.mutex.newAcquisition()
	a.leader = &leaderValue{key: a.name.valueKey(), value: value}
	return a
}

// Leadership is the term of a leader.
type Leadership struct{ lock *Lock }

// Token returns the fencing token of the term, which is greater than those of all earlier terms. See Lock.Token.
func (l *Leadership) Token() uint64 { return l.lock.Token() }

// Lost returns a channel that is closed when another candidate may be the leader, see Lock.Lost.
func (l *Leadership) Lost() <-chan struct{} { return l.lock.Lost() }

// Err returns nil until Lost is closed, and then the reason, see Lock.Err.
func (l *Leadership) Err() error { return l.lock.Err() }

// Held returns a condition that is true during this term, see Lock.Held.
func (l *Leadership) Held() clients.Compare { return l.lock.Held() }

// Proclaim changes the value. If the term is over, the error matches ErrLost and the value is not changed.
func (l *Leadership) Proclaim(ctx context.Context, value []byte) error {
	if err := l.proclaim(ctx, value); err != nil {
		return fmt.Errorf("proclaim in %q: %w", l.lock.acquisition.name, err)
	}
	return nil
}

func (l *Leadership) proclaim(ctx context.Context, value []byte) error {
	a := l.lock.acquisition
	bound, release := a.session.contextWithinSession(ctx)
	defer release()
	r, err := commit(bound, a.session.store, txn{
		conditions: []clients.Compare{clients.CompareVersion(a.holderKey, clients.Equal, l.lock.token)},
		then:       []clients.Op{a.session.leasedPut(a.name.valueKey(), value)},
	})
	switch {
	case err != nil:
		return err // if its outcome is unknown, the value may still change during this term
	case !r.Succeeded:
		return ErrLost
	}
	return nil
}

// Resign ends the term. The errors are the same as for Lock.Unlock.
func (l *Leadership) Resign(ctx context.Context) error { return l.lock.release(ctx, "resign from") }

// Leader is the leader at one moment.
type Leader struct {
	Token uint64 // fencing token of the term; 0 if there is no leader
	Value []byte
}

// Leader returns the current leader. It may have changed by the time the result is received.
func (e *Election) Leader(ctx context.Context) (Leader, error) {
	o := electionObserver{store: e.mutex.session.store, name: e.mutex.name}
	leader, _, err := o.readLeader(ctx)
	return leader, err
}

// Observe yields the current leader and then every change until ctx ends. The error is yielded last. Short terms and
// values may be skipped, but tokens never decrease. If there is no leader, the token is 0. Observe does not depend on
// the session. It ends with clients.ErrIsolated if the client is cut off from a quorum, where the leader may change.
func (e *Election) Observe(ctx context.Context) iter.Seq2[Leader, error] {
	return electionObserver{store: e.mutex.session.store, name: e.mutex.name}.leaders(ctx)
}

// electionObserver follows an election.
type electionObserver struct {
	store store
	name  lockName
}

// readLeader returns the leader and the version of its value.
func (o electionObserver) readLeader(ctx context.Context) (Leader, keyVersion, error) {
	r, err := commit(ctx, o.store, txn{endsIfIsolated: true, then: []clients.Op{
		clients.OpGet(o.name.holderKey()), clients.OpGet(o.name.valueKey()),
	}})
	if err != nil {
		return Leader{}, keyVersion{}, fmt.Errorf("read the leader of %q: %w", o.name, err)
	}
	holder, value := r.Results[0], r.Results[1]
	seen := keyVersion{o.name.valueKey(), value.Version}
	// Somebody may have deleted the key of the leader, whose value is still there. And a Mutex has that key, too.
	if !holder.Found || !value.Found || value.Lease != holder.Lease {
		return Leader{}, seen, nil
	}
	return Leader{Token: holder.Version, Value: value.Value}, seen, nil
}

func (o electionObserver) leaders(ctx context.Context) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		for first, before := true, (keyVersion{}); ; {
			leader, seen, err := o.readLeader(ctx)
			isNews := first || seen != before
			if err == nil && isNews && !yield(leader, nil) {
				return
			}
			if err == nil {
				first, before = false, seen
				err = awaitChange(ctx, o.store, seen)
			}
			if err != nil {
				yield(Leader{}, err)
				return
			}
		}
	}
}
