package redis

import (
	"strconv"
	"testing"
)

func TestCacheDropsOldest(t *testing.T) {
	const fitting = 4
	var c cache[int]
	for i := range 2 * fitting {
		for range 2 { // a key only counts once
			c.add(strconv.Itoa(i), i, cacheBytesMax/fitting-cacheEntryOverheadBytes)
		}
	}
	for i := range 2 * fitting {
		if _, kept := c.get(strconv.Itoa(i)); kept != (i >= fitting) {
			t.Errorf("entry %d: kept is %t", i, kept)
		}
	}
	c.add("empty", 0, 0)
	if c.len() != fitting {
		t.Errorf("an empty entry does not count: got %d entries, want %d", c.len(), fitting)
	}
	c.add("huge", 0, cacheBytesMax)
	if c.bytes > cacheBytesMax {
		t.Errorf("the cache holds %d bytes", c.bytes)
	}
}
