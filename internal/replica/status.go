package replica

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
)

// What the server can ask a node, apart from the answers to requests. It needs this for status reports and metrics, to
// explain why a request was slow, and to estimate the cost of one before it starts.

// Status is the state of a replica for operators.
type Status struct {
	Role             Role
	Members          wire.Members
	Anchoring        epaxos.Anchoring // empty if there is no anchor, or this replica does not vote
	Home             epaxos.ReplicaID // 0 if this replica does not vote, or forwards nothing
	LossPercent      uint8            // 0 unless this replica is lossy (rule L12)
	ProbationOver    bool
	HasGrants        bool   // whether this replica is a local reader with enough read grants
	DiskFullReason   string // why the replica accepts no work, or empty
	DiskLow          bool   // whether the replica refuses new data with ErrDiskLow
	LowDisks         []epaxos.ReplicaID
	QuietVoters      []epaxos.ReplicaID
	Executed         epaxos.Dependencies
	HighestSlots     epaxos.Dependencies
	PendingInstances int // committed instances that wait for others
	Stats            epaxos.Stats
	LastGroup        uint64

	Watermarks     epaxos.Watermarks
	FirstGroup     uint64 // the oldest group in the log
	LogBytes       int    // size of the log
	RetainedBytes  int    // memory for commands that some voter has not executed
	OldStateBytes  uint64 // disk space for the states that members need who are behind
	ObsoleteGroups int    // groups that we can delete now
	Comparison     Comparison
	Transfer       TransferStatus
	Snapshots      []snapshots.Status
	OpenPolls      int // polls that wait for a change
	RecentBytes    int // bytes of recent changes kept for watches
	Sessions       int // open sessions, not including leases
	Leases         int
	ExpiringKeys   int        // keys with a TTL
	ClocksDisagree bool       // whether a voter finds no majority of wall clocks that agree (rule E6)
	LargestLag     epaxos.Lag // the replica that keeps all others from deleting instances; zero if there is none

	Choices      uint64 // requests for which this replica has chosen keys (rule I1)
	EmptyChoices uint64 // those of them that got none

	LastBackupUnixMillis uint64 // 0 if the cluster has recorded none
}

// Status returns the current status.
func (n *Node) Status() Status {
	s := Status{
		Role: n.role, Members: n.members, ProbationOver: n.probationOver, LastGroup: n.config.Store.LastGroup(),
		Executed: n.executedPrefix(), Transfer: n.stateReceiver.Status(n.now),
		DiskLow: n.quorumDiskLevel() != spaceAmple, LowDisks: n.lowDisks(), QuietVoters: n.votersWithoutGossip(),
		Snapshots: n.snapshots.Status(n.now), Comparison: n.comparer.result,
		OpenPolls:    n.watches.OpenPolls() + len(n.histories.waiting) + n.offers.OpenPolls(),
		RecentBytes:  n.watches.Bytes(),
		ExpiringKeys: n.timers.Len(), RetainedBytes: n.retainedBytes(), OldStateBytes: n.bases.KeptBytes(),
	}
	s.Transfer.SentBytes = n.stateSender.SentBytes()
	s.ClocksDisagree = n.isVoter() && n.clock.Disagree()
	s.LastBackupUnixMillis = n.lastBackupUnixMillis()
	s.Choices, s.EmptyChoices = n.choices, n.emptyChoices
	s.Sessions, s.Leases = n.sessions.Counts()
	if n.isVoter() {
		s.Anchoring = n.epaxos.Membership().Anchoring
		s.Home = n.epaxos.Home()
		s.LossPercent = n.epaxos.LossPercent(n.config.ID)
		s.HighestSlots = n.core.HighestSlots()
		s.Stats = n.core.Stats()
		s.Watermarks = n.epaxos.Watermarks()
		s.PendingInstances = n.graph.Pending()
		s.HasGrants = n.HasGrants()
	}
	c := &n.compactor
	s.FirstGroup, s.LogBytes = s.LastGroup+1, c.logBytes
	for i := range c.segments {
		s.FirstGroup -= uint64(c.segments[i].groupCount)
	}
	s.ObsoleteGroups, _ = c.obsoletePrefix(n.truncatedPrefix())
	for i := range s.Watermarks.Lags {
		lag := &s.Watermarks.Lags[i]
		// A voter in an earlier epoch still lags, although the watermarks start again in each epoch.
		if p := n.peers.Find(lag.Replica); p.Epoch < n.members.Epoch && p.LastInOurEpochAt > 0 {
			lag.Instances, lag.Duration = max(lag.Instances, 1), max(lag.Duration, n.now-p.LastInOurEpochAt)
		}
		if lag.Instances > s.LargestLag.Instances {
			s.LargestLag = *lag
		}
	}
	if n.isDiskFull() {
		s.DiskFullReason = n.diskFullErr.Error()
	}
	return s
}

// State returns the applied state, including writes that have not been saved yet.
func (n *Node) State() *state.State { return n.state }

// NoteStall records how long the replica could not process inputs. The caller must call it after each sync. See
// epaxos.Replica.ReportStall.
func (n *Node) NoteStall(now, d time.Duration) {
	n.advanceClock(now)
	if n.isVoter() {
		n.epaxos.ReportStall(n.now, d)
	}
}

// NoteLoss records which percentage of the packets to a peer has lately been lost (rule L12).
func (n *Node) NoteLoss(to epaxos.ReplicaID, percent uint8) {
	if n.isVoter() {
		n.epaxos.ReportLoss(to, percent)
	}
}

// Slowness estimates how much longer a write takes at a voter that is much slower than the others. It is 0 for all
// other replicas.
func (n *Node) Slowness(id epaxos.ReplicaID) time.Duration {
	if !n.isVoter() {
		return 0
	}
	return n.epaxos.Slowness(id)
}

// Progress is what this replica knows about a command, for operators.
type Progress struct {
	epaxos.Progress
	Delay *graph.Delay // why a committed command has not been executed yet
}

// Progress returns what this replica knows about a command. It returns false if it knows nothing, or has deleted it.
func (n *Node) Progress(id epaxos.InstanceID) (Progress, bool) {
	if !n.isVoter() {
		return Progress{}, false
	}
	p, known := n.epaxos.Progress(id)
	return Progress{p, n.graph.Delay(id)}, known
}

// UnexecutedConflicts returns the known commands that interfere with a footprint and that this replica has not
// executed.
func (n *Node) UnexecutedConflicts(f epaxos.Footprint) []epaxos.InstanceID {
	if !n.isVoter() {
		return nil
	}
	return n.epaxos.UnexecutedConflicts(f)
}

// DelayedBy returns the limit that delays a request which was not proposed yet, or 0.
func (n *Node) DelayedBy(id epaxos.ProposalID) epaxos.Limit {
	if !n.isVoter() {
		return 0
	}
	return n.epaxos.DelayedBy(id)
}

// Proposed returns the commands that this replica has proposed in this turn. Their first records are on disk. It is
// valid until Execute is called.
func (n *Node) Proposed() []epaxos.Proposed { return n.proposedInstances }

// WouldWaitForKeys reports whether a request would wait for others on the same keys. The arguments are those of
// Propose.
func (n *Node) WouldWaitForKeys(r *Request) bool {
	if n.isVoter() && n.epaxos.WouldQueueOrForward(&r.Request, r.Footprint) {
		return true
	}
	return n.calls.HasPlaces() && n.waitsForPlace(&waitingRequest{Request: *r, callProgress: n.calls.NewProgress()})
}

// Queued returns the number of requests that wait because a limit has been reached.
func (n *Node) Queued() int {
	if !n.isVoter() {
		return 0
	}
	return n.core.Stats().Queued + len(n.waiting.forBudget) + len(n.waiting.forExpiry) + len(n.waiting.forCalls)
}

// Sessions returns one page of the sessions or leases that are known to this replica.
func (n *Node) Sessions(r *wire.SessionsRequest) (wire.SessionsPage, error) {
	return n.sessions.Page(n.now, r)
}

// LeaseSize returns the number of keys in the list of a lease, and the bytes of their names.
func (n *Node) LeaseSize(id epaxos.SessionID) (keys, bytes int) {
	session, _, err := n.state.Session(id)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return int(session.KeyCount), int(session.KeyBytes)
}

// RecordsDeletedBy returns how many records and packs an operation on a session would delete now.
func (n *Node) RecordsDeletedBy(request *epaxos.Request) int {
	op, _ := wire.DecodeSessionOp(request.Payload) // Propose refuses a malformed one
	records, packs, err := n.state.RecordsDeletedBy(request.Session, &op)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return records + packs
}

// Peers returns the replicas that this one communicates with.
func (n *Node) Peers() []wire.Member {
	known := make([]wire.Member, len(n.peers.All))
	for i, p := range n.peers.All {
		known[i] = p.Member
	}
	return known
}

// PeersVersion returns how often the result of Peers has changed.
func (n *Node) PeersVersion() int { return n.peers.Version }

// HasGrants reports whether this replica is a local reader with enough read grants (rule B5).
func (n *Node) HasGrants() bool { return n.isVoter() && n.epaxos.HasGrants(n.now) }
