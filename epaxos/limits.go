package epaxos

// The limits of the protocol. Those that a caller can choose are in Limits.

// Commands in flight.

// Limits limits the commands that can be proposed at a time. All values except for Homes must be at least 1.
type Limits struct {
	InFlight       int // proposed instances that this replica has not executed
	InFlightBytes  int // their size
	InFlightPerKey int // limit of instances in flight for each key; its home has this many for each voter
	Queue          int // requests that wait for one of the limits above
	Gather         int // waiting requests on the same key that are combined in one instance
	Pack           int // requests on different cold keys that are combined in one instance; 1 disables this
	Homes          int // 0 makes each replica lead its own commands, even on contended keys (rule N1)
}

// DefaultLimits returns limits that are suitable for the default storage options.
func DefaultLimits() Limits {
	return Limits{
		InFlight: 1024, InFlightBytes: 2 << 20, InFlightPerKey: 16, Queue: 16384, Gather: 64, Pack: 64, Homes: 1,
	}
}

// wideAccessesMin is the number of accesses from which a command is considered wide.
const wideAccessesMin = 256

// shortScanWindowFactor is how many times the window of a key fits into that of short scans (rule L10). With the
// default limits, a replica can take 256 locks in each round trip, and three quarters of Limits.InFlight remain for
// other commands.
const shortScanWindowFactor = 16

// packedAccessesMax limits the accesses of a command that shares an instance with commands on other keys. A larger one
// would gain little, and might need the whole budget of an instance (rule X12).
const packedAccessesMax = 24

// combinedRequestsMax is the largest value of Limits.Gather and Limits.Pack. Decoders must accept twice as many
// requests in a command.
const combinedRequestsMax = 512

// combinedBytesMax limits the size of requests that can be combined in an instance. Whatever interferes with one
// of them must wait for all.
const combinedBytesMax = 64 << 10

// combinedAccessesMax limits the accesses of these requests. It leaves room for a key, a session and a lease for each.
const combinedAccessesMax = 4 * combinedRequestsMax

// forwardBytesMax limits forwarded requests. They cross a link twice, and large ones would often exceed the timeout.
const forwardBytesMax = 64 << 10

// Messages.

// VotersMax is the largest number of voters, and thus the maximum length of a vector.
const VotersMax = 63

// inlineCommandBytesMax is the size up to which a command is simply included in each message that refers to it.
const inlineCommandBytesMax = 256

// fetchInstancesMax is the number of instances that are fetched from a column at a time. It limits the work that one
// Fetch causes.
const fetchInstancesMax = 512

// tryRecoverInstancesMax is the number of instances in one TryRecover. It limits the memory that a message can use up,
// since the receiver remembers all of the instances.
const tryRecoverInstancesMax = 64

// fetchBytesMax limits the bytes of the commands in the response to a Fetch. The sender of the Fetch requests the rest
// again.
const fetchBytesMax = 4 << 20

// These limit one query. The queue for queries is small. A single read may exceed the limits.
const (
	readAccessesMax = 512
	readBytesMax    = 64 << 10
)

// Numbers from peers.

// peerSlotOrBallotMax limits the slots and ballot numbers that are accepted from a peer. Real numbers never get that
// large. Without this limit, a ballot could overflow to 0 when it is incremented, and the promise would decrease.
const peerSlotOrBallotMax = 1 << 62

// ownBallotMax limits the ballots in our own log, since they may be above those of a peer.
const ownBallotMax = 2 * peerSlotOrBallotMax

// slotLookaheadMax limits the slots that a peer can create just by mentioning a number. They must not be further than
// this above the committed prefix of the column. No leader ever has that many instances in flight.
const slotLookaheadMax = 1 << 16

// The work of a tick.

// truncateInstancesMax limits the instances deleted per tick. sweepWeightMin is the least work on the index (see
// ConflictIndex.Weight). Both are small to keep the turns short.
const (
	truncateInstancesMax = 4096
	sweepWeightMin       = 512
	// ticksPerIndexSweep is the number of ticks in which the whole index is checked, as long as there is something to
	// delete.
	ticksPerIndexSweep = 64
	// sweepWeightPerInsert is the weight that is checked for each unit that the index gains. Under load, ticks are so rare
	// that a fixed amount per tick would not keep up. A tick divides the work that is due by the same number, so after a
	// burst of inserts it takes no longer than they did.
	sweepWeightPerInsert = 4
)
