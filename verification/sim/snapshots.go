package sim

import (
	"errors"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Snapshots must give all replicas the same state, byte for byte, and each replica must keep exactly this state.

// maybeSnapshot creates a snapshot from time to time.
func (c *client) maybeSnapshot(i int) {
	sim := c.sim
	if c.conflictBurst != nil || c.session == nil || c.session.rand.IntN(80) > 0 {
		return
	}
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 1 + c.session.rand.Uint64N(2000)}
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	request := epaxos.Request{Payload: wire.AppendControl(nil, &control)}
	if sim.hosts[i].node.Propose(sim.localTime(i), newRequest(id, request, control.Footprint())) == nil {
		sim.hosts[i].snapshotRequests[id] = true
	}
}

// answerSnapshot handles two kinds of answers. After the creation of a snapshot, it reads the snapshot at this replica
// and the next one. After such a read, it checks the state.
func (sim *simulator) answerSnapshot(i int, a *replica.Answer) {
	h := sim.hosts[i]
	switch {
	case a.Aborted || a.Unknown || a.SnapshotErr != nil:
		return
	case a.Snapshot == nil:
		snapshot, err := wire.DecodeSnapshotID(a.Result)
		if err != nil {
			sim.failf("integrity", "r%d returns an unreadable ID of a snapshot: %v", replicaOf(i), err)
			return
		}
		sim.report.Snapshots++
		sim.readSnapshot(i, snapshot.Instance)
		sim.schedule(0, func() { // also read at a replica that may not have executed the snapshot yet
			if other := (i + 1) % len(sim.hosts); sim.acceptsRequests(other) {
				sim.readSnapshot(other, snapshot.Instance)
				sim.turn(other)
			}
		})
		return
	}
	defer a.Snapshot.Close()
	if _, _, err := a.Snapshot.Get([]byte{byte(epaxos.SpaceState)}); errors.Is(err, storage.ErrGone) {
		return // the replica has installed another state in the same turn
	}
	kept := stateFingerprint(a.Snapshot)
	sim.checker.checkSnapshot(i, h.order.snapshot) // the turn may have ended after the snapshot
	if !sim.checker.statesAtSnapshots[kept] {
		sim.failf("order", "r%d shows another state at a snapshot than the one after its command", replicaOf(i))
	}
}

func (sim *simulator) readSnapshot(i int, snapshot epaxos.InstanceID) {
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	read := replica.Request{Proposal: id, Consistency: wire.SnapshotConsistency, Snapshot: snapshot}
	if h := sim.hosts[i]; h.node.Read(sim.localTime(i), read) == nil {
		h.snapshotRequests[id] = true
	}
}

// checkChecksum checks that all replicas report the same checksum for a snapshot, in spite of restarts and state
// transfers. Otherwise a healthy replica could retire (rule Q9).
func (c *checker) checkChecksum(m epaxos.Checksum) *Violation {
	if first, known := c.checksums[m.Snapshot]; known && first != m.Sum {
		return violationf("order", "another replica has checksum %016x at snapshot %v", first, m.Snapshot)
	}
	c.checksums[m.Snapshot] = m.Sum
	return nil
}

// stateFingerprint returns the fingerprint of a saved state of the state machine.
func stateFingerprint(saved storage.Reader) (state fingerprint) {
	from, to := []byte{byte(epaxos.SpaceState)}, []byte{byte(epaxos.SpaceState) + 1}
	//nolint:errcheck // neither the visitor nor a memory store returns an error
	storage.ScanValues(saved, from, to, func(key, value []byte) error {
		state.addBytes(key[1:])
		state.addBytes(value)
		return nil
	})
	return state
}

// checkSnapshot compares the states of all replicas after a snapshot. For a restricted user, it compares the keys that
// the user may read. It must be called before the next command is executed.
func (c *checker) checkSnapshot(host int, snapshot *graph.Vertex) {
	h := c.sim.hosts[host]
	if snapshot == nil || h.node == nil {
		return
	}
	at, f := snapshot.ID, snapshot.Command.Footprint
	var now fingerprint
	_, err := h.node.State().Scan(state.Scan{Space: epaxos.SpaceState}, func(key string, value []byte) bool {
		if f[0].Mode == epaxos.Everything || f.Includes(epaxos.Footprint{{Key: key}}) {
			now.addBytes([]byte(key))
			now.addBytes(value)
		}
		return true
	})
	if err != nil {
		c.sim.failf("integrity", "the state of r%d: %v", c.replicaID(host), err)
		return
	}
	first, known := c.snapshotStates[at]
	if !known {
		c.snapshotStates[at], c.statesAtSnapshots[now] = now, true
		return
	}
	if first != now {
		c.sim.failf("order", "r%d has another state after snapshot %v than other replicas", c.replicaID(host), at)
	}
}
