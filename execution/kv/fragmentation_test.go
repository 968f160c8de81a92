package kv

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// copyingView returns another copy of one value for each key, like a state without a cache.
type copyingView struct {
	execution.View // nil; only embedded to implement the interface

	value  string
	copies []weak.Pointer[byte]
}

func (v *copyingView) Head(string) (head []byte, size int, found bool) {
	saved := append(make([]byte, 0, 512), (&keyState{found: true, version: 1, value: []byte(v.value)}).encode()...)
	v.copies = append(v.copies, weak.Make(&saved[0]))
	return saved, len(saved), true
}

func (v *copyingView) Get(key string) ([]byte, bool) {
	saved, _, found := v.Head(key)
	return saved, found
}

// Rule U23.
func TestLongTransactionKeepsFewSeparateValues(t *testing.T) {
	for _, value := range []string{"", strings.Repeat("v", 300)} {
		view := &copyingView{value: value}
		e := executor{view: view, resultBytesMax: wire.ReadResultMax}
		result := e.transaction(&wire.Op{Kind: wire.OpTxn, Then: slices.Repeat([]wire.Op{get("key")}, 1000)})
		runtime.GC()
		kept := slices.DeleteFunc(view.copies, func(p weak.Pointer[byte]) bool { return p.Value() == nil })
		require.Less(t, len(kept), 20, "violation of boundedness: separate values")
		require.Equal(t, value, string(result.Results[0].Value))
		require.Equal(t, slices.Repeat(result.Results[:1], 1000), result.Results)
	}
}
