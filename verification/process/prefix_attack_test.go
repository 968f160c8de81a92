package process

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/epaxos/epaxos/internal/wire"
)

// commonPrefix is stored once in each block of Badger, but a compaction handles it for each key.
var commonPrefix = "a/" + strings.Repeat("p", wire.KeyMax-16)

// Without padding, this attack needs about half a million keys, and thus ten minutes or more.
func init() {
	attacks = append(attacks, attack{"common-prefix", nil, []flood{commands(4, func(*rawConn) wire.Op {
		return txn(16, func(int) wire.Op { return put(fmt.Sprintf("%s%014d", commonPrefix, rand.Int64N(1e14)), 0) })
	})}})
}
