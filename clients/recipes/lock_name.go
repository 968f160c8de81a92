package recipes

import (
	"fmt"
	"regexp"

	"github.com/epaxos/epaxos/clients"
)

// lockName is the name of a lock. One name is one lock (rule F1): a Mutex, an RWMutex, an Election and a Barrier with
// the same name use the same keys, wait for each other, and get their tokens from the version of NAME/holder.
type lockName string

func (n lockName) holderKey() string { return string(n) + "/holder" }
func (n lockName) writerKey() string { return string(n) + "/writer" }
func (n lockName) valueKey() string  { return string(n) + "/value" }
func (n lockName) ticketKey() string { return n.exclusiveQueue() + "ticket" }

// These are prefixes.
func (n lockName) readers() string        { return string(n) + "/readers/" }
func (n lockName) exclusiveQueue() string { return string(n) + "/waiters/" }
func (n lockName) sharedQueue() string    { return string(n) + "/reading/" }

// lockRules say whom an attempt has to wait for.
type lockRules struct {
	blockingKeys   []blockingKey // these must not exist
	blockingQueues []string      // earlier waiters in these queues go first
	ownQueue       string
}

func (n lockName) exclusiveRules() lockRules {
	return lockRules{
		blockingKeys:   []blockingKey{{key: n.holderKey()}, {key: n.writerKey()}, {key: n.readers(), isPrefix: true}},
		blockingQueues: []string{n.exclusiveQueue(), n.sharedQueue()},
		ownQueue:       n.exclusiveQueue(),
	}
}

func (n lockName) sharedRules() lockRules {
	return lockRules{
		blockingKeys:   []blockingKey{{key: n.holderKey()}, {key: n.writerKey()}},
		blockingQueues: []string{n.exclusiveQueue()},
		ownQueue:       n.sharedQueue(),
	}
}

// blockingKey is a key, or all keys with a prefix, that must not exist.
type blockingKey struct {
	key      string
	isPrefix bool
}

func (b blockingKey) absentCondition() clients.Compare {
	if b.isPrefix {
		return clients.Empty(clients.Prefix(b.key))
	}
	return clients.Absent(b.key)
}

func (b blockingKey) readOp() clients.Op {
	if b.isPrefix {
		return clients.OpRange(clients.Prefix(b.key), clients.Limit(1), clients.KeysOnly())
	}
	return clients.OpGet(b.key)
}

// placeKey returns the beginning of the key of a place in a queue. The ID of the attempt follows.
func placeKey(queue string, ticket uint64) string { return fmt.Sprintf("%s%016x", queue, ticket) }

func placesBefore(queue string, ticket uint64) clients.Span {
	return clients.Span{From: queue, End: placeKey(queue, ticket)}
}

// drawNumberOps create a key and delete it again. The version in the first result is greater than all earlier versions
// of the key (rule X8). Unlike a counter, this leaves no key behind that could be mistaken for data.
func drawNumberOps(key string) []clients.Op {
	return []clients.Op{clients.OpPut(key, nil), clients.OpDelete(key)}
}

// drawTokenOps give a token to a holder of an RWMutex, which does not keep NAME/holder. That key must not exist.
func (n lockName) drawTokenOps() []clients.Op {
	return append(drawNumberOps(n.holderKey()), clients.OpGet(string(n)+"/token"))
}

// drawnToken returns the token from the results of drawTokenOps. Before format level 5, the token of an RWMutex was the
// version of NAME/token. If a cluster has stored that key, its version is added, because a resource may have seen it.
func drawnToken(results []clients.Result) uint64 {
	drawn, earlier := results[0], results[2]
	if attemptIDPattern.Match(earlier.Value) {
		return drawn.Version + earlier.Version
	}
	return drawn.Version
}

// attemptIDPattern matches the results of Session.newAttemptID.
var attemptIDPattern = regexp.MustCompile(`^[0-9a-f]{32}-\d+$`)
