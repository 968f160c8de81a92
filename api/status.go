package api

import (
	"fmt"
	"slices"
	"time"
)

// Status describes a replica and its peers. It can be up to half a second old. `epaxos status` prints it as JSON.
type Status struct {
	Replica    ReplicaID `json:"replica"`
	Name       string    `json:"name,omitempty"`
	Cluster    string    `json:"cluster"` // the name in its certificates
	Version    string    `json:"version"` // version of the program
	Build      string    `json:"build"`   // the beginning of the SHA-256 of its file
	Time       time.Time `json:"time"`    // clock of the replica, when it created this status
	Role       Role      `json:"role"`
	Members    Members   `json:"members"`
	Formats    []uint32  `json:"formats"`            // lowest and highest supported format level
	Commands   []string  `json:"commands,omitempty"` // the application's commands that can be called
	Admitted   bool      `json:"admitted"`           // whether the probation after its start has ended
	Isolated   bool      `json:"isolated"`           // whether no quorum replies, so it refuses requests that need one
	Rejoining  bool      `json:"rejoining"`          // whether it refuses these requests until it has caught up
	DiskFull   string    `json:"no_room,omitempty"`  // why the replica rejects writes
	UptimeMS   int64     `json:"uptime_ms"`
	HangsMS    int64     `json:"hangs_ms,omitempty"` // for how long it has done nothing; the other fields are as old
	BusyMS     int64     `json:"busy_ms,omitempty"`  // like HangsMS, but it waits for a long save that makes progress
	SlownessMS int64     `json:"slowness_ms"`        // delay of each write due to being much slower than its peers, or 0
	FastQuorum int       `json:"fast_quorum"`
	SlowQuorum int       `json:"slow_quorum"`
	HasGrants  bool      `json:"has_grants"`  // whether it is a local reader with enough read grants
	LocalReads uint64    `json:"local_reads"` // linearizable reads that it has served by itself since its start
	// The voter that leads the writes of contended keys, if any. Five or seven voters also have deputies.
	Anchor   ReplicaID   `json:"anchor,omitempty"`
	Deputies []ReplicaID `json:"deputies,omitempty"`
	// Home is the voter that leads these writes now. It is the anchor, unless that or a deputy has a problem.
	Home ReplicaID `json:"home,omitempty"`
	// LossPercent is the share of its packets that this voter loses, if it loses many more than the others. Otherwise, it
	// is 0. Peers has the loss of each link.
	LossPercent int `json:"loss_percent,omitempty"`
	// Counters of the current epoch. Lists have one entry per voter, in the order of Members.Voters.
	Executed     []uint64 `json:"executed"`  // contiguous executed prefix of each column
	HighestSlots []uint64 `json:"tops"`      // highest known slot of each column
	Pending      int      `json:"pending"`   // committed instances that wait for their dependencies
	Led          uint64   `json:"led"`       // commands that this replica has led
	Fast         uint64   `json:"fast"`      // commits on the fast path
	Slow         uint64   `json:"slow"`      // commits on the slow path
	Forwarded    uint64   `json:"forwarded"` // requests sent to the home of a contended key
	Recoveries   uint64   `json:"recoveries"`
	NoOps        uint64   `json:"no_ops"`
	ReaderWaits  uint64   `json:"reader_waits"` // commands that had a quorum and waited for a local reader
	InFlight     int      `json:"in_flight"`
	Queued       int      `json:"queued"`
	Takes        uint64   `json:"takes"`       // requests for which this replica has chosen jobs
	EmptyTakes   uint64   `json:"empty_takes"` // those of them for which it has found none
	Watches      int      `json:"watches"`
	Sessions     int      `json:"sessions"`      // open sessions without leases
	ExpiringKeys int      `json:"expiring_keys"` // keys with a TTL; 0 on a learner
	Leases       int      `json:"leases"`
	RecentBytes  int      `json:"journal_bytes"`
	Malformed    uint64   `json:"malformed"`
	Groups       uint64   `json:"groups"`
	// These describe the changes on disk, which watches, history and undo read.
	JournalDiskBytes uint64 `json:"journal_disk_bytes"`
	JournalAgeMS     int64  `json:"journal_age_ms"`   // age of the oldest change in the journal
	JournalIsShort   bool   `json:"journal_is_short"` // whether the journal is full, and covers less than an hour
	JournalGaps      uint64 `json:"journal_gaps"`     // failed writes and reads since the start
	// These fields show which part of the log can be truncated (docs/internals/protocol, section K).
	Stable        []uint64         `json:"stable"`      // prefix of each column that every replica has executed durably
	Truncated     []uint64         `json:"truncated"`   // part of Stable that every replica knows to be stable
	GroupFirst    uint64           `json:"group_first"` // oldest group of the log
	LogBytes      uint64           `json:"log_bytes"`
	Collectable   int              `json:"collectable"`      // number of log groups that can be deleted now
	HeldBy        ReplicaID        `json:"held_by"`          // the replica that is farthest behind; 0 if there is none
	HeldInstances uint64           `json:"held_instances"`   // instances that HeldBy has not executed durably
	HeldMS        int64            `json:"held_progress_ms"` // time since the last progress of HeldBy
	Lags          []LagStatus      `json:"lags,omitempty"`   // one entry for each other voter
	Transfer      TransferStatus   `json:"transfer"`
	Snapshots     []SnapshotStatus `json:"snapshots,omitempty"` // snapshots that can be read here
	RetainedBytes uint64           `json:"retained_bytes"`      // memory for commands that some voter has not executed
	OldStateBytes uint64           `json:"old_state_bytes"`     // disk space for old states that members need
	Scrubs        uint64           `json:"scrubs"`              // finished checks of all data on disk since the start
	ScrubbedMS    int64            `json:"scrubbed_ms"`         // time since the last scrub
	StateBytes    uint64           `json:"state_bytes"`         // size of all keys and values, as in a backup
	DiskBytes     uint64           `json:"disk_bytes"`
	DiskFree      uint64           `json:"disk_free"`
	// DiskFreeMin is the DiskFree below which the replica refuses new data. It grows with the data.
	DiskFreeMin uint64 `json:"disk_free_min,omitempty"`
	// DiskLow is set if the replica refuses new data, because its disk or that of a voter that it needs is nearly full.
	DiskLow bool `json:"disk_low,omitempty"`
	// LowDisks contains the voters whose own disk is nearly full, as far as they have told this replica.
	LowDisks []ReplicaID `json:"low_disks,omitempty"`
	// QuietVoters contains the voters that have not reported their progress lately. A voter that is connected is quiet
	// while it cannot vote, for example because its disk is full.
	QuietVoters []ReplicaID `json:"quiet_voters,omitempty"`
	// Diagnosis says whether writes work, as far as this replica knows.
	Diagnosis Diagnosis `json:"diagnosis,omitzero"`
	// Comparison is nil until the replica has compared its data with that of the other voters.
	Comparison *ComparisonStatus `json:"comparison,omitempty"`
	// LastBackup is when a client last reported a complete backup of the cluster. It is zero if none has since the cluster
	// was formed or restored, and below format level 5.
	LastBackup time.Time `json:"last_backup,omitzero"`
	// AgreedTime is the time by the clocks of a majority of the voters, or zero if the replica does not know it.
	AgreedTime time.Time `json:"agreed_time,omitzero"`

	// CertificateExpiry is when the certificate of the replica or that of its authority expires, whichever is first.
	CertificateExpiry time.Time    `json:"certificate_expiry"`
	Warnings          []string     `json:"warnings,omitempty"` // other problems that an operator should fix
	Peers             []PeerStatus `json:"peers"`
	// Quotas contains the users with a quota. Only an administrator sees those of other users.
	Quotas []QuotaStatus `json:"quotas,omitempty"`
	// Functions has an entry for each of the application's commands (see package commands) whose Go function has failed or
	// hung at this replica since its start.
	Functions []FunctionStatus `json:"functions,omitempty"`

	// Waiting contains the empty replicas that have asked this one to let them join.
	Waiting []WaitingReplica `json:"waiting,omitempty"`
}

// SnapshotStatus describes a snapshot that can be read at this replica.
type SnapshotStatus struct {
	ID     string `json:"id"`      // empty for the state that a stale backup reads
	LeftMS int64  `json:"left_ms"` // remaining time
	Bytes  uint64 `json:"bytes"`   // bytes saved since the snapshot, which cannot be deleted yet
}

// ComparisonStatus is the result of the last comparison that found a majority or a difference. Voters that have not
// reported their checksum are in neither list.
type ComparisonStatus struct {
	AgeMS     int64       `json:"age_ms"`
	Checksum  string      `json:"checksum"`            // checksum of this replica's data, in hexadecimal
	Equal     []ReplicaID `json:"equal"`               // voters with the same checksum, including this one
	Different []ReplicaID `json:"different,omitempty"` // voters with another checksum
	Majority  bool        `json:"majority"`            // whether Equal is a majority of the voters
}

// LagStatus describes how far a voter is behind this replica.
type LagStatus struct {
	Replica    ReplicaID `json:"replica"`
	Instances  uint64    `json:"instances"`   // instances that it has not executed durably
	ProgressMS int64     `json:"progress_ms"` // time since its last progress
}

// PeerStatus describes the connection to another replica.
type PeerStatus struct {
	Replica   ReplicaID `json:"replica"`
	Name      string    `json:"name,omitempty"`
	Addr      string    `json:"addr"`
	Up        bool      `json:"up"`
	Suspected bool      `json:"suspected"`
	RTTMicros int64     `json:"rtt_us"` // smoothed; 0 if unknown
	Dropped   uint64    `json:"dropped"`
	SentBytes uint64    `json:"sent_bytes"` // bytes passed to QUIC, including heartbeats
	LastError string    `json:"last_error,omitempty"`

	Connections int     `json:"connections"` // number of connections for sending; more than one if packets are lost
	LossRatio   float64 `json:"loss_ratio"`  // the part of the packets that was lost in the last seconds, from 0 to 1
	SentPackets uint64  `json:"sent_packets"`
	LostPackets uint64  `json:"lost_packets"`
}

// Behind returns the number of instances that are known to the replica but have not been executed yet.
func (s *Status) Behind() uint64 {
	var sum uint64
	for column := range min(len(s.Executed), len(s.HighestSlots)) {
		if s.HighestSlots[column] > s.Executed[column] {
			sum += s.HighestSlots[column] - s.Executed[column]
		}
	}
	return sum
}

// IsCatchingUp reports whether the replica is a voter that receives a state or changes, or merges them. It cannot vote
// meanwhile.
func (s *Status) IsCatchingUp() bool {
	return s.Role == RoleVoter && (s.Transfer.Source != 0 || s.Transfer.IsMerging())
}

// NotReady returns the reason why the replica is currently unable to serve requests, or an empty string if it is
// ready.
func (s *Status) NotReady() string {
	switch {
	case s.HangsMS > 0:
		return string(StateHangs)
	case s.Transfer.IsMerging():
		return string(StateCatchingUp)
	case s.BusyMS > 0 && !s.IsCatchingUp():
		return string(StateBusy)
	case s.DiskFull != "":
		return string(StateDiskFull)
	case s.Role == RoleJoining, s.Role == RoleRemoved:
		return string(s.Role)
	case s.IsCatchingUp(), s.Rejoining && !s.Isolated:
		return string(StateCatchingUp)
	case !s.Admitted:
		return string(StateProbation)
	case s.Isolated, s.Role == RoleVoter && !s.reachesQuorum():
		return string(StateNoQuorum)
	}
	return ""
}

// A learner has caught up if its state is at most learnerLagMax old. Any replica must also have at most
// backlogInstancesMax instances left to execute.
const (
	learnerLagMax       = 2 * time.Second
	backlogInstancesMax = 10_000 // instances
)

// NotCaughtUp describes what the replica still has to fetch or execute. It returns "" if it has caught up.
func (s *Status) NotCaughtUp() string {
	switch {
	case s.Transfer.Progress() != "":
		return s.Transfer.Progress()
	case s.Role == RoleJoining && s.Transfer.Failed != "":
		return "has no state yet: " + s.Transfer.Failed
	case s.Role == RoleJoining:
		return "has no state yet"
	case s.Role == RoleVoter && !s.Admitted:
		return "waits for a quorum"
	case s.Role == RoleLearner && s.Transfer.LagMS > learnerLagMax.Milliseconds():
		return fmt.Sprintf("is %v behind", time.Duration(s.Transfer.LagMS)*time.Millisecond)
	case s.Behind() > backlogInstancesMax:
		return fmt.Sprintf("still has to execute about %d instances", s.Behind())
	}
	return ""
}

// IsConnectedTo reports whether the replica has a connection to another one, and has heard from it recently.
func (s *Status) IsConnectedTo(id ReplicaID) bool {
	return slices.ContainsFunc(s.Peers, func(p PeerStatus) bool { return p.Replica == id && p.Up && !p.Suspected })
}

// reachesQuorum reports whether the replica is connected to enough voters to commit commands.
func (s *Status) reachesQuorum() bool {
	connected := 0
	for _, voter := range s.Members.Voters {
		if voter.Replica == s.Replica || s.IsConnectedTo(voter.Replica) {
			connected++
		}
	}
	return connected >= s.SlowQuorum
}

// Role is the role of a replica in the cluster.
type Role string

// The possible roles.
const (
	RoleJoining Role = "joining" // it has no state yet
	RoleVoter   Role = "voter"
	RoleLearner Role = "learner"
	RoleRemoved Role = "removed"
)

// TransferStatus describes the state transfers from and to other replicas.
type TransferStatus struct {
	Source      ReplicaID `json:"source,omitempty"` // the replica that sends its state to this one at present
	Full        bool      `json:"whole,omitempty"`  // whether the whole state is sent, not only the changes
	Bytes       uint64    `json:"bytes,omitempty"`  // size of the current transfer, or else of the last one
	TotalBytes  uint64    `json:"total,omitempty"`  // estimated size at the end of the current transfer
	Keys        uint64    `json:"keys,omitempty"`   // number of keys in that transfer
	Rate        uint64    `json:"rate,omitempty"`   // bytes per second of that transfer
	Rounds      uint64    `json:"rounds,omitempty"` // number of finished transfers since the start
	Failed      string    `json:"failed,omitempty"` // why the last transfer failed
	LagGroups   uint64    `json:"lag_groups"`       // for learners: how many log groups the state is behind its source
	LagMS       int64     `json:"lag_ms"`           // for learners: maximum age of the state
	ServedBytes uint64    `json:"served_bytes"`     // bytes sent to others since the start

	// These are set while the replica is busy merging the changes that it has received. See Status.BusyMS.
	MergedBytes     uint64 `json:"merged_bytes,omitempty"`
	MergeTotalBytes uint64 `json:"merge_total_bytes,omitempty"`
}

// IsMerging reports whether the replica has received all changes, and is busy merging them with its state.
func (t *TransferStatus) IsMerging() bool { return t.MergeTotalBytes > 0 }

// Progress describes the current transfer for people, with its size, its rate and the time left. It returns an empty
// string if there is none, or if it is just the regular update of a learner.
func (t *TransferStatus) Progress() string {
	const mib = 1 << 20
	if t.IsMerging() {
		return fmt.Sprintf("merges the changes that it has received: %d of %d MiB", t.MergedBytes/mib, t.MergeTotalBytes/mib)
	}
	if t.Source == 0 || t.LagMS > 0 && t.LagMS <= learnerLagMax.Milliseconds() {
		return ""
	}
	what := "changes"
	if t.Full {
		what = "state"
	}
	if t.Rate == 0 {
		return fmt.Sprintf("waits for replica %d to send its state", t.Source)
	}
	if t.Bytes < min(mib, t.TotalBytes/10) { // too early for an estimate
		return fmt.Sprintf("begins to receive the %s of replica %d: about %d MiB", what, t.Source, t.TotalBytes/mib)
	}
	left := time.Duration((max(t.TotalBytes, t.Bytes)-t.Bytes)/t.Rate+1) * time.Second
	return fmt.Sprintf("receives the %s of replica %d: %d of about %d MiB at %.1f MiB/s, %v left", what, t.Source,
		t.Bytes/mib, t.TotalBytes/mib, float64(t.Rate)/mib, left)
}

// WaitingReplica is a replica with an empty directory that has asked a member to let it join.
type WaitingReplica struct {
	Name        string `json:"name"`
	Addr        string `json:"addr"`
	Incarnation string `json:"incarnation"`
	Refusal     string `json:"refusal,omitempty"`   // why it cannot be approved, and what to do
	Temporary   bool   `json:"temporary,omitempty"` // whether the refusal ends by itself within seconds
}

// FunctionStatus counts how often the function of an application's command has failed or hung.
type FunctionStatus struct {
	Command  string `json:"command"`
	Failures uint64 `json:"failures"`            // calls that have failed for another reason than a commands.Error
	FailedMS int64  `json:"failed_ms,omitempty"` // time since the last of them
	Hanging  int    `json:"hanging,omitempty"`   // runs of its function that are overdue, and have not ended
}

// QuotaStatus says how much of the quota of a user is used.
type QuotaStatus struct {
	User      string `json:"user"`
	Bytes     uint64 `json:"bytes"`
	UsedBytes uint64 `json:"used_bytes"`
}
