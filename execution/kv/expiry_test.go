package kv

import (
	"testing"

	"github.com/stretchr/testify/require"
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
