package recipes

import (
	"fmt"
	"sync"
)

// Fence protects a resource from previous lock holders by rejecting old tokens. It must be stored together with the
// data of the resource and checked atomically with each access. The zero Fence accepts any token. It is safe for
// concurrent use.
type Fence struct {
	mu                sync.Mutex
	highestWriteToken uint64 // largest token of a write
	highestToken      uint64 // largest token of any access
}

// CheckWrite checks the token before a write. The token must come from a Mutex, an Election or RWMutex.Lock. If a
// greater token has been used before, the error matches ErrStale.
func (f *Fence) CheckWrite(token uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if token < f.highestToken {
		return fmt.Errorf("write under token %d: %w: %d", token, ErrStale, f.highestToken)
	}
	f.highestToken, f.highestWriteToken = token, token
	return nil
}

// CheckRead checks the token of RWMutex.RLock before a read. Readers can arrive in any order. If a write with a greater
// token has been performed, the error matches ErrStale.
func (f *Fence) CheckRead(token uint64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if token < f.highestWriteToken {
		return fmt.Errorf("read under token %d: %w: %d", token, ErrStale, f.highestWriteToken)
	}
	f.highestToken = max(f.highestToken, token)
	return nil
}
