package consul

import (
	"context"
	"errors"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
)

// In Consul, a session without a TTL lasts as long as the agent of its node. So the agent renews the leases of such a
// session. It cannot leave this to a clients.Lease, which gives up after an outage that the session may have survived.

const (
	// nodeSessionLeaseTTL is how long a session without a TTL survives its agent.
	nodeSessionLeaseTTL = 30 * time.Second
	renewInterval       = nodeSessionLeaseTTL / 3
	retryInterval       = time.Second
	// sessionRenewalBytes is the memory for renewing a session. It includes UncountedBytes, so that the goroutines count
	// in full: the free part of a reservation is meant for connections.
	sessionRenewalBytes = memory.UncountedBytes + 2*goroutineBytes
)

// ResumeSessions takes over the sessions without a TTL that belong to the node of the handler, so that they survive a
// restart of the agent. It returns at once, and works until the users are closed. It must be called once.
func (h *Handler) ResumeSessions() {
	for _, user := range h.users.All() {
		span := clients.Prefix((&request{user: user}).sessionNodePrefix(h.options.Node))
		go retry(user.PriorityClient.Done(), func() error { return h.resumeSessions(user, &span) })
	}
}

// resumeSessions resumes the sessions in a span, and moves its beginning past them.
func (h *Handler) resumeSessions(user *agent.User, span *clients.Span) error {
	for more := true; more; {
		page, err := user.PriorityClient.Range(context.Background(), *span)
		if err != nil {
			return err
		}
		for _, pair := range page.Pairs {
			s := storedSessionOf(pair.Value, pair.Version)
			if s != nil && len(s.NodeChecks) > 0 && !h.startRenewingSession(user, parseSessionID(s.ID), s.DelayLease, 0) {
				span.From = pair.Key
				return errOutOfMemory
			}
		}
		span.From, more = page.Next, page.More()
	}
	return nil
}

// startRenewingSession begins to renew the leases of a session after a delay, until the session ends or the user is
// closed. It returns false if the user has no memory for this.
func (h *Handler) startRenewingSession(user *agent.User, id, delayLease clients.LeaseID, after time.Duration) bool {
	reserved, client := h.memoryPool.NewReservation(user.Name), user.PriorityClient
	if !reserved.TryGrow(sessionRenewalBytes) {
		return false
	}
	go func() {
		defer reserved.Set(0)
		keepRenewing(client.Done(), after, func() error { return renewLeases(context.Background(), client, id, delayLease) })
	}()
	return true
}

func keepRenewing(done <-chan struct{}, after time.Duration, renew func() error) {
	for sleep(done, after) && retry(done, renew) {
		after = renewInterval
	}
}

// retry calls f until it succeeds. It returns false if that has become impossible, or if done is closed.
func retry(done <-chan struct{}, f func() error) bool {
	for {
		switch err := f(); {
		case err == nil:
			return true
		case errors.Is(err, clients.ErrLeaseGone), errors.Is(err, clients.ErrForbidden), errors.Is(err, clients.ErrInvalid),
			!sleep(done, retryInterval):
			return false
		}
	}
}

// sleep returns false as soon as done is closed.
func sleep(done <-chan struct{}, d time.Duration) bool {
	select {
	case <-done:
		return false
	case <-time.After(d):
		return true
	}
}
