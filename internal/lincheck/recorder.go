package lincheck

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Operation is a request to the key-value store, as observed by its client.
type Operation struct {
	Client int
	Op     wire.Op
	// Outcome is Applied if there is a result, and Unknown if the operation may have taken effect or may still do so.
	// Operations that were not applied are ignored.
	Outcome wire.Outcome
	Result  wire.Result // only valid if Outcome is Applied
	// Call and Return must be measured using the same clock for all clients. An applied operation takes effect between
	// them, inclusive. If the outcome is unknown, Return is ignored.
	Call, Return time.Duration
}

// neverReturned is the return time of operations with an unknown outcome.
const neverReturned = time.Duration(math.MaxInt64)

// Recorder collects the operations of many clients. The zero value is ready to use. It is safe for concurrent use.
type Recorder struct {
	mu         sync.Mutex
	operations []Operation
}

// Add records a completed operation. Its slices must not be modified afterwards.
func (r *Recorder) Add(operation Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.operations = append(r.operations, operation)
}

// Operations returns a copy of all operations recorded so far.
func (r *Recorder) Operations() []Operation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.operations)
}
