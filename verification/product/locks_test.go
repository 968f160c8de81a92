package product

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/verification/poll"
)

// locks holds a mutex, a leadership, and a key with a lease. A holder must be told if it has lost one, and only then.
type locks struct {
	*featureBase
	session *recipes.Session
	lease   *clients.Lease
	holds   map[string]hold
	tokens  map[string]uint64 // the last fencing token of each
}

const (
	mutexName    = leased + "mutex"
	electionName = leased + "election"
	presenceName = leased + "presence"
	leaseTTL     = time.Hour
)

// hold is a lock or a leadership.
type hold interface {
	Held() clients.Compare
	Token() uint64
	Err() error
}

func newLocks(b *featureBase) feature {
	f := &locks{featureBase: b, holds: map[string]hold{}, tokens: map[string]uint64{}}
	f.openSession()
	return f
}

func (f *locks) openSession() {
	f.session = must(recipes.NewSession(f.ctx, f.client, leaseTTL))(f)
	f.lease = must(f.client.GrantLease(f.ctx, leaseTTL))(f)
}

func (f *locks) step() {
	name := []string{mutexName, electionName, presenceName}[f.rand.IntN(3)]
	switch held := f.holds[name]; {
	case name == presenceName:
		value := f.newValue()
		_, err := f.client.Put(f.ctx, f.key(name), []byte(value), clients.WithLease(f.lease.ID()))
		f.settle(request{writes: state{name: value}, addsData: true, isFinal: true}, err)
	case held == nil:
		f.acquire(name)
	case f.rand.IntN(2) == 0:
		f.release(name, held)
	default:
		isHeld, err := f.isHeld(held)
		if f.settle(request{}, err) && f.obstacle.Load() != missingRight {
			require.True(f, isHeld, "violation of exclusion: %s is lost", name)
		}
	}
}

func (f *locks) acquire(name string) {
	ctx, cancel := context.WithTimeout(f.ctx, patience)
	defer cancel()
	var held hold
	var err error
	if name == mutexName {
		held, err = recipes.NewMutex(f.session, f.key(name)).TryLock(ctx)
	} else {
		held, err = recipes.NewElection(f.session, f.key(name)).Campaign(ctx, []byte("leader"))
	}
	if f.settle(request{writes: state{name: "held"}, addsData: true, isFinal: true}, err) {
		require.Greater(f, held.Token(), f.tokens[name], "violation of fencing: the fencing token of %s goes back", name)
		f.holds[name] = held
		f.tokens[name] = held.Token()
	}
}

func (f *locks) release(name string, held hold) {
	var err error
	if lock, ok := held.(*recipes.Lock); ok {
		err = lock.Unlock(f.ctx)
	} else {
		err = held.(*recipes.Leadership).Resign(f.ctx)
	}
	delete(f.holds, name)
	if !f.settle(request{writes: state{name: absent}, isFinal: true}, err) {
		f.applyPerhaps(request{writes: state{name: absent}}) // the client keeps trying
	}
}

func (f *locks) isHeld(held hold) (bool, error) {
	result, err := f.client.Txn(f.ctx).If(held.Held()).Commit()
	return result.Succeeded, err
}

func (f *locks) observe() state {
	found := f.scan(presenceName)
	for _, name := range []string{mutexName, electionName} {
		if must(f.client.Get(f.ctx, f.key(name+"/holder")))(f).Found {
			found[name] = "held"
		}
	}
	return found
}

func (f *locks) review() {
	for name, held := range f.holds {
		stillHolds := f.current()[name] != absent
		require.Equal(f, stillHolds, must(f.isHeld(held))(f), "violation of exclusion: the condition of %s is wrong", name)
		if stillHolds {
			require.NoError(f, held.Err(), "violation of exclusion: the holder of %s is told that it has lost it", name)
			continue
		}
		poll.Until(f, fmt.Sprint("the holder of ", name, " to be told"), func() (error, bool) {
			return held.Err(), errors.Is(held.Err(), recipes.ErrLost)
		})
		delete(f.holds, name)
	}
	if f.round.leasesEnded {
		poll.Until(f, "the lease to end", func() (error, bool) {
			_, err := f.client.KeepAliveOnce(f.ctx, f.lease.ID())
			return err, errors.Is(err, clients.ErrLeaseGone) || errors.Is(err, clients.ErrLineage)
		})
		f.openSession()
	}
}
