package storage

import (
	"fmt"
	"testing"
)

// EntryHash must not change, because data directories contain checksums, and replicas with different programs compare
// them.
func TestEntryHashIsStable(t *testing.T) {
	if got, want := fmt.Sprintf("%016x", EntryHash([]byte("key"), []byte("value"))), "66fc10d5101bfb0e"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
