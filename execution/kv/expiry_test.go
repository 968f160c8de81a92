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
		{}, {ttlMillis: 5, deadline: 9, start: 1}, {ttlMillis: 7, deadline: 9}, {ttlMillis: 7, deadline: 9, start: 2},
		{ttlMillis: 7, deadline: 8, start: 3},
	}
	for _, before := range []expiry{{}, {stamp: 1, ttlMillis: 6, deadline: 9}} {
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
			stamp: version, ttlMillis: wire.TTLMillisMax, fromAdd: true, deadline: math.MaxInt64,
			start: uint64(time.Duration(math.MaxInt64).Milliseconds()),
		},
	}
	require.LessOrEqual(t, len(rec.encode()), execution.HeadBytes)
}
