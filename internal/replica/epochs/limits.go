package epochs

import "time"

// The limits and timeouts for the previous and the next epoch. They only affect how fast a replica catches up: one that
// misses a message gets it again, or installs a state.

// previousEpochRetention is how long the decisions of the previous epoch are kept, and messages are accepted from the
// members that were removed with it. A member that is down for longer must install a state.
const previousEpochRetention = time.Minute

// voterQueryInterval is the time between two queries of a removed replica (see Previous.QueryVoters).
const voterQueryInterval = time.Second

// endedMessageInterval is the shortest time between two Ended messages to the same peer.
const endedMessageInterval = 200 * time.Millisecond

const (
	// bufferedBytesMax has room for the largest command of three leaders.
	bufferedBytesMax = 16 << 20
	// bufferedMessageBytes is what a message counts besides its command or its footprint.
	bufferedMessageBytes = 2 << 10
)
