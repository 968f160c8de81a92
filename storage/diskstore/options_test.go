package diskstore

import (
	"fmt"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/stretchr/testify/require"
)

// Badger builds a table in memory. With blocks of 4 KiB, its index would repeat each of these keys.
func TestLongKeysDoNotInflateTables(t *testing.T) {
	const entries, keyBytes, valueBytes = 100, 4096, 1900
	builder := table.NewTableBuilder(table.Options{BlockSize: badgerOptions(Options{}, nil).BlockSize})
	defer builder.Close()
	for i := range entries {
		key := fmt.Appendf(nil, "%03d%*s", i, keyBytes-3, "")
		builder.Add(y.KeyWithTs(key, 1), y.ValueStruct{Value: make([]byte, valueBytes)}, 0)
	}
	require.Less(t, len(builder.Finish()), entries*(keyBytes+valueBytes)*6/5)
}
