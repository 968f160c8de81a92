package sim

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// In some runs, the keys that begin with deletableKey also expire (docs/internals/protocol, section E). For the
// checks of histories and watches, an expiry is a delete by a client that never learns the result.

// rateLimitKey is a counter whose additions have different TTLs.
const rateLimitKey = deletableKey + "9"

// startOfRun is the time since 1970 at which each run begins.
const startOfRun = 1_800_000_000 * time.Second

// wrongClockErrors are the errors of a wrong wall clock. Some are small enough for the others to agree with it.
var wrongClockErrors = [...]time.Duration{
	0, time.Hour, -time.Hour, 1500 * time.Millisecond, -1500 * time.Millisecond, 300 * time.Millisecond, -3 * time.Second,
}

// wrongClockHost returns the host whose wall clock is wrong. In half of the runs, this is because its machine is paused
// now and then. Otherwise, the error changes every few seconds.
func (sim *simulator) wrongClockHost() (host int, isPaused bool) {
	seed := sim.options.Seed / 5
	return int(seed / 2 % uint64(sim.members.N())), seed%2 == 1 && !sim.setup.withLocalReads
}

// wallClock returns the wall clock of a host. In runs without TTLs there are none, because their messages would only
// cost time.
func (sim *simulator) wallClock(i int) ttl.WallClock {
	if !sim.setup.withExpiry {
		return nil
	}
	return func(at time.Duration) time.Duration {
		now := startOfRun + sim.now + at - sim.localTime(i)
		if wrong, isPaused := sim.wrongClockHost(); i == wrong && !isPaused {
			return now + wrongClockErrors[(sim.options.Seed/5+uint64(sim.now/(4*time.Second)))%uint64(len(wrongClockErrors))]
		}
		return now - sim.hosts[i].wallClockLag
	}
}

// clientUnixMillis returns the time on the clocks of the clients, which are right.
func (sim *simulator) clientUnixMillis() uint64 {
	if !sim.setup.withExpiry {
		return 0
	}
	return uint64((startOfRun + sim.now).Milliseconds())
}

// scheduleMachinePauses lets both clocks of a host stand still for some seconds, as in a paused virtual machine. After
// each pause, another replica restarts, so that it relies on the starts of the TTLs that the host has just proposed.
func (sim *simulator) scheduleMachinePauses() {
	i, isPaused := sim.wrongClockHost()
	if !sim.setup.withExpiry || !isPaused {
		return
	}
	h, r := sim.hosts[i], randomStream(sim.options.Seed, streamPlan, 2)
	for at := time.Duration(0); ; {
		pause := randomDuration(r, 300*time.Millisecond, 4*time.Second)
		at += randomDuration(r, 2*time.Second, 3*time.Second) + pause
		if at >= sim.options.FaultDuration {
			return
		}
		other, restartAfter := (i+1+r.IntN(6))%sim.members.N(), randomDuration(r, 100*time.Millisecond, time.Second)
		sim.schedule(at-pause, func() {
			boot, end := h.bootCount, sim.now+pause
			h.pausedUntil = end
			sim.schedule(pause, func() {
				if h.node == nil || h.bootCount != boot || h.pausedUntil != end {
					return // another fault has ended the pause
				}
				sim.tracef("the machine of r%d was paused for %v", replicaOf(i), pause)
				h.clock.jump(sim.now, -time.Duration(float64(pause)*h.clock.rate))
				h.wallClockLag += pause
				sim.schedule(restartAfter, func() {
					if sim.faultsActive && sim.hosts[other].node != nil {
						sim.crash(other, crashOptions{downtime: 10 * time.Millisecond})
					}
				})
			})
		})
	}
}

// withExpiry sometimes adds a TTL to a request.
func (c *client) withExpiry(op wire.Op) wire.Op {
	if !c.sim.setup.withExpiry {
		return op
	}
	if string(op.Key) == sumKey && c.rand.IntN(2) == 0 {
		op.Key = []byte(rateLimitKey)
	}
	if !op.Kind.CanSetExpiry() || !bytes.HasPrefix(op.Key, []byte(deletableKey)) {
		return op
	}
	// The TTL includes the last byte of the key, so checkedMachine.Expired can tell the key from it.
	if n := uint64(c.rand.IntN(5)); n > 0 {
		op.Expiry.TTLMillis = (n-1)*(n-1)*256 + uint64(op.Key[len(op.Key)-1])
		op.Expiry.AtUnixMillis = c.sim.clientUnixMillis() + op.Expiry.TTLMillis
	}
	return op
}

// checkStart checks that no TTL begins before its client has sent the request (rule E6). This requires another voter
// that outvotes the wrong clock.
func (sim *simulator) checkStart(host, voters int, r *epaxos.Request) {
	if r.UnixMillis == 0 || voters == 1 || sim.checker.access.clockSkewed {
		return
	}
	if op, err := wire.DecodeOp(r.Payload); err == nil && r.UnixMillis+op.Expiry.TTLMillis < op.Expiry.AtUnixMillis {
		sim.failf("linearizability", "r%d lets the TTL of %q begin %d ms before it was sent", replicaOf(host), op.Key,
			op.Expiry.AtUnixMillis-op.Expiry.TTLMillis-r.UnixMillis)
	}
}

// dueTimer is a timer in a command that is being executed.
type dueTimer struct {
	wire.Timer
	requestPosition
}

// expectExpiries remembers which keys a command may delete.
func (o *checkedOrder) expectExpiries(id epaxos.InstanceID, timers []wire.Timer) {
	for i, t := range timers {
		o.dueTimers = append(o.dueTimers, dueTimer{t, requestPosition{id, i}})
	}
}

// Expired checks that a command has named exactly this expiry (rule E2), and records the delete.
func (m *checkedMachine) Expired(value []byte) []byte {
	o, tombstone := m.order, m.Machine.Expired(value)
	expiry := m.Expiry(value)
	i := slices.IndexFunc(o.dueTimers, func(t dueTimer) bool {
		return t.Stamp == expiry.Stamp && t.TTLMillis == uint64(expiry.TTL.Milliseconds())
	})
	if i < 0 {
		o.sim.failf("linearizability", "r%d deletes %q, although its TTL has not ended", replicaOf(o.host), value)
		return tombstone
	}
	if t, keys := o.dueTimers[i], o.sim.checker.keyHistories; !keys.recordedRequests[t.requestPosition] {
		keys.recordedRequests[t.requestPosition] = true
		o.checkNotEarly(t.Key, value)
		keys.add(t.Key, keyWrite{id: t.id, kind: writeDelete, version: binary.BigEndian.Uint64(tombstone) &^ tombstoneBit})
		o.sim.expiryDeletes = append(o.sim.expiryDeletes, &operation{
			client: &client{number: 1 << 20}, op: wire.Op{Kind: wire.OpDelete, Key: []byte(t.Key)},
		})
		o.sim.report.ExpiredKeys++
	}
	return tombstone
}

// checkNotEarly checks that the time has come which the writer of a key has asked for, in spite of restarts, a wrong
// wall clock and a paused machine (rules E4 to E7). No monotonic clock may be fast, and another voter must outvote the
// wrong clock.
func (o *checkedOrder) checkNotEarly(key string, stored []byte) {
	sim := o.sim
	if sim.checker.access.clockSkewed || sim.setup.withLocalReads || sim.checker.hasHadSingleVoter() {
		return
	}
	get := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte(key)})
	encoded, _ := kv.Machine{}.Apply(singleValueView{value: stored}, get)
	result, _ := wire.DecodeResult(encoded)
	if early := time.Duration(result.ExpiresAt)*time.Millisecond - startOfRun - sim.now; early > 0 || !result.Found {
		sim.failf("linearizability", "r%d deletes %q %v before the end of its TTL", replicaOf(o.host), key, early)
	}
}

// singleValueView is a view in which each key has the same value. It only supports Get.
type singleValueView struct {
	execution.View
	value []byte
}

func (v singleValueView) Get(string) ([]byte, bool) { return v.value, true }
func (v singleValueView) Label(execution.Label)     {}

// expiringKey returns a key that still has to expire on a replica, or an empty string.
func (h *host) expiringKey() (key string) {
	timers, end := []byte{byte(epaxos.SpaceTimers)}, []byte{byte(epaxos.SpaceTimers + 1)}
	_ = storage.ScanValues(h.disk.Store, timers, end, func(stored, _ []byte) error { // never fails in memory
		key = string(stored[1:])
		return nil
	})
	return key
}
