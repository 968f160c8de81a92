package recipes

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/contexts"
)

// Candidate describes a process that wants to lead.
type Candidate struct {
	Election string        // the name of the election, see NewElection
	Value    []byte        // what observers see while it leads, such as its address; may be nil
	TTL      time.Duration // how long the others wait if it crashes; 0 means TTLDefault
}

// Lead runs a function whenever this process is the leader of an election. The function's context ends with ctx, and
// with the cause ErrLost as soon as another process may be the leader. The function must then return. After a loss,
// or if it returns ErrLost, Lead campaigns again, however long the cluster is unavailable. Calls never overlap in this
// process. To exclude a suspended leader in another one, use Leadership.Token or Leadership.Held.
//
// If the function returns while it still leads, Lead resigns and returns its result. Lead also returns when ctx has
// ended, and after errors that a retry cannot fix, such as clients.ErrForbidden or clients.ErrClosed.
func Lead(
	ctx context.Context, client *clients.Client, c Candidate, run func(context.Context, *Leadership) error,
) error {
	return c.lead(ctx, clientStore{client}, run)
}

func (c Candidate) lead(ctx context.Context, s store, run func(context.Context, *Leadership) error) error {
	for {
		session, err := newSession(ctx, s, cmp.Or(c.TTL, TTLDefault))
		if err == nil {
			if lost, err := c.runTerm(ctx, session, run); !lost {
				return err
			}
		} else if !mayRetryLease(err) {
			return err
		}
		if err := sleep(ctx, backoffMax); err != nil {
			return err
		}
	}
}

// mayRetryLease reports whether it makes sense to ask for a lease again. If the outcome is unknown, a lease may exist
// that nobody uses, and that expires.
func mayRetryLease(err error) bool {
	return !errors.Is(err, clients.ErrClosed) && (clients.IsRetryable(err) || errors.Is(err, clients.ErrOutcomeUnknown))
}

// runTerm campaigns, runs the function and closes the session. It reports whether the term was lost before that.
func (c Candidate) runTerm(
	ctx context.Context, session *Session, run func(context.Context, *Leadership) error,
) (lost bool, err error) {
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), contexts.CleanUpTimeout)
		defer cancel()
		_ = session.Close(ctx) // this ends the term; if it fails, the lease expires
	}()
	term, err := NewElection(session, c.Election).Campaign(ctx, c.Value)
	if err != nil {
		return errors.Is(err, ErrLost), err
	}
	leading, release := mergeContexts(ctx, term.lock.loss)
	defer release()
	err = run(leading, term)
	return term.Err() != nil || errors.Is(err, ErrLost), err
}
