package timeslice

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEachUsedSliceCostsAYield(t *testing.T) {
	yields := 0
	slice := New(func() { yields++ })
	last, _ := slice.Spend(200 * Length)
	slice.Await(nil, last)
	require.Equal(t, 200, yields, "violation of boundedness: work is forgiven")
}

func TestLongWaitCostsOneYield(t *testing.T) {
	yields := 0
	New(func() { yields++ }).Use(time.Minute)
	require.Equal(t, 1, yields)
}
