package server

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/version"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// Status describes a replica and its peers. It is at most half a second old.
type Status = clients.Status

var programVersion = version.String()

// statusInterval is the maximum age of the published status.
const statusInterval = 500 * time.Millisecond

// Status returns the status of the replica. It does not block.
func (s *Server) Status() Status {
	status := *s.status.Load()
	status.Peers = nil
	status.AgreedTime, _ = s.agreedTime()
	if s.host == nil {
		return status
	}
	for _, p := range s.host.Peers() {
		status.Peers = append(status.Peers, clients.PeerStatus{
			Replica: p.Replica, Name: nameOf(&status.Members, p.Replica), Addr: p.Addr, Up: p.Up, Suspected: p.Suspected,
			RTTMicros: p.RTT.Microseconds(), Dropped: p.FramesDropped, SentBytes: p.BytesSent,
			Connections: p.Lanes, LossRatio: p.LossRatio, SentPackets: p.PacketsSent, LostPackets: p.PacketsLost,
			LastError: p.LastError,
		})
	}
	status.Waiting = s.waitingStatuses()
	return status
}

// StatusAge returns the time since the event loop last updated the status. If it is much more than a second, the
// replica is stuck, for example because its disk does not respond.
func (s *Server) StatusAge() time.Duration {
	return s.now() - time.Duration(s.status.Load().UptimeMS)*time.Millisecond
}

// Draining reports whether Drain has been called.
func (s *Server) Draining() bool { return s.draining.Load() }

func nameOf(members *clients.Members, id epaxos.ReplicaID) string {
	m, _, _ := members.Find(id)
	return m.Name
}

func (s *Server) statusJSON() []byte {
	body, err := json.Marshal(s.Status())
	if err != nil {
		return nil
	}
	return body
}

func (s *Server) refreshStatus(now time.Duration) {
	last := s.status.Load()
	if now.Milliseconds()-last.UptimeMS >= statusInterval.Milliseconds() || s.node.ProbationOver() != last.Admitted ||
		s.node.Isolated() != last.Isolated || s.node.HasGrants() != last.HasGrants || s.node.CatchingUp() != last.Rejoining {
		s.publishStatus()
	}
}

// publishStatus builds the status that Server.Status returns, logs changed warnings, and reacts to lagging voters. It
// must be called on the event loop, or before the loop starts.
func (s *Server) publishStatus() {
	n := s.node.Status()
	usage := s.store.Usage()
	membership := n.Members.Membership()
	status := &Status{
		Replica: s.id, Role: clients.Role(n.Role.String()), Members: membersStatus(&n.Members),
		Formats: []uint32{wire.FormatMin, s.config.formatMax()},
		Cluster: s.credential.Name.Cluster, Version: programVersion, Time: time.Now(),
		Admitted: n.ProbationOver, DiskFull: n.DiskFullReason, UptimeMS: s.now().Milliseconds(),
		FastQuorum: membership.FastQuorum(), SlowQuorum: membership.SlowQuorum(),
		Pending: n.PendingInstances, Led: n.Stats.Led, Fast: n.Stats.FastCommits, Slow: n.Stats.SlowCommits,
		Forwarded: n.Stats.Forwarded, HasGrants: n.HasGrants, LocalReads: s.localReadCount, ReaderWaits: n.Stats.ReaderWaits,
		Recoveries: n.Stats.Recoveries, NoOps: n.Stats.NoOps, InFlight: n.Stats.InFlight, Queued: n.Stats.Queued,
		Watches: n.OpenPolls, JournalBytes: n.JournalBytes, Sessions: n.Sessions, Leases: n.Leases,
		ExpiringKeys: n.ExpiringKeys,
		Malformed:    n.Stats.Malformed, Groups: n.LastGroup, DiskBytes: usage.DiskBytes, DiskFree: usage.FreeBytes,
	}
	status.GroupFirst, status.LogBytes, status.Collectable = n.FirstGroup, uint64(n.LogBytes), n.ObsoleteGroups
	status.HeldBy, status.HeldInstances = n.LargestLag.Replica, n.LargestLag.Instances
	status.HeldMS = n.LargestLag.Duration.Milliseconds()
	status.Queued += s.queue.Len()
	status.Name, status.Rejoining = s.dir.Record.Name, s.node.CatchingUp()
	status.Executed, status.HighestSlots = slots(n.Executed), slots(n.HighestSlots)
	status.Stable, status.Truncated = slots(n.Watermarks.Stable), slots(n.Watermarks.Truncated)
	for _, lag := range n.Watermarks.Lags {
		status.Lags = append(status.Lags, clients.LagStatus{
			Replica: lag.Replica, Instances: lag.Instances, ProgressMS: lag.Duration.Milliseconds(),
		})
	}
	for _, snapshot := range n.Snapshots {
		status.Snapshots = append(status.Snapshots, clients.SnapshotStatus{
			ID:     wire.SnapshotID{HistoryID: n.Members.HistoryID, Instance: snapshot.ID}.String(),
			LeftMS: snapshot.TimeLeft.Milliseconds(), Bytes: snapshot.BytesSavedSince,
		})
	}
	status.RetainedBytes, status.OldStateBytes = uint64(n.RetainedBytes), n.OldStateBytes
	if status.Scrubs = s.scrubCount.Load(); status.Scrubs > 0 {
		status.ScrubbedMS = (s.now() - time.Duration(s.lastScrubEnd.Load())).Milliseconds()
	}
	s.addComparison(status, &n.Comparison)
	status.Transfer = transferStatus(&n.Transfer)
	status.DiskFreeMin = max(s.node.FreeBytesMin(usage), n.Transfer.NeededFreeBytes)
	s.addWarnings(status, &n, usage)
	if before := s.status.Swap(status); before != nil {
		s.logWarnings(before.Warnings, status.Warnings)
		s.logTransfer(&before.Transfer, &status.Transfer)
	} else {
		s.logWarnings(nil, status.Warnings)
	}
	s.warnAboutLag(s.now(), n.LargestLag)
}

// addWarnings adds the warnings to a status, and the fields that they are about.
func (s *Server) addWarnings(status *Status, n *replica.Status, usage storage.Usage) {
	switch full := s.diskWarning(usage, n.DiskFullReason != ""); {
	case full != "":
		status.DiskFull = cmp.Or(n.DiskFullReason, full)
		status.Warnings = append(status.Warnings, full)
	case status.DiskFree < status.DiskFreeMin:
		status.Warnings = append(status.Warnings, headroomWarning)
	case n.DiskLow:
		status.Warnings = append(status.Warnings, replica.ErrDiskLow.Error())
	}
	if status.SlownessMS = s.reportedSlowness().Milliseconds(); status.SlownessMS > 0 {
		status.Warnings = append(status.Warnings, slowWarning)
	}
	switch status.Isolated = s.node.Isolated(); {
	case status.DiskFree < n.Transfer.NeededFreeBytes:
		status.Warnings = append(status.Warnings, transferSpaceWarning)
	case status.Isolated && !status.IsCatchingUp():
		status.Warnings = append(status.Warnings, isolatedWarning)
	}
	if n.ClocksDisagree {
		status.Warnings = append(status.Warnings, clockWarning)
	}
	if s.users.Load().hasUnconfirmed() {
		status.Warnings = append(status.Warnings, "the users have no access: "+errUnconfirmed.Error())
	}
	status.CertificateExpiry = s.credential.Expiry()
	status.Warnings = append(status.Warnings, s.credential.Warnings(time.Now())...)
}

const clockWarning = "the clocks of the voters differ by more than two seconds, so keys with a TTL may live longer " +
	"after a restart: synchronize the clocks"

// logTransfer logs the beginning and the end of a transfer. It omits short ones, such as the rounds of a learner.
func (s *Server) logTransfer(before, now *clients.TransferStatus) {
	wasRunning, isRunning := before.Progress() != "", now.Progress() != ""
	same := wasRunning && isRunning && before.Source == now.Source && before.Rounds == now.Rounds
	switch {
	case same:
		return
	case wasRunning && now.Rounds > before.Rounds:
		s.log.Info("a state transfer has finished", "source", before.Source)
	case wasRunning:
		s.log.Info("a state transfer was given up", "source", before.Source, "reason", now.Failed)
	}
	if isRunning {
		s.log.Info("a state transfer has begun", "source", now.Source)
	}
}

func slots(d epaxos.Dependencies) []uint64 {
	all := make([]uint64, len(d))
	for column, slot := range d {
		all[column] = uint64(slot)
	}
	return all
}

// StatusNow is like Status but updates the counters first, for measurements. If the replica has stopped, the last
// status is returned.
func (s *Server) StatusNow() Status {
	s.inbox.runOnLoop(s.publishStatus)
	return s.Status()
}

const headroomWarning = "the disk has no room for a further copy of the data, so the replica accepts no new data: " +
	`delete keys as an administrator, or free disk space up to disk_free_min in "epaxos status -o json"`

const transferSpaceWarning = "the replica cannot catch up, because the disk has no room for a state transfer: " +
	`free disk space up to disk_free_min in "epaxos status -o json"`

// diskWarning returns a warning if there isn't enough disk space for writes, or an empty string.
func (s *Server) diskWarning(usage storage.Usage, diskFull bool) string {
	reserve := cmp.Or(s.config.FreeReserveBytes, diskstore.FreeReserveBytesDefault)
	if !diskFull && usage.FreeBytes >= reserve {
		return ""
	}
	return fmt.Sprintf("the disk of %s has less than %d MiB free, so the replica rejects writes: free disk space",
		s.config.Dir, reserve>>20)
}

// logWarnings logs the changes between two lists of warnings.
func (s *Server) logWarnings(before, now []string) {
	for _, warning := range now {
		if !slices.Contains(before, warning) {
			s.log.Warn(warning)
		}
	}
	for _, warning := range before {
		if !slices.Contains(now, warning) {
			s.log.Info("resolved: " + warning)
		}
	}
}

// Digest identifies the state of a replica. If two replicas are Idle and have the same Executed prefixes, their states
// must be equal.
type Digest struct {
	Executed []epaxos.Slot
	Idle     bool // whether all known instances are executed
	State    [sha256.Size]byte
}

// Digest saves the changes that are still in memory and reads the whole state. In the meantime, the replica is blocked.
// It is for tests, and for a suspicion that replicas have diverged.
func (s *Server) Digest() (Digest, error) {
	var d Digest
	err := ErrStopped
	s.inbox.runOnLoop(func() {
		if err = s.node.Flush(); err != nil {
			return
		}
		status := s.node.Status()
		d.Executed = status.Executed
		d.Idle = status.PendingInstances == 0 && status.Executed.Equal(status.HighestSlots)
		hash := sha256.New()
		var length [8]byte
		add := func(b []byte) {
			binary.BigEndian.PutUint64(length[:], uint64(len(b)))
			hash.Write(length[:])
			hash.Write(b)
		}
		err = s.store.Scan(nil, nil, func(key, value []byte) error {
			add(key)
			add(value)
			return nil
		})
		hash.Sum(d.State[:0])
	})
	return d, err
}

// addComparison adds the result of the last comparison to a status, with a warning if the states differ.
func (s *Server) addComparison(status *Status, c *replica.Comparison) {
	if c.Snapshot.IsZero() {
		return
	}
	status.Comparison = &clients.ComparisonStatus{
		AgeMS: (s.now() - c.ReportedAt).Milliseconds(), Checksum: fmt.Sprintf("%016x", c.Sum),
		Equal: c.EqualVoters, Different: c.DifferentVoters, Majority: c.InMajority,
	}
	switch {
	case !c.InMajority:
		status.Warnings = append(status.Warnings, fmt.Sprintf("the data of replicas %d differs from the data here, and "+
			"no majority agrees: see \"The replicas have different data\" in docs/operations.md", c.DifferentVoters))
	case len(c.DifferentVoters) > 0:
		status.Warnings = append(status.Warnings,
			fmt.Sprintf("the data of replicas %d differs from that of the majority: replace them", c.DifferentVoters))
	}
}
