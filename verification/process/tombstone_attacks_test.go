package process

import (
	"fmt"
	"sync/atomic"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks put and delete ascending keys, which leaves as many tombstones as possible for the collection.

func init() {
	attacks = append(attacks,
		attack{"short-queue-churn", nil, []flood{queueChurn(256, 0)}},
		attack{"long-queue-churn", nil, []flood{queueChurn(12, 4000)}},
	)
}

func queueChurn(keysPerTxn, paddingBytes int) flood {
	var next atomic.Int64
	return commands(8, func(*rawConn) wire.Op {
		first := next.Add(int64(keysPerTxn))
		return txn(2*keysPerTxn, func(i int) wire.Op {
			key := fmt.Sprintf("a/%010d%0*d", first+int64(i/2), paddingBytes, 0)
			if i%2 == 0 {
				return put(key, 0)
			}
			return deleteOf(key)
		})
	})
}
