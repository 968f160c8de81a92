package servertest_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestInVirtualTime(t *testing.T) {
	const roundTrip = 70 * time.Millisecond
	servertest.InVirtualTime(t, 3, []time.Duration{roundTrip}, func(t *testing.T, cluster *servertest.Cluster) {
		ctx := t.Context()
		cluster.StartAll()
		regions := cluster.DialRegions(ctx)
		_, err := regions[0].Put(ctx, "session", nil, clients.WithTTL(time.Minute))
		require.NoError(t, err)
		began := time.Now()
		_, err = regions[0].Put(ctx, "colour", []byte("blue"))
		require.NoError(t, err)
		require.InDelta(t, roundTrip, time.Since(began), float64(2*time.Millisecond), "a write takes one round trip")

		cluster.Crash(0)
		time.Sleep(2 * time.Minute)
		cluster.Start(0)
		cluster.CutOff(1)
		got, err := cluster.Dial(ctx).Get(ctx, "colour")
		require.NoError(t, err)
		require.Equal(t, "blue", string(got.Value))
		got, err = regions[2].Get(ctx, "session")
		require.NoError(t, err)
		require.False(t, got.Found)
	})
}
