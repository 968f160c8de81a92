package execution

import "github.com/epaxos/epaxos/internal/wire"

// The limits of a request (rules X11 and X12 of docs/internals/protocol). All replicas must count alike, so a change
// of any number in this file requires a new format level.

const (
	// RequestBytesMax limits the sum of the keys and values that one request reads and writes, and of its result.
	RequestBytesMax = wire.BudgetBytesMax
	// KeyBytesMax limits a key that a request writes.
	KeyBytesMax = 16 << 10
	// ValueBytesMax limits a value that a request writes, and its result.
	ValueBytesMax = 2<<20 - 1<<10
	// RefusalBytesMax limits a Refusal. A longer one counts as any other error.
	RefusalBytesMax = 256
	// HeadBytes is the length of the beginning of a value that View.Head returns.
	HeadBytes = 64
)
