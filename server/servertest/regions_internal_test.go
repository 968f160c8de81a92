package servertest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRoundTripsAreInTheOrderOfThePairs(t *testing.T) {
	const ms = time.Millisecond
	require.Equal(t, [][]float64{{0, 10, 30}, {10, 0, 50}, {30, 50, 0}},
		NewRegions(t, 3, 10*ms, 30*ms, 50*ms).network.Profile.RTT)
	require.Equal(t, [][]float64{{0, 70, 70}, {70, 0, 70}, {70, 70, 0}}, NewRegions(t, 3, 70*ms).network.Profile.RTT)
}
