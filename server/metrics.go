package server

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/internal/wire"
)

// The metrics that are computed from the status, as one table. So Prometheus and "epaxos status" always show the same
// numbers, and a scrape needs nothing from the event loop. The other metrics are in instruments.go.

// Collector returns the metrics of the replica, which can be registered with Prometheus. They are listed in
// docs/metrics.md. A scrape just reads the published status, so it does not disturb the replica.
func (s *Server) Collector() prometheus.Collector { return collector{s} }

type collector struct{ server *Server }

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) {
	for _, one := range c.server.instruments.all() {
		one.Describe(to)
	}
	for i := range metrics {
		to <- metrics[i].desc
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	for _, one := range c.server.instruments.all() {
		one.Collect(to)
	}
	status := c.server.Status()
	for i := range metrics {
		m := &metrics[i]
		m.read(&status, func(value float64, labels ...string) {
			to <- prometheus.MustNewConstMetric(m.desc, m.kind, value, labels...)
		})
	}
}

// metric is a Prometheus metric that is computed from the Status. read emits one value for each set of labels.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	read func(s *Status, emit emitFunc)
}

type emitFunc func(value float64, labels ...string)

func gauge(name, help string, read func(*Status, emitFunc), labels ...string) metric {
	return metric{prometheus.NewDesc("epaxos_"+name, help, labels, nil), prometheus.GaugeValue, read}
}

func counter(name, help string, read func(*Status, emitFunc), labels ...string) metric {
	m := gauge(name, help, read, labels...)
	m.kind = prometheus.CounterValue
	return m
}

// perFunction returns a metric.read function that emits one value for each command that has failed or hung.
func perFunction(value func(*api.FunctionStatus) float64) func(*Status, emitFunc) {
	return func(s *Status, emit emitFunc) {
		for i := range s.Functions {
			emit(value(&s.Functions[i]), s.Functions[i].Command)
		}
	}
}

// singleValue returns a metric.read function that emits one value without labels.
func singleValue[T int | int64 | uint64](value func(*Status) T) func(*Status, emitFunc) {
	return func(s *Status, emit emitFunc) { emit(float64(value(s))) }
}

// boolValue returns a metric.read function that emits 1 if the condition is true, and 0 otherwise.
func boolValue(condition func(*Status) bool) func(*Status, emitFunc) {
	return func(s *Status, emit emitFunc) { emit(oneIf(condition(s))) }
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

// perPeer returns a metric.read function that emits one value for each peer, labelled with its ID and name.
func perPeer(value func(*api.PeerStatus) float64) func(*Status, emitFunc) {
	return func(s *Status, emit emitFunc) {
		for i := range s.Peers {
			emit(value(&s.Peers[i]), fmt.Sprint(s.Peers[i].Replica), s.Peers[i].Name)
		}
	}
}

// perVoter is like perPeer for the lag of each other voter.
func perVoter(value func(*api.LagStatus) float64) func(*Status, emitFunc) {
	return func(s *Status, emit emitFunc) {
		for i := range s.Lags {
			emit(value(&s.Lags[i]), fmt.Sprint(s.Lags[i].Replica), nameOf(&s.Members, s.Lags[i].Replica))
		}
	}
}

var metrics = []metric{
	gauge("role", "1 for the current role of this replica, 0 for the others.", func(s *Status, emit emitFunc) {
		roles := []api.Role{api.RoleJoining, api.RoleVoter, api.RoleLearner, api.RoleRemoved}
		for _, role := range roles {
			emit(oneIf(s.Role == role), string(role))
		}
	}, "role"),
	gauge("admitted", "Whether this replica has been connected to a quorum since it started.",
		boolValue(func(s *Status) bool { return s.Admitted })),
	gauge("ready", "Whether this replica can serve requests now. /readyz says why not.",
		boolValue(func(s *Status) bool { return s.NotReady() == "" })),
	gauge("writes", "1 for the state of writes in the cluster, as far as this replica knows: they work, are refused "+
		"for lack of disk space, are blocked for lack of a quorum, or it is unknown.", func(s *Status, emit emitFunc) {
		for _, state := range []api.Writes{api.WritesWork, api.WritesRefused, api.WritesBlocked, api.WritesUnknown} {
			emit(oneIf(s.Diagnosis.Writes == state), string(state))
		}
	}, "state"),
	gauge("disk_full", "Whether this replica has stopped working because its disk is full. It refuses new data earlier.",
		boolValue(func(s *Status) bool { return s.DiskFull != "" })),
	gauge("warnings", "Number of other problems that an operator should fix. \"epaxos status\" prints them.",
		singleValue(func(s *Status) int { return len(s.Warnings) })),
	gauge("epoch", "Number of membership changes, plus one.",
		singleValue(func(s *Status) uint64 { return s.Members.Epoch })),

	counter("commands_total",
		"Commands that this replica has led, by the number of round trips: fast is one, slow is two or more.",
		func(s *Status, emit emitFunc) { emit(float64(s.Fast), "fast"); emit(float64(s.Slow), "slow") }, "path"),
	counter("requests_forwarded_total",
		"Requests that this replica has forwarded to another one, because several regions write their keys.",
		singleValue(func(s *Status) uint64 { return s.Forwarded })),
	counter("local_reads_total", "Linearizable reads that this replica has served without asking other replicas.",
		singleValue(func(s *Status) uint64 { return s.LocalReads })),
	counter("local_reader_waits_total", "Commands that had a quorum at this replica, and waited for a local reader.",
		singleValue(func(s *Status) uint64 { return s.ReaderWaits })),
	gauge("local_reader", "Whether this replica is a local reader of any prefix.",
		boolValue(func(s *Status) bool { return s.Members.IsLocalReader(s.Replica) })),
	gauge("local_reader_has_grants", "Whether this replica is a local reader with enough read grants to serve reads.",
		boolValue(func(s *Status) bool { return s.HasGrants })),
	gauge("slowness_seconds", "Additional time of a write here if this replica is much slower than the others, or 0.",
		func(s *Status, emit emitFunc) { emit(float64(s.SlownessMS) / 1000) }),
	gauge("loss_ratio", "The part of its packets that this voter loses if that is much more than at the others, or 0.",
		func(s *Status, emit emitFunc) { emit(float64(s.LossPercent) / 100) }),
	gauge("busy_key_role", "1 for the anchor, each deputy, and the home, which leads the keys that several regions write.",
		anchorRoles, "role", "name"),
	gauge("commands_in_flight", "Commands that this replica leads and has not executed.",
		singleValue(func(s *Status) int { return s.InFlight })),
	gauge("requests_queued", "Requests that wait because of limits.in_flight or limits.in_flight_per_key.",
		singleValue(func(s *Status) int { return s.Queued })),
	gauge("commands_waiting", "Committed commands that wait for earlier commands on the same keys.",
		singleValue(func(s *Status) int { return s.Pending })),
	gauge("commands_behind", "Known commands that this replica has not executed.",
		singleValue(func(s *Status) uint64 { return s.Behind() })),
	counter("recoveries_total", "Commands of failed or slow replicas that this replica has finished for them.",
		singleValue(func(s *Status) uint64 { return s.Recoveries })),
	counter("noops_total",
		"Commands of this replica that others cancelled in a recovery, and that it proposed again.",
		singleValue(func(s *Status) uint64 { return s.NoOps })),
	counter("malformed_messages_total", "Messages that no correct replica sends.",
		singleValue(func(s *Status) uint64 { return s.Malformed })),

	counter("job_takes_total", "Requests for which this replica has chosen jobs.",
		singleValue(func(s *Status) uint64 { return s.Takes })),
	counter("job_empty_takes_total", "Those of them for which it has found no job.",
		singleValue(func(s *Status) uint64 { return s.EmptyTakes })),

	gauge("watches", "Open watches, and processes that wait for jobs.",
		singleValue(func(s *Status) int { return s.Watches })),
	gauge("watch_journal_bytes", "Memory for recent changes, which watches read.",
		singleValue(func(s *Status) int { return s.RecentBytes })),
	gauge("journal_disk_bytes", "Size of the changes on disk, which watches, history and undo read.",
		singleValue(func(s *Status) uint64 { return s.JournalDiskBytes })),
	gauge("journal_age_seconds", "Age of the oldest change on disk.",
		singleValue(func(s *Status) int64 { return s.JournalAgeMS / 1000 })),
	counter("journal_gaps_total", "How often the journal could not be written, or a read of it met a damaged file.",
		singleValue(func(s *Status) uint64 { return s.JournalGaps })),
	gauge("sessions", "Open sessions of clients, without leases.", singleValue(func(s *Status) int { return s.Sessions })),
	gauge("leases", "Leases.", singleValue(func(s *Status) int { return s.Leases })),
	gauge("expiring_keys", "Keys with a TTL.", singleValue(func(s *Status) int { return s.ExpiringKeys })),
	gauge("snapshots", "Snapshots that clients can read.", singleValue(func(s *Status) int { return len(s.Snapshots) })),

	gauge("disk_used_bytes", "Size of the data directory.", singleValue(func(s *Status) uint64 { return s.DiskBytes })),
	gauge("disk_free_bytes", "Free space for the data directory.",
		singleValue(func(s *Status) uint64 { return s.DiskFree })),
	gauge("disk_free_min_bytes", "Free space below which this replica refuses new data.",
		singleValue(func(s *Status) uint64 { return s.DiskFreeMin })),
	gauge("log_bytes", "Size of the log records that some replica may still need.",
		singleValue(func(s *Status) uint64 { return s.LogBytes })),
	counter("log_groups_total", "Groups of records that were written to the log. Each group is synced together.",
		singleValue(func(s *Status) uint64 { return s.Groups })),
	counter("scrubs_total", "How often all data on disk was read and verified.",
		singleValue(func(s *Status) uint64 { return s.Scrubs })),
	gauge("data_mismatch", "Whether another voter had different data at the last comparison.",
		boolValue(func(s *Status) bool { return s.Comparison != nil && len(s.Comparison.Different) > 0 })),
	gauge("data_comparison_age_seconds", "Time since the last comparison of the voters' data, or since the start.",
		singleValue(func(s *Status) int64 {
			if s.Comparison == nil {
				return s.UptimeMS / 1000
			}
			return s.Comparison.AgeMS / 1000
		})),
	gauge("backup_timestamp_seconds", "Unix time of the cluster's last complete backup, or 0. It needs format level 5.",
		func(s *Status, emit emitFunc) {
			if s.Members.Format >= wire.FormatOfBackupRecords {
				emit(float64(max(s.LastBackup.Unix(), 0)))
			}
		}),
	gauge("certificate_expiry_timestamp_seconds",
		"Unix time at which the certificate of this replica or that of its authority expires, whichever is first.",
		singleValue(func(s *Status) int64 { return s.CertificateExpiry.Unix() })),
	gauge("hang_seconds", "For how long the replica has hung, or 0. Most other metrics stand still meanwhile.",
		singleValue(func(s *Status) int64 { return s.HangsMS / 1000 })),
	gauge("quota_used_ratio", "How much of its quota a user has used; writes are refused from 1 on.",
		func(s *Status, emit emitFunc) {
			for _, q := range s.Quotas {
				emit(float64(q.UsedBytes)/float64(q.Bytes), q.User)
			}
		}, "user"),
	counter("function_failures_total", "Calls that have failed because the function of their command has a bug or hangs.",
		perFunction(func(f *api.FunctionStatus) float64 { return float64(f.Failures) }), "command"),
	gauge("functions_hanging", "Runs of the function of a command that are overdue, and have not ended.",
		perFunction(func(f *api.FunctionStatus) float64 { return float64(f.Hanging) }), "command"),

	gauge("peer_up", "Whether this replica is connected to the peer and receives its heartbeats.",
		perPeer(func(p *api.PeerStatus) float64 { return oneIf(p.Up && !p.Suspected) }), "peer", "name"),
	gauge("peer_round_trip_seconds", "Smoothed round-trip time to the peer; 0 if it is unknown.",
		perPeer(func(p *api.PeerStatus) float64 { return float64(p.RTTMicros) / 1e6 }), "peer", "name"),
	counter("peer_sent_bytes_total", "Bytes sent to the peer.",
		perPeer(func(p *api.PeerStatus) float64 { return float64(p.SentBytes) }), "peer", "name"),
	gauge("peer_connections", "Connections on which this replica sends to the peer; more than one if packets are lost.",
		perPeer(func(p *api.PeerStatus) float64 { return float64(p.Connections) }), "peer", "name"),
	counter("peer_sent_packets_total", "Packets sent on these connections.",
		perPeer(func(p *api.PeerStatus) float64 { return float64(p.SentPackets) }), "peer", "name"),
	counter("peer_lost_packets_total", "Packets to the peer that the network has lost.",
		perPeer(func(p *api.PeerStatus) float64 { return float64(p.LostPackets) }), "peer", "name"),
	counter("peer_dropped_frames_total",
		"Batches of messages dropped because the queue to the peer was full or its connections ended.",
		perPeer(func(p *api.PeerStatus) float64 { return float64(p.Dropped) }), "peer", "name"),
	gauge("peer_behind_commands", "Commands that the peer has not executed durably, as far as this replica knows.",
		perVoter(func(l *api.LagStatus) float64 { return float64(l.Instances) }), "peer", "name"),
	gauge("peer_progress_age_seconds", "Time since the peer last made progress.",
		perVoter(func(l *api.LagStatus) float64 { return float64(l.ProgressMS) / 1e3 }), "peer", "name"),
}
