package server

import (
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/version"
	"github.com/epaxos/epaxos/internal/wire"
)

// Builds what "epaxos status", the metrics and the health checks show. The event loop publishes a new status twice per
// second, and other goroutines only read that. So asking costs the loop nothing, and still works while it hangs.

// Status describes a replica and its peers. It is at most half a second old.
type Status = api.Status

var programVersion = version.String()

// statusInterval is the maximum age of the published status.
const statusInterval = 500 * time.Millisecond

// Status returns the status of the replica. It does not block.
func (s *Server) Status() Status {
	status := *s.published.status.Load()
	status.Peers = nil
	status.AgreedTime, _ = s.agreedTime()
	s.explainOverdueStatus(&status)
	if s.host == nil {
		return status
	}
	for _, p := range s.host.Peers() {
		status.Peers = append(status.Peers, api.PeerStatus{
			Replica: p.Replica, Name: nameOf(&status.Members, p.Replica), Addr: p.Addr, Up: p.Up, Suspected: p.Suspected,
			RTTMicros: p.RTT.Microseconds(), Dropped: p.FramesDropped, SentBytes: p.BytesSent,
			Connections: p.Lanes, LossRatio: p.LossRatio, SentPackets: p.PacketsSent, LostPackets: p.PacketsLost,
			LastError: p.LastError,
		})
	}
	status.Waiting = s.candidateStatuses()
	status.Diagnosis = api.Diagnose(&status)
	return status
}

// StatusAge returns the time since the event loop last updated the status. If it is much more than a second, the
// replica serves nothing. Status.HangsMS and Status.BusyMS say whether it is stuck, or busy with a long save.
func (s *Server) StatusAge() time.Duration {
	return s.now() - time.Duration(s.published.status.Load().UptimeMS)*time.Millisecond
}

func nameOf(members *api.Members, id epaxos.ReplicaID) string {
	m, _, _ := members.Find(id)
	return m.Name
}

// statusJSON returns the status as a user may see it.
func (s *Server) statusJSON(user string) []byte {
	status := s.Status()
	if !s.published.isAdmin(user) {
		status.Quotas = slices.DeleteFunc(slices.Clone(status.Quotas), func(q api.QuotaStatus) bool { return q.User != user })
	}
	body, err := json.Marshal(status)
	if err != nil {
		return nil
	}
	return body
}

func (l *loop) publishStatusIfDue(now time.Duration) {
	last := l.published.status.Load()
	isOld := now.Milliseconds()-last.UptimeMS >= statusInterval.Milliseconds()
	readinessHasChanged := l.node.ProbationOver() != last.Admitted || l.node.CatchingUp() != last.Rejoining
	contactHasChanged := l.node.Isolated() != last.Isolated || l.node.HasGrants() != last.HasGrants
	if isOld || readinessHasChanged || contactHasChanged {
		l.publishStatus()
	}
}

// publishStatus builds the status that Server.Status returns, logs changed warnings, and reacts to lagging voters.
func (l *loop) publishStatus() {
	n := l.node.Status()
	usage := l.store.Usage()
	membership := n.Members.Membership()
	status := &Status{
		Replica: l.id, Role: api.Role(n.Role.String()), Members: membersStatus(&n.Members),
		Formats: []uint32{wire.FormatMin, l.config.formatMax()},
		Cluster: l.credential.Name.Cluster, Version: programVersion, Build: version.Build(), Time: time.Now(),
		Admitted: n.ProbationOver, DiskFull: n.DiskFullReason, UptimeMS: l.now().Milliseconds(),
		FastQuorum: membership.FastQuorum(), SlowQuorum: membership.SlowQuorum(),
		Anchor: n.Anchoring.Anchor, Deputies: n.Anchoring.Deputies, Home: n.Home,
		Pending: n.PendingInstances, Led: n.Stats.Led, Fast: n.Stats.FastCommits, Slow: n.Stats.SlowCommits,
		Forwarded: n.Stats.Forwarded, HasGrants: n.HasGrants, LocalReads: l.localReadCount, ReaderWaits: n.Stats.ReaderWaits,
		Recoveries: n.Stats.Recoveries, NoOps: n.Stats.NoOps, InFlight: n.Stats.InFlight, Queued: l.node.Queued(),
		Watches: n.OpenPolls, RecentBytes: n.RecentBytes, Sessions: n.Sessions, Leases: n.Leases,
		ExpiringKeys: n.ExpiringKeys, Takes: n.Choices, EmptyTakes: n.EmptyChoices,
		Malformed: n.Stats.Malformed, Groups: n.LastGroup, DiskBytes: usage.DiskBytes, DiskFree: usage.FreeBytes,
		StateBytes: l.store.StateBytes(),
		GroupFirst: n.FirstGroup, LogBytes: uint64(n.LogBytes), Collectable: n.ObsoleteGroups,
	}
	status.HeldBy, status.HeldInstances = n.LargestLag.Replica, n.LargestLag.Instances
	status.HeldMS = n.LargestLag.Duration.Milliseconds()
	status.Commands, status.Quotas = l.commandNames(), l.quotas()
	status.Queued += l.queue.Len()
	status.Name, status.Rejoining = l.dir.Record.Name, l.node.CatchingUp()
	status.Executed, status.HighestSlots = slotsAsNumbers(n.Executed), slotsAsNumbers(n.HighestSlots)
	status.Stable, status.Truncated = slotsAsNumbers(n.Watermarks.Stable), slotsAsNumbers(n.Watermarks.Truncated)
	for _, lag := range n.Watermarks.Lags {
		status.Lags = append(status.Lags, api.LagStatus{
			Replica: lag.Replica, Instances: lag.Instances, ProgressMS: lag.Duration.Milliseconds(),
		})
	}
	for _, snapshot := range n.Snapshots {
		id := wire.SnapshotID{LineageID: n.Members.LineageID, Instance: snapshot.ID}.String()
		if snapshot.ID == snapshots.StaleID {
			id = ""
		}
		status.Snapshots = append(status.Snapshots, api.SnapshotStatus{
			ID: id, LeftMS: snapshot.TimeLeft.Milliseconds(), Bytes: snapshot.BytesSavedSince,
		})
	}
	status.RetainedBytes, status.OldStateBytes = uint64(n.RetainedBytes), n.OldStateBytes
	status.Scrubs = l.published.scrubCount.Load()
	if status.Scrubs > 0 {
		status.ScrubbedMS = (l.now() - time.Duration(l.published.lastScrubEnd.Load())).Milliseconds()
	}
	if n.LastBackupUnixMillis > 0 {
		status.LastBackup = time.UnixMilli(int64(n.LastBackupUnixMillis)).UTC()
	}
	l.addComparison(status, &n.Comparison)
	status.Transfer = transferStatus(&n.Transfer)
	l.addDiagnosisInputs(status, &n, usage)
	l.addJournalStatus(status)
	l.addWarnings(status, &n)
	if before := l.published.status.Swap(status); before != nil {
		l.logWarnings(before.Warnings, status.Warnings)
		l.logAnchoring(before, status)
		l.logTransfer(&before.Transfer, &status.Transfer)
	} else {
		l.logWarnings(nil, status.Warnings)
	}
	l.warnAboutLag(l.now(), n.LargestLag)
}

// logTransfer logs the beginning and the end of a transfer. It omits short ones, such as the rounds of a learner.
func (l *loop) logTransfer(before, now *api.TransferStatus) {
	wasRunning, isRunning := before.Progress() != "", now.Progress() != ""
	isSameTransfer := before.Source == now.Source && before.Rounds == now.Rounds
	switch {
	case wasRunning && isRunning && isSameTransfer:
		return
	case wasRunning && now.Rounds > before.Rounds:
		l.log.Info("a state transfer has finished", "source", before.Source)
	case wasRunning:
		l.log.Info("a state transfer was given up", "source", before.Source, "reason", now.Failed)
	}
	if isRunning {
		l.log.Info("a state transfer has begun", "source", now.Source)
	}
}

func slotsAsNumbers(d epaxos.Dependencies) []uint64 {
	all := make([]uint64, len(d))
	for column, slot := range d {
		all[column] = uint64(slot)
	}
	return all
}

// StatusNow is like Status but updates the counters first, for measurements. If the replica has stopped, the last
// status is returned.
func (s *Server) StatusNow() Status {
	s.inbox.runOnLoop((*loop).publishStatus)
	return s.Status()
}

func membersStatus(m *wire.Members) api.Members {
	status := api.Members{
		Epoch: uint64(m.Epoch), F: m.F, E: m.E, Format: m.Format, NextReplica: m.NextReplica,
		LineageID: m.LineageID, Voters: memberStatuses(m.Voters), Learners: memberStatuses(m.Learners),
		PreferredAnchor: m.PreferredAnchor,
	}
	for _, l := range m.LocalReads {
		status.LocalReads = append(status.LocalReads, api.LocalPrefix{Prefix: l.Prefix, Readers: slices.Clone(l.Readers)})
	}
	for _, r := range m.Revocations {
		status.Revocations = append(status.Revocations,
			api.Revocation{Name: r.Name, NotBefore: time.Unix(int64(r.NotBefore), 0).UTC()})
	}
	return status
}

func memberStatuses(members []wire.Member) []api.Member {
	all := make([]api.Member, 0, len(members))
	for i := range members {
		m := &members[i]
		all = append(all, api.Member{
			Replica: m.Replica, Name: m.Name, Addr: m.Addr, Incarnation: strconv.FormatUint(m.Incarnation, 16),
		})
	}
	return all
}

func transferStatus(t *replica.TransferStatus) api.TransferStatus {
	return api.TransferStatus{
		Source: t.Source, Full: t.Full, Bytes: t.Bytes, TotalBytes: t.TotalBytes, Keys: t.Keys, Rate: t.BytesPerSecond,
		Rounds: t.CompletedRounds, Failed: t.LastError,
		LagGroups: t.LagGroups, LagMS: t.Lag.Milliseconds(), ServedBytes: t.SentBytes,
	}
}
