package consul

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// Without a quorum, nobody can end a session, so it may still exist after an outage of any length.
func TestRenewalsOnlyEndWithTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, renewals := time.Now(), 0
		keepRenewing(nil, 0, func() error {
			if time.Since(began) < 10*nodeSessionLeaseTTL {
				return clients.ErrIsolated
			}
			renewals++
			if renewals == 3 {
				return clients.ErrLeaseGone
			}
			return nil
		})
		require.Equal(t, 3, renewals)
	})
}
