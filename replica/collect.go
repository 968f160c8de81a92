package replica

import (
	"bytes"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// When a key is deleted, its version is kept and has to be collected later (rules X8 and X9 in docs/protocol.md). The
// first voter that is not suspected does this. If two replicas do it at the same time, some work is repeated, but
// this is harmless.

// TombstonesMax is the number of versions of deleted keys that can be kept before they are collected.
const TombstonesMax = 1 << 16

const (
	collectKeys  = 1 << 10 // examined in one step
	collectBytes = 256 << 10
	collectRest  = time.Second // pause between two rounds
)

// collector is the progress of this replica in its current round through the versions of deleted keys.
type collector struct {
	due    bool // there may be something to collect
	next   string
	begins time.Duration // earliest start of the next round
	buried uint64        // State.Buried at the start of the last round
	count  int           // versions above the floor seen in this round
	most   []byte        // the largest of them

	proposed []epaxos.ProposalID // in the last round
}

// collect executes the next step of a round.
func (n *Node) collect() error {
	c := &n.collector
	if c.next == "" {
		c.due = c.due || n.state.TombstonesWritten()-c.buried >= uint64(n.config.TombstonesMax)
		if !c.due || n.now < c.begins || n.peers.rank() > 0 {
			return nil
		}
		c.due, c.buried, c.count, c.most = false, n.state.TombstonesWritten(), 0, nil
		for _, id := range c.proposed { // still waiting without a quorum; this round proposes them again
			n.core.Cancel(id)
		}
		c.proposed = c.proposed[:0]
	}
	floor, err := n.state.TombstoneFloor()
	if err != nil {
		return err
	}
	from, seen, size, covered := c.next, 0, 0, false
	c.next = ""
	err = n.state.ScanTombstones(from, "", func(key string, remains []byte) bool {
		size += len(key) + storage.WriteBytesOverhead
		if seen++; seen > collectKeys || size > collectBytes {
			c.next = key
			return false
		}
		if bytes.Compare(remains, floor) <= 0 {
			covered = true
		} else if c.count++; bytes.Compare(remains, c.most) > 0 {
			c.most = bytes.Clone(remains)
		}
		return true
	})
	if err != nil {
		return err
	}
	if covered {
		c.due = true // until a round finds nothing to collect
		n.proposeCleanup(&wire.Control{Kind: wire.ControlCollect, Floor: floor, From: []byte(from), End: []byte(c.next)})
	}
	if c.next == "" {
		c.begins = n.now + collectRest
		if c.count >= n.config.TombstonesMax {
			c.due = true
			n.proposeCleanup(&wire.Control{Kind: wire.ControlRaise, Floor: c.most})
		}
	}
	return nil
}

// proposeCleanup proposes a step of a round. If it is rejected or lost, it will be proposed again in the next round.
func (n *Node) proposeCleanup(c *wire.Control) {
	if id, ok := n.proposeControl(c); ok {
		n.collector.proposed = append(n.collector.proposed, id)
	}
}
