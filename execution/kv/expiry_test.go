package kv

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule E3: replicas execute additions in different orders, and must store the same expiry.
func TestAdditionsWithATTLCommute(t *testing.T) {
	additions := []expiry{
		{}, {ttlMillis: 5, deadline: 9, startUnixMillis: 1}, {ttlMillis: 7, deadline: 9}, {ttlMillis: 7, deadline: 9, startUnixMillis: 2},
		{ttlMillis: 7, deadline: 8, startUnixMillis: 3},
	}
	for _, before := range []expiry{{}, {versionStamp: 1, ttlMillis: 6, deadline: 9}} {
		for _, a := range additions {
			for _, b := range additions {
				here, there := before, before
				here.merge(&a, 2)
				here.merge(&b, 3)
				there.merge(&b, 2)
				there.merge(&a, 3)
				require.Equal(t, here, there, "violation of order: two additions do not commute")
			}
		}
	}
}

// Leases, claims and expiries are read from the head of a value. If they did not fit, all replicas would stop.
func TestLargestHeaderFitsIntoTheHead(t *testing.T) {
	const version = claimBit - 1
	rec := keyState{
		found: true, version: version, lease: epaxos.SessionID{1}, claim: math.MaxUint64,
		expiry: expiry{
			versionStamp: version, ttlMillis: wire.TTLMillisMax, isSetByAdd: true, deadline: math.MaxInt64,
			startUnixMillis: uint64(time.Duration(math.MaxInt64).Milliseconds()),
		},
	}
	require.LessOrEqual(t, len(rec.encode()), execution.HeadBytes)
}

// A command that sets a TTL without an agreed time stores no deadline. An undo must not bring such a key back for good.
func TestEventShowsATTLWithoutADeadline(t *testing.T) {
	rec := keyState{found: true, version: 1, expiry: expiry{versionStamp: 1, ttlMillis: 60_000}}
	e, _, err := Machine{}.Event(&execution.Change{Kind: execution.ChangePut, Value: rec.encode()})
	require.NoError(t, err)
	require.EqualValues(t, 1, e.ExpiresAt, "violation of watch: the key seems to have no TTL")
}
