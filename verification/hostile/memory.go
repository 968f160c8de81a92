// Package hostile tests invalid input. It limits the memory that an input can use, and generates messages, records and
// other inputs that violate the protocol. Only tests may import it.
package hostile

import (
	"math"
	"runtime"
	"testing"
)

// To decode n bytes, it is allowed to allocate up to AllocFactor*n + AllocSlack bytes, including memory that is freed
// again. AllocSlack is needed for errors and new decoders.
const (
	AllocFactor = 64
	AllocSlack  = 64 << 10
)

// AllocatedBytes returns the number of bytes that are allocated during a call, including those of other goroutines. It
// is slow, because it stops all goroutines twice to read the statistics.
func AllocatedBytes(call func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	call()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// CheckAllocations calls a function that decodes size bytes, and fails the test if it allocates more than factor bytes
// for each of them, plus AllocSlack. Before it fails, the call is repeated, because other goroutines may have allocated
// the memory.
func CheckAllocations(t testing.TB, factor, size int, call func()) {
	t.Helper()
	limit, least := factor*size+AllocSlack, math.MaxInt
	for range 3 {
		least = min(least, AllocatedBytes(call))
		if least <= limit {
			return
		}
	}
	t.Fatalf("violation of boundedness: %d bytes of input caused allocations of %d bytes, want at most %d",
		size, least, limit)
}

// LiveHeapBytes returns the number of bytes of the heap that are in use. To measure the memory that an operation keeps,
// call it before and after.
func LiveHeapBytes() int {
	var s runtime.MemStats
	runtime.GC()
	runtime.GC() // pools keep their content for one more collection
	runtime.ReadMemStats(&s)
	return int(s.HeapAlloc)
}
