package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// store is the part of a cluster that recipes require. clientStore implements it, using a client. Most tests use a
// single replica in virtual time instead.
type store interface {
	// commit executes a transaction. It may return an *clients.Error with any outcome.
	commit(ctx context.Context, t txn) (clients.TxnResult, error)
	// resolveOutcome determines the outcome of a write. If there is no error, no copy of the write can take effect any
	// more. This is true even if the outcome is Unknown because the cluster has forgotten it.
	resolveOutcome(ctx context.Context, id clients.RequestID) (clients.Outcome, error)
	// readLocally executes reads at the nearest replica, whose state may be stale.
	readLocally(ctx context.Context, reads ...clients.Op) ([]clients.Result, error)
	// awaitState passes the current state of a key and then later states to ends, and returns the first state for which
	// ends returns true. The zero Pair stands for a missing key. It may also return the zero Pair early.
	awaitState(ctx context.Context, key string, ends func(clients.Pair) bool) (clients.Pair, error)
	// user returns the name in the certificate of the client.
	user() string
	// grantLease creates a lease that is kept alive.
	grantLease(ctx context.Context, ttl time.Duration) (lease, error)
}

// lease is implemented by *clients.Lease.
type lease interface {
	ID() clients.LeaseID
	// Done is closed when the lease has ended or may have ended. Err returns the reason.
	Done() <-chan struct{}
	Err() error
	// Revoke ends the lease and atomically deletes its keys. If there is an error, the lease expires by itself.
	Revoke(ctx context.Context) error
}

// txn is a transaction. It executes the branch "then" if all conditions are true, and "otherwise" if not.
type txn struct {
	conditions []clients.Compare
	then       []clients.Op
	otherwise  []clients.Op
	// endsIfIsolated makes commit fail with clients.ErrIsolated if the client is cut off from a quorum. Callers without a
	// lease set it. For callers with a lease, commit waits for the quorum until the lease ends.
	endsIfIsolated bool
	// isOptional makes commit return the first refusal instead of trying again, because the caller has another way.
	isOptional bool
}

// These are the pauses between two attempts while the cluster is unavailable.
const (
	backoffMin = 20 * time.Millisecond
	backoffMax = time.Second
)

// commitResult is the result of a transaction with a known outcome.
type commitResult struct {
	clients.TxnResult
	// earlierCopyErr is set if an earlier copy may have taken effect before this one.
	earlierCopyErr *unknownOutcomeError
}

// commit executes a transaction that can take effect twice in a row without doing any harm. When it returns a result,
// no copy is in flight any more (rule F4). It retries until the context ends. The error is *unknownOutcomeError if a
// copy may have taken effect or may still do so. After any other error, no copy has taken effect, and none will.
func commit(ctx context.Context, s store, t txn) (commitResult, error) {
	var open *unknownOutcomeError
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		result, err := s.commit(ctx, t)
		if err == nil {
			return commitResult{result, open}, nil
		}
		if errors.Is(err, clients.ErrLeaseGone) {
			return commitResult{}, open.withReason(ErrLost)
		}
		switch clients.OutcomeOf(err) {
		case clients.Unknown:
			outcome, reason := resolveOutcome(ctx, s, err)
			if reason != nil {
				return commitResult{}, &unknownOutcomeError{writeErr: err, unresolvedReason: reason}
			}
			if outcome != clients.NotApplied {
				open = &unknownOutcomeError{writeErr: err}
			}
		case clients.NotApplied:
			if t.isOptional || !clients.IsRetryable(err) || t.endsIfIsolated && errors.Is(err, clients.ErrIsolated) {
				return commitResult{}, open.withReason(err)
			}
		default: // applied, but the result is malformed; a retry would get a malformed result, too
			return commitResult{}, &unknownOutcomeError{writeErr: err, unresolvedReason: err}
		}
		if err := sleep(ctx, backoff); err != nil {
			return commitResult{}, open.withReason(err)
		}
	}
}

// errNoRequestID means that the outcome of a write cannot be determined, because it had no request ID.
var errNoRequestID = errors.New("the outcome cannot be found, because the client has no session")

// resolveOutcome prevents a write with an unknown outcome from taking effect later, and returns its outcome if
// possible.
func resolveOutcome(ctx context.Context, s store, cause error) (clients.Outcome, error) {
	e, ok := errors.AsType[*clients.Error](cause)
	if !ok || e.Request.IsZero() {
		return clients.Unknown, errNoRequestID
	}
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		outcome, err := s.resolveOutcome(ctx, e.Request)
		if err == nil || errors.Is(err, clients.ErrClosed) {
			return outcome, err
		}
		if err := sleep(ctx, backoff); err != nil {
			return clients.Unknown, err
		}
	}
}

// unknownOutcomeError is the error of a write that may have taken effect or may still do so.
type unknownOutcomeError struct {
	writeErr         error // the error of the write, which contains its request ID
	unresolvedReason error // why the outcome was not found
}

func (u *unknownOutcomeError) Error() string {
	return fmt.Sprintf("%v; %v", u.unresolvedReason, u.writeErr)
}

func (u *unknownOutcomeError) Unwrap() []error { return []error{u.unresolvedReason, u.writeErr} }

// withReason returns a copy of u with another reason. If u is nil, no write has an unknown outcome, and it returns
// reason itself.
func (u *unknownOutcomeError) withReason(reason error) error {
	if u == nil {
		return reason
	}
	return &unknownOutcomeError{writeErr: u.writeErr, unresolvedReason: reason}
}

// awaitChange waits until a key no longer has the version that was seen, and retries with backoff. The caller must read
// the key again afterwards, since the wake-up may be spurious or late.
func awaitChange(ctx context.Context, s store, seen keyVersion) error {
	for backoff := backoffMin; ; backoff = min(2*backoff, backoffMax) {
		_, err := s.awaitState(ctx, seen.key, func(p clients.Pair) bool { return p.Version != seen.version })
		if err == nil {
			return nil
		}
		if errors.Is(err, clients.ErrIsolated) { // the caller's next read decides whether to wait for the quorum
			return pauseAfterFailedWatch(ctx, err, backoffMax)
		}
		if err := pauseAfterFailedWatch(ctx, err, backoff); err != nil {
			return err
		}
	}
}

// pauseAfterFailedWatch returns nil after a pause if the caller should try again, and otherwise the reason not to.
func pauseAfterFailedWatch(ctx context.Context, err error, pause time.Duration) error {
	if ctx.Err() == nil && !clients.IsRetryable(err) {
		return err
	}
	return sleep(ctx, pause)
}

// keyVersion is a key with the version that was last seen.
type keyVersion struct {
	key     string
	version uint64
}

// sleep waits for d. If the context ends first, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
