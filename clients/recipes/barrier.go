package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/epaxos/epaxos/clients"
)

// Barrier blocks all goroutines and processes that call Wait until its holder opens it. It can then be held again, but
// those that were waiting before still continue. It is safe for concurrent use.
//
//	NAME/holder  the ID of the holder; leased
//	NAME/opened  the version of the holder that has opened it last; never deleted
type Barrier struct {
	session *Session
	name    string
}

// NewBarrier returns the barrier with the given name. It uses all keys that begin with the name and a slash.
func NewBarrier(s *Session, name string) *Barrier { return &Barrier{session: s, name: name} }

func (b *Barrier) openedKey() string { return b.name + "/opened" }

// Hold closes the barrier. If it is already held, ErrHeld is returned. If the session ends before Open is called,
// Wait returns ErrAbandoned.
func (b *Barrier) Hold(ctx context.Context) (*Hold, error) {
	l, err := NewMutex(b.session, b.name).newAcquisition().lock(ctx, "hold barrier", false)
	if err != nil {
		return nil, err
	}
	if err := b.checkOpenedKey(ctx, l.token); err != nil {
		return nil, errors.Join(fmt.Errorf("hold barrier %q: %w", b.name, err), l.Unlock(ctx))
	}
	return &Hold{lock: l, openedKey: b.openedKey()}, nil
}

// checkOpenedKey returns an error unless NAME/opened is missing or has the token of an earlier holder (rule F11).
func (b *Barrier) checkOpenedKey(ctx context.Context, token uint64) error {
	ctx, release := b.session.contextWithinSession(ctx)
	defer release()
	r, err := commit(ctx, b.session.store, txn{then: []clients.Op{clients.OpGet(b.openedKey())}})
	if err != nil {
		return err
	}
	if opened, err := parseOpenedVersion(r.Results[0]); err != nil || opened >= token {
		return foreignKeyError(b.openedKey())
	}
	return nil
}

// Hold is a closed barrier.
type Hold struct {
	lock      *Lock
	openedKey string
}

// Open opens the barrier. If the lease has already been lost, the error matches ErrLost. If the outcome is unknown,
// call Open again.
func (h *Hold) Open(ctx context.Context) error {
	if err := h.open(ctx); err != nil {
		return fmt.Errorf("open barrier %q: %w", h.lock.acquisition.name, err)
	}
	return nil
}

func (h *Hold) open(ctx context.Context) error {
	h.lock.stopWatching()
	a := h.lock.acquisition
	ctx, release := a.session.contextWithinSession(ctx)
	defer release()
	opened := strconv.FormatUint(h.lock.token, 10)
	r, err := commit(ctx, a.session.store, txn{
		conditions: []clients.Compare{clients.CompareVersion(a.holderKey, clients.Equal, h.lock.token)},
		then:       []clients.Op{clients.OpDelete(a.holderKey), clients.OpPut(h.openedKey, []byte(opened))},
	})
	switch {
	case err != nil:
		return err
	case !r.Succeeded && r.earlierCopyErr == nil:
		return ErrLost
	}
	return nil
}

// Lost returns a channel that is closed when the barrier may no longer be held, see Lock.Lost.
func (h *Hold) Lost() <-chan struct{} { return h.lock.Lost() }

// Wait waits until the barrier is open. It returns immediately if the barrier is not held. If the holder lost its lease
// without opening the barrier, the error matches ErrAbandoned.
func (b *Barrier) Wait(ctx context.Context) error {
	if err := b.wait(ctx); err != nil {
		return fmt.Errorf("wait at barrier %q: %w", b.name, err)
	}
	return nil
}

func (b *Barrier) wait(ctx context.Context) error {
	ctx, release := b.session.contextWithinSession(ctx)
	defer release()
	readOps := txn{then: []clients.Op{clients.OpGet(b.name + "/holder"), clients.OpGet(b.openedKey())}}
	r, err := commit(ctx, b.session.store, readOps)
	if err != nil {
		return err
	}
	held := r.Results[0].Version
	for r.Results[0].Found && r.Results[0].Version == held {
		if err := awaitChange(ctx, b.session.store, keyVersion{b.name + "/holder", held}); err != nil {
			return err
		}
		if r, err = commit(ctx, b.session.store, readOps); err != nil {
			return err
		}
	}
	if held == 0 {
		return nil
	}
	opened, err := parseOpenedVersion(r.Results[1])
	if err == nil && opened < held {
		err = ErrAbandoned
	}
	return err
}

func parseOpenedVersion(r clients.Result) (uint64, error) {
	if !r.Found {
		return 0, nil
	}
	opened, err := strconv.ParseUint(string(r.Value), 10, 64)
	if err != nil {
		return 0, errors.New("its key does not contain a number: another program has changed it")
	}
	return opened, nil
}
