package gateway

import "time"

// These limits are fixed. Config has those that depend on the memory of the replica, or on its settings.

// Connections.
const (
	// DefaultConnsMax is the default for Config.ConnsMax. The timer visits all connections at each tick.
	DefaultConnsMax = 4096
	// ConnMemoryBytes is the approximate memory for a connection with a full receive window that has not grown.
	ConnMemoryBytes = 192 << 10
	// readBufferBytes is the size of the read buffer. Only frames that do not fit into it need memory of their own.
	readBufferBytes = 32 << 10
	// writeChunkBytes is the size up to which responses share a buffer and a write.
	writeChunkBytes = 32 << 10
	// packetBytes is about what a packet has room for.
	packetBytes = 1000
	// A receive window never shrinks. To leave room for later connections, it grows by at most windowGrowthMax, and by at
	// most 1/windowGrowthDivisor of the room that its user would have left without other users.
	windowGrowthMax     = 4 << 20
	windowGrowthDivisor = 8
)

// Requests.
const (
	// requestOverheadBytes is the approximate memory for an open request without its payload.
	requestOverheadBytes = 1 << 10
	// frameOverheadBytes is an upper bound for the size of a response's frame without result, detail and token.
	frameOverheadBytes = 128
	// decodeSlotsMax limits how many requests of a user are decoded at once, because no other limit counts that memory:
	// 100 KiB of operations can take 4 MiB. More slots would not help, because the event loop alone executes what they
	// decode.
	decodeSlotsMax = 4
	// queueDelayCheckRequestsMin is the number of open requests below which checkQueueDelay never refuses, so that the
	// service time is still measured after an overload.
	queueDelayCheckRequestsMin = 32
)

// These keep a distant or silent client from delaying a shutdown.
const (
	// drainRoundTripMax limits how long Drain waits for the requests that a client has sent before it learned of the
	// shutdown.
	drainRoundTripMax = 2 * time.Second
	// lingerTimeout limits how long Close waits until a client has read all responses.
	lingerTimeout = 500 * time.Millisecond
)
