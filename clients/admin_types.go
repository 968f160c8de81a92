package clients

import "github.com/epaxos/epaxos/api"

// The types of Admin. Package api describes their fields and methods.
type (
	// Members are the members of the cluster in one epoch. To change them, pass a changed copy to Admin.ChangeMembers.
	Members = api.Members
	// Member is a voter or a learner.
	Member = api.Member
	// Revocation revokes the certificates of replicas with a name that became valid before a time.
	Revocation = api.Revocation
	// LocalPrefix names the voters that serve linearizable reads of a prefix without asking other replicas.
	LocalPrefix = api.LocalPrefix
	// WaitingReplica is a replica with an empty directory that has asked a member to let it join.
	WaitingReplica = api.WaitingReplica
	// User contains the rights of a user, whose name is the one in the client's certificate.
	User = api.User
	// CallRight lets a user call one command on the keys with a prefix.
	CallRight = api.CallRight

	// Status describes a replica and its peers. `epaxos status` prints it as JSON.
	Status = api.Status
	// Diagnosis says whether writes work, why not, and what to do. See api.Diagnose.
	Diagnosis = api.Diagnosis
	// Role is the role of a replica in the cluster.
	Role = api.Role
	// PeerStatus describes the connection to another replica.
	PeerStatus = api.PeerStatus
	// LagStatus describes how far a voter is behind a replica.
	LagStatus = api.LagStatus
	// TransferStatus describes the state transfers from and to other replicas.
	TransferStatus = api.TransferStatus
	// SnapshotStatus describes a snapshot that can be read at a replica.
	SnapshotStatus = api.SnapshotStatus
	// QuotaStatus says how much of the quota of a user is used.
	QuotaStatus = api.QuotaStatus
	// FunctionStatus counts how often the function of an application's command has failed or hung.
	FunctionStatus = api.FunctionStatus
	// ComparisonStatus is the result of the last comparison of the voters' data.
	ComparisonStatus = api.ComparisonStatus

	// CommandInfo describes where a command has spent its time. `epaxos slow` and `epaxos explain` print it.
	CommandInfo = api.CommandInfo
	// WaitInfo describes a command that another one has waited for.
	WaitInfo = api.WaitInfo
	// Phase is a step of a write at the replica that leads it.
	Phase = api.Phase
)

// The possible roles.
const (
	RoleJoining = api.RoleJoining // it has no state yet
	RoleVoter   = api.RoleVoter
	RoleLearner = api.RoleLearner
	RoleRemoved = api.RoleRemoved
)

// The phases, in their order.
const (
	PhaseQueue     = api.PhaseQueue
	PhaseSync      = api.PhaseSync
	PhaseVotes     = api.PhaseVotes
	PhaseExecution = api.PhaseExecution
	PhaseReply     = api.PhaseReply
)

// Phases contains all phases in their order.
var Phases = api.Phases
