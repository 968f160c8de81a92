package replica

import (
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/wire"
)

// All replicas must reach the same state, but a bug or faulty memory could make one differ without any error. So the
// voters regularly take a snapshot, and send each other its checksum. One that differs from a majority stops, instead
// of serving wrong data (rule Q9 in docs/internals/protocol).

// ErrDiverged means that a majority of the voters agrees on a state, and that this replica has another one.
var ErrDiverged = errors.New("the state of this replica differs from that of the majority; replace the replica")

// Comparison is the result of comparing the state of this replica with those of the other voters.
type Comparison struct {
	epaxos.Checksum                    // checksum of this replica; zero if there is no result yet
	ReportedAt      time.Duration      // when this replica reported it
	EqualVoters     []epaxos.ReplicaID // voters with the same checksum, including this one
	DifferentVoters []epaxos.ReplicaID // voters with another checksum
	InMajority      bool               // whether EqualVoters are a majority of the voters
}

// stateComparer holds the last checksum that this replica has reported, the last snapshot that it has proposed for a
// comparison, and the latest result.
type stateComparer struct {
	reportedChecksum epaxos.Checksum
	reportedAt       time.Duration
	snapshotProposal epaxos.ProposalID
	proposedAt       time.Duration
	result           Comparison // the newest comparison that found a majority or a difference
}

// compareStates reports a new checksum or evaluates the reports of the others, and proposes the next snapshot when it
// is due.
func (n *Node) compareStates() error {
	c, period := &n.comparer, n.config.ComparePeriod
	if period == 0 {
		return nil
	}
	if own := n.snapshots.LastAdminChecksum(); own != c.reportedChecksum {
		c.reportedChecksum, c.reportedAt = own, n.now
		n.peers.Find(n.config.ID).Checksum = own
		for _, id := range n.membership.Voters {
			n.send(id, own)
		}
		return nil // evaluate later: it may stop this replica, and our report must be sent before that
	}
	// Each live voter before this one makes it due later. Every voter reports a checksum for each snapshot, which restarts
	// its period. So as a rule, only the first live voter reaches its due time and proposes.
	due := max(c.reportedAt, c.proposedAt) + period + time.Duration(n.peers.LiveVotersBeforeSelf())*period/4
	if n.now >= due && n.peers.QuorumSeenAt == n.now && n.checkMayPropose() == nil {
		n.core.Cancel(c.snapshotProposal)
		c.snapshotProposal, c.proposedAt = n.nextInternalID(), n.now
		control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 1}
		request := epaxos.Request{Payload: wire.AppendControl(nil, &control)}
		// Propose to the core directly, because Node.Propose would refuse this while clients keep many snapshots. After an
		// error, we wait for the next period.
		_ = n.core.Propose(n.now, c.snapshotProposal, request, control.Footprint())
	}
	return c.evaluate(n.peers.All, n.membership.N())
}

// evaluate updates the result if there are new reports about the snapshot that this replica has reported.
func (c *stateComparer) evaluate(all []*peers.Peer, voters int) error {
	counts := func(p *peers.Peer) bool { return p.IsVoter && p.Checksum.Snapshot == c.reportedChecksum.Snapshot }
	reports := 0
	for _, p := range all {
		if counts(p) {
			reports++
		}
	}
	known := c.result.Checksum == c.reportedChecksum && reports <= len(c.result.EqualVoters)+len(c.result.DifferentVoters)
	if known || c.reportedChecksum.Snapshot.IsZero() {
		return nil
	}
	result, bySum := Comparison{Checksum: c.reportedChecksum, ReportedAt: c.reportedAt}, map[uint64][]epaxos.ReplicaID{}
	for _, p := range all {
		if !counts(p) {
			continue
		}
		sum := p.Checksum.Sum
		bySum[sum] = append(bySum[sum], p.Replica)
		if sum == result.Sum {
			continue
		}
		if len(bySum[sum]) > voters/2 {
			return fmt.Errorf("the checksum at snapshot %v is %016x here, and %016x at replicas %d: %w",
				result.Snapshot, result.Sum, sum, bySum[sum], ErrDiverged)
		}
		result.DifferentVoters = append(result.DifferentVoters, p.Replica)
	}
	result.EqualVoters = bySum[result.Sum]
	result.InMajority = len(result.EqualVoters) > voters/2
	if result.InMajority || len(result.DifferentVoters) > 0 {
		c.result = result
	}
	return nil
}
