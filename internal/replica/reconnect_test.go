package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// The votes of a restarted replica make all commands wait for its skipped slot, so its recovery must need no timeout.
func TestS9RecoveryContinuesWhenAPeerConnects(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(1, "before", "")
	c.runFor(time.Second)
	c.crash(1)
	c.exchangeHellos()
	c.drop = func(e epaxos.Envelope) bool { return e.To == 2 } // the peers still use their old connections
	c.runFor(100 * time.Millisecond)

	c.drop = nil
	c.exchangeHellos()
	put := c.put(0, "after", "")
	c.runFor(0)
	require.Contains(t, c.answers, put, "violation of progress: a write at a healthy replica waits for a timeout")
}

// Nobody else finishes the proposals of a replica that has restarted before it was suspected.
func TestS9OldProposalsAreRecoveredAtOnce(t *testing.T) {
	c := newTestCluster(t, 3)
	c.now = 0                                                  // a node starts at time 0, so all its timeouts would be due after a later restart
	c.drop = func(e epaxos.Envelope) bool { return e.To == 2 } // the votes
	c.put(1, "in flight", "")
	c.runFor(0)
	c.crash(1)
	c.drop = nil
	c.exchangeHellos()
	put := c.put(0, "in flight", "")
	c.runFor(50 * time.Millisecond)
	require.Contains(t, c.answers, put, "violation of progress: a write at a healthy replica waits for a timeout")
}
