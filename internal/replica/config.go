package replica

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// What a node gets from its caller: its identity, its store, its limits, and functions for all that it cannot do
// itself, such as writing in the background. The server and the simulator supply different ones, and so run the same
// node.

// Config configures a node.
type Config struct {
	ID          epaxos.ReplicaID
	Incarnation uint64 // random ID of the data directory
	// SigningKey signs the log positions that are sent to peers. It is kept in the data directory, so that an old copy
	// of the directory recognizes the later positions as its own (rule S8).
	SigningKey [32]byte
	Cluster    [16]byte
	// Members are the members of the first epoch. If the store contains those of a later epoch, these are used instead. If
	// the replica is not a member and has no state yet, it is joining, and requests the state from these members.
	Members          wire.Members
	NewCore          func(epaxos.Membership) (*epaxos.Replica, error) // called in each epoch as a voter
	Store            storage.Store                                    // the log and state that the last run has left
	Machine          *state.Machine
	WriteBackDelay   time.Duration    // the longest time that a record waits if no message or decision relies on it
	Compaction       CompactionConfig // zero values are defaults
	Transfer         TransferConfig   // zero values are defaults
	Snapshots        snapshots.Config // zero values are defaults
	Watches          WatchConfig      // zero values are defaults
	Journal          JournalConfig    // the zero value keeps no files
	Expiry           ttl.Config       // zero values are defaults
	CacheBytes       int              // size of the cache for saved keys; 0 is state.CacheBytesDefault
	FormatMax        uint32           // the highest format level that this replica supports; 0 is wire.Format
	TombstonesMax    int              // tombstones at which a collection begins; 0 is TombstonesMax
	TurnWork         uint64           // limits the work of a turn, in units of state.State.Work; 0 is TurnWork
	UnsavedBytesMax  int              // unsaved writes at which execution stops for a save; 0 is UnsavedBytesMax
	UnsavedWritesMax int              // the same limit for their number; 0 is UnsavedWritesMax
	// SessionsMax limits the number of sessions, and that of leases. 0 is sessions.DefaultCountMax.
	SessionsMax            int
	RecordedResultBytesMax int           // recorded results of one user; 0 is sessions.RecordedResultBytesMax
	KeyLifetime            time.Duration // how long an idempotency key counts; 0 is sessions.KeyLifetime
	// RetainBytes limits the memory for commands that some voter has not executed (rule M16). 0 is RetainBytes.
	RetainBytes int
	// Budgets must be the same on all replicas. The zero value is state.DefaultBudgets.
	Budgets state.Budgets
	// ComparePeriod is the time between two comparisons of the voters' states. With 0, this replica takes no part.
	ComparePeriod time.Duration
	// ReserveBytes is the free disk space below which Store saves nothing. The node refuses new data at twice as much
	// plus the headroom of the store (rule U10). Zero disables this.
	ReserveBytes uint64
	// IsolationTimeout is the time without replies from a quorum after which a voter refuses requests (rule L16). Zero
	// disables this, and also the refusals of a voter that is catching up (rule L18).
	IsolationTimeout time.Duration
	// AsksForLineages promises a call of NoteLineages soon after the start. Until then, probation only ends if all
	// voters have sent hellos, so that a quorum of a superseded lineage serves nothing when its machines boot.
	AsksForLineages bool
	// ConfirmCopy is set if Store may be a copy, and otherwise nil. Probation then lasts until all voters have sent hellos
	// (rule S8), and ends with a call of ConfirmCopy. The replica stops if that fails.
	ConfirmCopy func() error
	// StartWrite receives the disk write of a save. The caller must run it once, in any goroutine, and then call Saved.
	// If StartWrite is nil, Save waits for the disk.
	StartWrite func(write func())
	// Runner runs the functions of calls. If it is nil, the node runs them itself.
	Runner calls.Runner
	// Build names this program in the history of the calls whose functions it runs (rule H16). It may be empty.
	Build string
	// IsAwaited reports whether there is still a client waiting for the response to a read. If there isn't, the read is
	// skipped. If IsAwaited is nil, no read is skipped.
	IsAwaited func(epaxos.ProposalID) bool
	// OnReadProposed is called when a read has become a command (rule Q2). It must not use the node, and may be nil.
	OnReadProposed func(now time.Duration, read epaxos.ProposalID)
	// Stopwatch returns a monotonic time, by which a turn limits its commands, reads and polls. If it is nil, only
	// estimates of their work count, and the node is deterministic.
	Stopwatch func() time.Duration
	// Charge receives the time that the replica has spent for a user (rule U8). It must not use the node, and may be nil.
	Charge func(user string, took time.Duration)
	Trace  func(line string) // receives one line for each message and record; may be nil
	// WrapCore is nil in production. The simulator uses it to observe each epoch, and experiments use it to run other
	// protocols (decision "Other protocols on the same replica"). The arguments are still used for what is specific to
	// EPaxos*: membership changes and log compaction. For other protocols, Compaction must be NoCompaction and
	// IsolationTimeout 0.
	WrapCore func(*epaxos.Replica, *graph.Graph, *state.State) (Core, Order, error)
}

// Core decides the commands of an epoch. It is the *epaxos.Replica itself, unless Config.WrapCore returns something
// else.
type Core interface {
	Propose(now time.Duration, id epaxos.ProposalID, request epaxos.Request, footprint epaxos.Footprint) error
	Cancel(id epaxos.ProposalID) bool
	Read(now time.Duration, id epaxos.ProposalID, footprint epaxos.Footprint)
	Step(now time.Duration, e epaxos.Envelope)
	Suspect(now time.Duration, id epaxos.ReplicaID, suspected bool)
	Tick(now time.Duration)
	HasReady() bool
	Ready() epaxos.Ready
	ReadyEarly(saved epaxos.Saved) epaxos.Ready
	Quiet() bool
	Restore(record epaxos.Record) error
	Restored(now time.Duration) error
	Stats() epaxos.Stats
	HighestSlots() epaxos.Dependencies
}

// Order receives the decisions and returns the next command to execute. It is the *graph.Graph itself, unless
// Config.WrapCore returns something else.
type Order interface {
	Commit(id epaxos.InstanceID, command *epaxos.Command, deps epaxos.Dependencies)
	Peek() *graph.Vertex
	Pop() *graph.Vertex
}
