package process

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

func init() { attacks = append(attacks, attack{"stale-buffers", saveInSteps, nil}) }

// saveInSteps causes saves with ever fewer writes and ever more bytes. Each makes the store replace its buffer, and has
// some entries that the later ones do not overwrite.
func saveInSteps(c *rawConn) {
	const steps, keyBytes = 600, 8
	for n := range steps {
		count := 3000 - 4*n
		valueBytes := 640_000 + 1000*n - count*(storage.WriteBytesOverhead+1+keyBytes)
		orExit(0, c.do(command(txn(count, func(i int) wire.Op {
			return put(fmt.Sprintf("a/%06d", i), (valueBytes+i)/count)
		}))))
		orExit(0, c.do(snapshotRequest(time.Millisecond))) // it causes a save
	}
}
