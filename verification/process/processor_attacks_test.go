package process

import (
	"bytes"
	"sync"

	"github.com/epaxos/epaxos/internal/wire"
)

// invalidTxns announce 4,096 operations, of which the first is invalid. 12 KiB make the decoder allocate about 1 MiB.
var invalidTxns = flood{conns: 4, depth: 32, request: always(wire.ClientRequest{
	Kind:    wire.RequestCommand,
	Payload: append([]byte{0x94, byte(wire.OpTxn), 0x90, 0xdc, 0x10, 0}, make([]byte, 3*wire.OpsMax)...),
})}

// slowToCompress has four different bytes, and thus many short matches.
var slowToCompress = sync.OnceValue(func() []byte {
	value := bytes.Clone(randomValue())
	for i := range value {
		value[i] &= 3
	}
	return value
})

// compressibleTxns make the links run zstd, which the random values of other floods avoid.
func compressibleTxns(depth, putCount, valueBytes int) flood {
	return commands(depth, func(*rawConn) wire.Op {
		return txn(putCount, func(int) wire.Op {
			return wire.Op{Kind: wire.OpPut, Key: []byte(randomKey(16)), Value: slowToCompress()[:valueBytes]}
		})
	})
}
