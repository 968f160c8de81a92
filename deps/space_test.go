package deps

import (
	"runtime"
	"strings"
	"testing"
	"unsafe"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestIndexOnlyKeepsTheLatestCopyOfAKey(t *testing.T) {
	x := New(3)
	var copies []weak.Pointer[byte]
	newKey := func(letter string) string {
		key := strings.Repeat(letter, 100)
		copies = append(copies, weak.Make(unsafe.StringData(key)))
		return key
	}
	for i, column := range []int{0, 1, 1} {
		x.Insert(column, epaxos.Slot(1+i), epaxos.Footprint{
			{Key: newKey("a"), Mode: epaxos.Write}, {Key: newKey("b"), End: newKey("c"), Range: true, Mode: epaxos.Read},
		})
	}
	require.True(t, x.Truncate(epaxos.Dependencies{1, 0, 0}, 1000))
	runtime.GC()
	for i, key := range copies {
		require.Equal(t, i >= 6, key.Value() != nil, "violation of boundedness: key %d", i)
	}
	runtime.KeepAlive(x)
}

func TestTruncationFreesTheSlotsOfABurst(t *testing.T) {
	l := slotList{olderSlots: []epaxos.Slot{1, 2, 3, 4}, lastSlot: 5}
	burst := weak.Make(&l.olderSlots[0])
	require.True(t, l.truncate(epaxos.Dependencies{3}))
	runtime.GC()
	require.Nil(t, burst.Value(), "violation of boundedness")
	require.Equal(t, []epaxos.Slot{4}, l.olderSlots)
}

func TestSweepDoesNotSearchForUntruncatedRanges(t *testing.T) {
	x := New(3)
	for i := range 100 {
		key := strings.Repeat("a", 1+i)
		x.Insert(0, 1, epaxos.Footprint{{Key: key, End: key + "z", Range: true, Mode: epaxos.Read}})
	}
	require.True(t, x.Truncate(epaxos.Dependencies{0, 1, 1}, 200))
}

// The ranges of a large footprint are merged, so its inner bounds replace no earlier ones.
func TestTruncationReleasesTheBoundsOfRepeatedRanges(t *testing.T) {
	for column := range 2 {
		x := New(3)
		readOf := func(bounds ...string) (f epaxos.Footprint) {
			for _, b := range bounds {
				f = append(f, epaxos.Access{Key: strings.Repeat(b[:1], 100), End: strings.Repeat(b[1:], 100), Range: true, Mode: epaxos.Read})
			}
			return f
		}
		if column > 0 {
			x.Insert(0, 1, readOf("bc")) // so that the truncated list is not the first one
		}
		first := readOf("bc", "de", "fg", "hi")
		bound := weak.Make(unsafe.StringData(first[0].Key))
		x.Insert(column, 1, first)
		x.Insert(column, 2, readOf("az", "bc", "de", "fg", "hi"))
		floor := make(epaxos.Dependencies, 3)
		floor[column] = 1
		require.True(t, x.Truncate(floor, 1000))
		runtime.GC()
		require.True(t, bound.Value() == nil, "violation of boundedness: column %d", column)
		runtime.KeepAlive(x)
	}
}
