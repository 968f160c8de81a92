package transfer

import "time"

// The limits and timeouts of transfers. They let a transfer fill a long link, and replace a source that has failed, but
// not one that is only slow.

// The sender.

// The default rate is above that of most links between regions. Votes and commands overtake the chunks.
const (
	transferChunkBytes     = 256 << 10
	transferBytesPerSecond = 256 << 20
)

// These are in multiples of Config.ChunkBytes.
const (
	// unackedChunksMax is what may be unacknowledged. It must fit into the transport's queue for bulk data. Twice as many
	// made a transfer at a round trip of 100 ms no faster.
	unackedChunksMax = 32
	// chunksPerStaging is what the receiver collects in memory before it stages it.
	chunksPerStaging = 16
)

const (
	burstsPerSecond = 8       // we can send 1/8 of a second's bytes at once
	transferRateMax = 1 << 30 // limits the rate, so that the computation does not overflow
)

// chunkReadTimeout is the time after which we assume that a read hangs, and let the receiver try another source.
const chunkReadTimeout = 5 * time.Minute

// longTransferMin is the duration from which a transfer slows down restricted users, so that it can overtake their
// writes.
const longTransferMin = time.Second

// The receiver.

const (
	requestTimeout       = time.Second // time until we ask for a chunk again; doubles with each repetition
	requestTimeoutMax    = 8 * time.Second
	sourceTimeout        = 3 * time.Second  // time before we replace a source that does not respond
	activeSourceTimeout  = 30 * time.Second // used instead of sourceTimeout if a new source would have to start over
	transferRetryDelay   = time.Second
	noSpaceRetryDelay    = 10 * time.Second // replaces transferRetryDelay if the state does not fit
	learnerRoundInterval = 250 * time.Millisecond
	catchUpTimeout       = time.Second     // time without progress, before a lagging voter requests a state
	catchUpTimeoutMax    = 3 * time.Second // replaces catchUpTimeout if a peer still has the missing decisions
)

// The bases.

// reclaimTimeout is how long the states for other members may keep a store with a nearly full disk from freeing space.
const reclaimTimeout = 5 * time.Second

// idleLearnerTimeout is how long we keep the base of a running learner that requests nothing. Such a learner presumably
// copies from another member.
const idleLearnerTimeout = 10 * time.Minute
