package redis

import "sync"

const (
	cacheEntryOverheadBytes = 128 // bytes that we count for each entry
)

// cache is a map that evicts its oldest entries. The zero value is empty, and safe for concurrent use.
type cache[V any] struct {
	mu             sync.Mutex
	values         map[string]V
	insertionOrder []cacheEntry
	bytes          int
}

type cacheEntry struct {
	key   string
	bytes int
}

func (c *cache[V]) get(key string) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	value, ok := c.values[key]
	return value, ok
}

// add inserts an entry and evicts the oldest ones. It has no effect if the key exists.
func (c *cache[V]) add(key string, value V, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.values[key]; ok {
		return
	}
	if c.values == nil {
		c.values = map[string]V{}
	}
	c.values[key] = value
	c.insertionOrder = append(c.insertionOrder, cacheEntry{key, bytes + cacheEntryOverheadBytes})
	for c.bytes += bytes + cacheEntryOverheadBytes; c.bytes > cacheBytesMax; c.insertionOrder = c.insertionOrder[1:] {
		delete(c.values, c.insertionOrder[0].key)
		c.bytes -= c.insertionOrder[0].bytes
	}
}

func (c *cache[V]) len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.values)
}

func (c *cache[V]) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.values = nil
	c.insertionOrder = nil
	c.bytes = 0
}
