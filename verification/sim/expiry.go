package sim

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, the keys that begin with deletedKey also expire (docs/protocol.md, section E). For the checks of
// histories and watches, an expiry is a delete by a client that never learns the result.

const (
	// limitKey is a counter whose additions have different TTLs.
	limitKey = deletedKey + "9"
	// checkpointEvery is short enough for the longer TTLs to need checkpoints.
	checkpointEvery = 700 * time.Millisecond
)

// withExpiry sometimes adds a TTL to a request.
func (c *client) withExpiry(op wire.Op) wire.Op {
	if !c.sim.setup.expiry {
		return op
	}
	if string(op.Key) == sumKey && c.rand.IntN(2) == 0 {
		op.Key = []byte(limitKey)
	}
	if !op.Kind.Expirable() || !bytes.HasPrefix(op.Key, []byte(deletedKey)) {
		return op
	}
	if n := uint64(c.rand.IntN(5)); n > 0 { // each key has its own TTLs, see checkedMachine.Expired
		op.Expiry.TTL = (n-1)*(n-1)*256 + uint64(op.Key[len(op.Key)-1])
	}
	return op
}

// dueTimer is a timer without time left in a command that is being executed.
type dueTimer struct {
	wire.Timer
	place
}

// expect remembers which keys a command may delete.
func (o *checkedOrder) expect(id epaxos.InstanceID, timers []wire.Timer) {
	for i, t := range timers {
		if t.Left == 0 {
			o.due = append(o.due, dueTimer{t, place{id, i}})
		}
	}
}

// Expired checks that a command has named exactly this expiry (rule E2), and records the delete.
func (m *checkedMachine) Expired(value []byte) []byte {
	o, remains := m.order, m.Machine.Expired(value)
	ttl, stamp := m.Expiry(value)
	i := slices.IndexFunc(o.due, func(t dueTimer) bool { return t.Stamp == stamp && t.TTL == uint64(ttl.Milliseconds()) })
	if i < 0 {
		o.sim.violated("linearizability", "r%d deletes %q, although its TTL has not ended", replicaOf(o.host), value)
		return remains
	}
	if t, keys := o.due[i], o.sim.check.keys; !keys.recorded[t.place] {
		keys.recorded[t.place] = true
		keys.add(t.Key, keyWrite{id: t.id, kind: deletes, version: binary.BigEndian.Uint64(remains) &^ deletedMark})
		o.sim.expired = append(o.sim.expired, &operation{
			client: &client{number: 1 << 20}, op: wire.Op{Kind: wire.OpDelete, Key: []byte(t.Key)},
		})
		o.sim.report.Expired++
	}
	return remains
}

// expiringKey returns a key that still has to expire on a replica, or an empty string.
func (h *host) expiringKey() (key string) {
	_ = h.disk.Store.Scan([]byte{byte(epaxos.SpaceTimers)}, nil, func(stored, _ []byte) error { // it cannot fail
		key = string(stored[1:])
		return nil
	})
	return key
}
