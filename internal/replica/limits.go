package replica

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// The limits of a node stand together here, with their reasons, because many of them depend on each other. The packages
// below this one have their own.

// A turn.

// TurnWork limits the work of a single call to Execute, in units of State.Work. The call also ends after
// turnTimeMax, because State.Work is only an estimate. The rest is left for the next turns (see Busy), so that the
// replica keeps responding to its peers. turnResultBytesMax limits the size of the results of that call.
const (
	TurnWork           = state.TurnWork
	turnTimeMax        = 10 * time.Millisecond
	turnResultBytesMax = 8 << 20
)

// UnsavedBytesMax is the size of unsaved writes at which execution stops. A save begins at half of it, so that the
// other half can be executed meanwhile. The writes exceed it by at most those of one command.
const UnsavedBytesMax = 4 << 20

// UnsavedWritesMax is the same limit for the number of writes. Each takes about 10 µs to save, however small it is, and
// votes wait for that save.
const UnsavedWritesMax = 8192

// DeferredBudgetFactor limits the sum of the budgets that a leader has in flight for deferred requests, as a multiple
// of the largest budget.
const DeferredBudgetFactor = 4

// quotaExcessMin is how far a user with a small quota may exceed it in order to finish work (rule U9). The requests
// that are in flight when a user reaches it can already add several times as much.
const quotaExcessMin = 16 << 20

// chosenKeyBytesMax limits the keys that a leader chooses for one command, like the payloads that share an instance.
const chosenKeyBytesMax = 64 << 10

// offerHorizon is longer than the pause between two ticks of a quiet replica, which would otherwise delay an offer.
const offerHorizon = time.Second

// Reads and watches.

// These limit the reads that are executed within the turn. Larger reads run in another goroutine.
const (
	inlineReadKeysMax  = 64
	inlineReadBytesMax = 2 * wire.ReadResultBytesMax // bytes read and returned
)

// turnReadBytesMax limits the results of the reads of all users in one turn. A write takes several turns, so it is
// delayed by the reads of each of them.
const turnReadBytesMax = 2 << 20

// readAttemptsMax is the number of times that a linearizable read requests a read point before it is turned into a
// command.
const readAttemptsMax = 3

// queryBytesMax limits the keys of a read that sends a query. A larger one is a command, because the queue for queries
// is small.
const queryBytesMax = 16 << 10

// snapshotReadTimeout is how long a read waits for this replica to execute its snapshot. After that, the client
// can try another replica.
const snapshotReadTimeout = time.Second

// RecentBytes is the default of WatchConfig.RecentBytes. It is enough for about 90,000 small changes.
const RecentBytes = 16 << 20

// pollsMaxDefault is the default of WatchConfig.PollsMax. Each waiting poll takes memory, and a change may wake all.
const pollsMaxDefault = 1 << 14

// waitingHistoriesMax limits the requests for history that wait for a save, because each save has to check all of them.
const waitingHistoriesMax = 1 << 10

// What is kept, and how it is freed.

// RetainBytes is the default of Config.RetainBytes. With less, shorter outages of a voter end in a state transfer.
const RetainBytes = 256 << 20

// With these defaults, the log covers a few seconds, and one turn in several hundred deletes groups.
const (
	compactionGroupsDefault = 256
	compactionBytesDefault  = 4 << 20
	segmentGroupsDefault    = 64
)

// These keep the work of a truncation small enough for one turn.
const (
	segmentBytes             = 1 << 20 // a segment of this size is complete, even if it has fewer groups
	rewriteRecordsMax        = 512     // records rewritten in one turn; a single group may exceed it
	executedAboveGapMax      = 4096    // do not compact if more instances than this were executed above an unexecuted one
	rewriteLookaheadSegments = 1024    // segments that worthRewriting examines
)

// TombstonesMax is the number of tombstones at which a collection begins. It is high, because a collection may have to
// raise the version floor, which makes all users wait.
const TombstonesMax = 1 << 16

// These are weights of tombstones (state.TombstoneWeight), as multiples of Config.TombstonesMax.
const (
	// collectStartWeightFactor begins a collection, however few the tombstones are. It stands for 256 MiB of keys.
	collectStartWeightFactor = 64
	// userTombstoneWeightFactor is what a user with a quota may have (rule U9). It must be enough to begin a collection.
	userTombstoneWeightFactor = 2 * collectStartWeightFactor
)

// A tombstone has the name of a deleted key, which may be the name of a person. So once a day, a round collects all of
// them, however few they are. The first such round comes sooner, or daily restarts would prevent it.
const (
	fullRoundInterval   = 24 * time.Hour
	firstFullRoundDelay = time.Hour
)

// These pace a collection. Each step is one command, so it must be short.
const (
	collectKeysPerStep  = 1 << 10 // keys examined in one step
	collectBytesPerStep = 256 << 10
	collectPause        = time.Second // pause between two rounds
	// Steps are collectStepInterval apart, because all replicas delete their keys on the event loop. To keep up with the
	// clients, a round may take further steps, up to earlyStepWeightFactor times the weight of the keys that they delete
	// meanwhile (state.TombstoneWeight).
	collectStepInterval   = 400 * time.Millisecond
	earlyStepWeightFactor = 4
	stepsPerTickMax       = 8                     // a busy replica has few ticks
	urgentStepInterval    = 50 * time.Millisecond // replaces collectStepInterval while new data is refused
)

// firstStateBatchBytes is the amount of data that is saved at once. It bounds the memory for a restore.
const firstStateBatchBytes = 512 << 10

// Peers and pressure.

// newcomerTimeout is how long a replica tries to reach the known voters before it accepts unknown ones, which say that
// they are members of a later epoch.
const newcomerTimeout = 5 * time.Second

// peersMax limits the unknown replicas that we accept as members of a later epoch, because one certificate can state
// any number of unused IDs. It leaves room for the members of three epochs.
const peersMax = 3 * (epaxos.VotersMax + wire.LearnersMax)

// rejoinLagMax is the time in which a voter that rejoins must execute what its peers have reported as executed.
const rejoinLagMax = 250 * time.Millisecond

// rejoinTimeout ends a rejoin this long after the voter has first failed to catch up in time. Otherwise, a user whose
// commands keep the voter behind could make it refuse all others for any time.
const rejoinTimeout = 15 * time.Second

const (
	// backlogAgeMin is how long a voter must have commands left after each turn until it is under pressure.
	backlogAgeMin = 250 * time.Millisecond
	// storePollInterval is the time between two questions to the store, which are too expensive for each tick.
	storePollInterval = 100 * time.Millisecond
)
