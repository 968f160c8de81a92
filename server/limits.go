package server

import (
	"cmp"
	"math"
	"time"

	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/transport"
)

// The limits of a replica that do not belong to another package, and how its memory is divided. They are static:
// nothing shrinks or is evicted while it runs, so they must add up to less than the memory. Users share each one by the
// rule of share.Pool.

// Requests.
const (
	// PayloadBytesMax is the largest payload of a request.
	PayloadBytesMax = 4 << 20
	// FootprintBytesMax limits the keys and the bounds of ranges in the footprint of a request. They cost much more than
	// values, because each replica compares them with those of all recent commands.
	FootprintBytesMax = 512 << 10
	// accessOverheadBytes is the memory for one access of a footprint, besides its key.
	accessOverheadBytes = 256
)

// The event loop.
const (
	// inboxBytesMax limits the frames that wait for a turn. Above it, the transport blocks, which slows down the senders.
	inboxBytesMax = 16 << 20
	// inputDuringSaveBytesMax limits the frames that the loop processes during one save, because their records wait in
	// memory.
	inputDuringSaveBytesMax = inboxBytesMax / 4
	// runDuringSaveTimeMax is how long the loop continues during one save. A replica whose disk hangs must fall silent, or
	// its answers to reads would keep peers and clients waiting for its votes (rule L11).
	runDuringSaveTimeMax = 250 * time.Millisecond
	// dispatchTimeMax limits the part of a turn that starts or ends requests, so that peers get their votes.
	dispatchTimeMax = 10 * time.Millisecond
	// longTurnMin is the duration of a turn, without its sync, from which restricted users are slowed down. A write waits
	// for about six turns.
	longTurnMin = 30 * time.Millisecond
	// requestExpiryInterval is the time between two checks of all deadlines.
	requestExpiryInterval = 100 * time.Millisecond
	// throttleLogInterval is the time between two log messages about the same user.
	throttleLogInterval = time.Minute
)

// Long reads.
const (
	runningLongReadsMax = 8       // further ones wait
	longReadsMax        = 1 << 10 // that run or wait; each of them pins a state
	// pinnedDiskBytesMax is how much may be saved while a read waits and runs. Its state keeps all of that on the disk.
	pinnedDiskBytesMax = snapshots.DefaultSavedBytesMax
	// copiedWritesBytesMax limits the unsaved writes that are copied for one read.
	copiedWritesBytesMax = 1 << 20
)

// mergeSurveyTimeout is how long a merge waits for members that may still run. Most are dead, so it usually waits that
// long. It allows for a handshake and a request across the world, with a lost packet.
const mergeSurveyTimeout = 2 * time.Second

// memoryLimits divides Config.MemoryBytes. All fields are bytes.
type memoryLimits struct {
	retainedCommandBytes int // commands that some voter has not executed (rule M16)
	requestBytes         int // once each for open requests and for watches
	responseBytes        int // once each for unread responses and for the states of long reads
	ttlTimerBytes        int // keys with a TTL
	sessionBytes         int // once each for sessions and for leases
	recentChangeBytes    int // recent changes, which watches read
	oldKeyVersionBytes   int // versions of one key that an earlier state may keep, see snapshots.VersionMeter
	connectionBytes      int // connections of clients
	receiveWindowBytes   int // the growth of their receive windows
	handshakeBytes       int // only huge certificates get near it
}

// heapPressureThreshold returns the live heap above which restricted users are slowed down: two thirds of the memory.
// The parts of memoryLimits add up to less. The last third is for Badger, the queues to the peers, and garbage.
func heapPressureThreshold(memoryBytes int64) int64 { return memoryBytes / 3 * 2 }

func (m memoryLimits) sum() int {
	return m.retainedCommandBytes + 2*m.requestBytes + 2*m.responseBytes + m.ttlTimerBytes + 2*m.sessionBytes +
		m.recentChangeBytes + m.oldKeyVersionBytes + m.connectionBytes + m.receiveWindowBytes + m.handshakeBytes
}

// memoryLimits returns parts that add up to 39/64 of the memory from 256 MiB on, and to less when they reach their
// caps. A part has a floor if less would refuse the largest request.
func (c *Config) memoryLimits() memoryLimits {
	part := func(divisor int64, floor, limit int) int {
		if c.MemoryBytes <= 0 {
			return limit
		}
		return min(max(int(min(c.MemoryBytes/divisor, math.MaxInt)), floor), limit)
	}
	versionBytesMax := snapshots.DefaultVersionBytesMax
	if c.MemoryBytes > 0 { // more memory allows longer backups and transfers
		versionBytesMax = math.MaxInt
	}
	return memoryLimits{
		retainedCommandBytes: part(8, 8*PayloadBytesMax, replica.RetainBytes), // the floor is above the commands in flight
		requestBytes:         part(16, 2*PayloadBytesMax, 128<<20),
		responseBytes:        part(32, 2*PayloadBytesMax, 128<<20),
		ttlTimerBytes:        part(16, 0, cmp.Or(c.ExpiryBytes, ttl.DefaultMemoryBytes)),
		sessionBytes:         part(64, 0, sessions.DefaultCountMax*sessions.BytesPerSession),
		recentChangeBytes:    part(32, 0, cmp.Or(c.RecentBytes, replica.RecentBytes)),
		oldKeyVersionBytes:   part(32, 0, versionBytesMax),
		connectionBytes:      part(16, 0, gateway.DefaultConnsMax*gateway.ConnMemoryBytes),
		receiveWindowBytes:   part(64, 0, 256<<20),
		handshakeBytes:       part(16, 16<<20, transport.DefaultHandshakesMax*transport.HandshakeBytes),
	}
}
