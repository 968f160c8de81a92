package sim

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, the keys that begin with deletableKey also expire (docs/protocol.md, section E). For the checks of
// histories and watches, an expiry is a delete by a client that never learns the result.

const (
	// rateLimitKey is a counter whose additions have different TTLs.
	rateLimitKey = deletableKey + "9"
	// ttlCheckpointInterval is short enough for the longer TTLs to have their remaining time stored before they end.
	ttlCheckpointInterval = 700 * time.Millisecond
)

// withExpiry sometimes adds a TTL to a request.
func (c *client) withExpiry(op wire.Op) wire.Op {
	if !c.sim.setup.withExpiry {
		return op
	}
	if string(op.Key) == sumKey && c.rand.IntN(2) == 0 {
		op.Key = []byte(rateLimitKey)
	}
	if !op.Kind.Expirable() || !bytes.HasPrefix(op.Key, []byte(deletableKey)) {
		return op
	}
	// The TTL includes the last byte of the key, so checkedMachine.Expired can tell the key from it.
	if n := uint64(c.rand.IntN(5)); n > 0 {
		op.Expiry.TTLMillis = (n-1)*(n-1)*256 + uint64(op.Key[len(op.Key)-1])
	}
	return op
}

// dueTimer is a timer without time left in a command that is being executed.
type dueTimer struct {
	wire.Timer
	requestPosition
}

// expectExpiries remembers which keys a command may delete.
func (o *checkedOrder) expectExpiries(id epaxos.InstanceID, timers []wire.Timer) {
	for i, t := range timers {
		if t.RemainingMillis == 0 {
			o.dueTimers = append(o.dueTimers, dueTimer{t, requestPosition{id, i}})
		}
	}
}

// Expired checks that a command has named exactly this expiry (rule E2), and records the delete.
func (m *checkedMachine) Expired(value []byte) []byte {
	o, tombstone := m.order, m.Machine.Expired(value)
	ttl, stamp := m.Expiry(value)
	i := slices.IndexFunc(o.dueTimers, func(t dueTimer) bool {
		return t.Stamp == stamp && t.TTLMillis == uint64(ttl.Milliseconds())
	})
	if i < 0 {
		o.sim.failf("linearizability", "r%d deletes %q, although its TTL has not ended", replicaOf(o.host), value)
		return tombstone
	}
	if t, keys := o.dueTimers[i], o.sim.checker.keyHistories; !keys.recordedRequests[t.requestPosition] {
		keys.recordedRequests[t.requestPosition] = true
		keys.add(t.Key, keyWrite{id: t.id, kind: writeDelete, version: binary.BigEndian.Uint64(tombstone) &^ tombstoneBit})
		o.sim.expiryDeletes = append(o.sim.expiryDeletes, &operation{
			client: &client{number: 1 << 20}, op: wire.Op{Kind: wire.OpDelete, Key: []byte(t.Key)},
		})
		o.sim.report.ExpiredKeys++
	}
	return tombstone
}

// expiringKey returns a key that still has to expire on a replica, or an empty string.
func (h *host) expiringKey() (key string) {
	_ = h.disk.Store.Scan([]byte{byte(epaxos.SpaceTimers)}, nil, func(stored, _ []byte) error { // never fails in memory
		key = string(stored[1:])
		return nil
	})
	return key
}
