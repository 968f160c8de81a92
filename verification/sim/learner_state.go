package sim

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage"
)

// A learner does not execute commands, but installs the changes of a voter. So its state must always be equal to one
// that some voter has had (docs/internals/protocol, rule M11). We compare hashes.

// stateHash is the hash of a state, as a sum over its keys.
type stateHash struct {
	keys map[string]uint64
	sum  uint64
}

func (h *stateHash) set(key, value []byte) {
	var f fingerprint
	f.addBytes(key)
	f.addBytes(value)
	h.sum += uint64(f) - h.keys[string(key)]
	h.keys[string(key)] = uint64(f)
}

func (h *stateHash) remove(key []byte) {
	h.sum -= h.keys[string(key)]
	delete(h.keys, string(key))
}

// checkLearnerState updates the hash of a state after a batch, or creates it again after a crash. It remembers the
// hashes of voters, and checks that any other state has one of them. Since this is expensive, we only do it if the
// membership can change.
func (c *checker) checkLearnerState(host int, e epaxos.Epoch, batch *storage.Batch) {
	if !c.sim.setup.hasEpochs() {
		return
	}
	h, d := &c.diskStates[host], c.sim.hosts[host].disk
	if h.keys == nil || batch == nil || batch.Adopt || batch.Merge {
		*h = stateHash{keys: map[string]uint64{}}
		//nolint:errcheck // neither the visitor nor a memory store returns an error
		storage.ScanValues(d.Store, nil, nil, func(key, value []byte) error {
			h.set(key, value)
			return nil
		})
	} else {
		for i := range batch.Writes {
			if w := &batch.Writes[i]; w.Delete {
				h.remove(w.Key)
			} else {
				h.set(w.Key, w.Value)
			}
		}
	}
	switch {
	case c.isVoter(host, e) && (batch == nil || !installsState(batch)):
		c.voterStateHashes[h.sum] = true
	case !c.voterStateHashes[h.sum]:
		c.sim.failf("order", "r%d has a state at its group %d that no voter had", c.replicaID(host), d.LastGroup())
	}
}

// caughtUp reports whether a learner has the same state as some voter.
func (c *checker) caughtUp(host int) bool {
	for i := range c.sim.hosts {
		if c.sim.isCurrentVoter(i) && c.diskStates[i].sum == c.diskStates[host].sum {
			return true
		}
	}
	return false
}
