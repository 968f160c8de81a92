package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// An idle process collects no garbage, so its last measurement would keep a shortage alive.
func TestShortageOfMemoryIsMeasuredAgain(t *testing.T) {
	const limit, shrinksAt = 300, 20
	var m heapMonitor
	var collections []int
	for second := range 40 {
		live := int64(201)
		if second >= shrinksAt {
			live = 200
		}
		if m.update(time.Duration(second)*time.Second, live, 0, limit) {
			collections = append(collections, second)
		}
		require.Equal(t, second < shrinksAt+4, m.short, "after %d seconds", second)
	}
	require.Equal(t, []int{2, 6, 14}, collections)
}

func TestFragmentationCountsForAShortage(t *testing.T) {
	var m heapMonitor
	m.update(0, 160, 41, 300)
	require.True(t, m.short)
}
