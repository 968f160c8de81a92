package process

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks compete with a long list of the victim, with reads that take much time for few keys.

func init() {
	compares := txn(1, func(int) wire.Op { return wire.Op{Kind: wire.OpRange, Key: []byte("a/x"), End: []byte("a/y")} })
	compares.Compares = slices.Repeat([]wire.Compare{{Target: wire.CompareValue, Relation: wire.NotEqual, Key: []byte("a/large")}}, 7)
	folders := wire.Op{
		Kind: wire.OpRange, Key: []byte("a/f/"), End: []byte("a/f0"), Options: wire.RangeKeys,
		Folders: wire.Folders{Separator: strings.Repeat("a", 2047) + "b"},
	}
	keys := txn(120, func(i int) wire.Op { return put(fmt.Sprintf("a/f/%03d%s", i, strings.Repeat("a", 4088)), 0) })
	readsOf := func(op wire.Op) []flood { return []flood{{conns: 1, depth: 16, request: always(read(wire.Stale, op))}} }
	attacks = append(attacks,
		attack{"unyielding-reads", putLargeValue, readsOf(compares)},
		attack{"slow-folders", func(c *rawConn) { mustDo(c, command(keys)) }, readsOf(folders)},
	)
}

// prepareLongList writes keys of the victim, and returns a probe that lists them.
func prepareLongList(t *testing.T, c *rawConn, thousands int) func(*rawConn) error {
	prefix := "v-list/" + c.addr
	for n := range thousands {
		require.NoError(t, c.do(command(txn(1000, func(i int) wire.Op { return put(fmt.Sprint(prefix, "/", n*1000+i), 8) }))))
	}
	list := read(wire.Linearizable, wire.Op{Kind: wire.OpRange, Key: []byte(prefix + "/"), End: []byte(prefix + "0")})
	return func(c *rawConn) error { return c.do(list) }
}
