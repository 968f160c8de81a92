package clients

import (
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Limits of the cluster. Those of keys, values and transactions are in wire.Op.CheckLimits.
const (
	// PayloadMax is the largest payload of a request, in bytes. Its keys must fit into the same message between replicas.
	PayloadMax = 4 << 20

	// LeaseTTLMax is the longest time to live of a lease, so that those of crashed programs end at last.
	LeaseTTLMax = wire.LeaseTTLMillisMax * time.Millisecond
	// LeaseKeysMax limits the keys of one lease, and LeaseBytesMax the total length of their names. One command deletes
	// them all.
	LeaseKeysMax  = wire.LeaseKeysMax
	LeaseBytesMax = wire.LeaseBytesMax

	// SnapshotTTLMax is the longest time for which a snapshot can be kept. Replicas free no disk space meanwhile.
	SnapshotTTLMax = wire.SnapshotTTLMillisMax * time.Millisecond

	// LocalPrefixesMax is the maximum number of prefixes with local readers. Each write is compared with all of them.
	LocalPrefixesMax = wire.LocalPrefixesMax
	// LocalPrefixBytesMax is the maximum length of such a prefix.
	LocalPrefixBytesMax = wire.LocalPrefixBytesMax
)

// Limits of the options.
const (
	// probeIntervalMin is the resolution of the timer loop.
	probeIntervalMin = busyTickInterval
	// inFlightMax bounds the memory for the operations of one client.
	inFlightMax = 1 << 20
	// sessionTTLMin leaves time for a keep-alive to arrive.
	sessionTTLMin = 100 * time.Millisecond
	// sessionTTLMax is what replicas grant: a lease is a session.
	sessionTTLMax = LeaseTTLMax
)

// Limits of the client itself.
const (
	// endpointsMax limits the endpoints that replicas can announce, each of which takes a goroutine.
	endpointsMax = wire.MembersMax
	// streamWriteBytesMax limits one write to the stream. Requests can still be sent to another replica as long as they
	// are in the queue, and larger writes would not be faster.
	streamWriteBytesMax = 12 << 10
	// requestsPerPacket is about how many small requests fill a packet.
	requestsPerPacket = 16
	// hedgeBytesMax is the largest payload that is hedged. The response time of larger requests mainly depends on the
	// bandwidth.
	hedgeBytesMax = 64 << 10
	// batchPutsMax and batchBytesMax limit the puts of a Batch that share a request, and their keys and values. The
	// request then has too few keys to count as wide, of which few may be in flight (rule L10), and is small enough to be
	// forwarded to a home (rule N2).
	batchPutsMax  = 128
	batchBytesMax = 24 << 10
	// updateKeysMax leaves room in a transaction for two conditions and two operations on each key of an Update.
	updateKeysMax = wire.OpsMax / 2
	// undoTxnKeysMax and undoTxnBytesMax limit the requests that an undo takes back in one transaction. undoTxnKeysMax is
	// below the lowest value of the setting limits.request_keys, so that every cluster accepts it.
	undoTxnKeysMax  = 200
	undoTxnBytesMax = 1 << 20
	// A request above those two limits is taken back in a transaction of its own. undoPartChangesMax and undoPartBytesMax
	// limit that transaction, because no cluster would accept a larger one.
	undoPartChangesMax = wire.OpsMax
	undoPartBytesMax   = wire.CommandBytesMax
	// undoInFlightMax limits the open transactions of an undo. At a round trip of 100 ms, it allows 32,000 keys per
	// second.
	undoInFlightMax = 16
	// undoFailedKeysMax is how many keys the failed transactions of an undo can have before it stops writing, and reads
	// the history again to find out what has changed.
	undoFailedKeysMax = undoInFlightMax * undoTxnKeysMax
	// undoStalledRoundsMax is how often an undo plans again without any progress. It then reports the remaining requests
	// as conflicts.
	undoStalledRoundsMax = 8
	// spoolChunkBytes is about how much of its history an undo keeps in memory, and undoChangeOverheadBytes what a change
	// takes there without its key and values.
	spoolChunkBytes         = 2 << 20
	undoChangeOverheadBytes = 400
	// purgeBytesMax limits the names in one command of a purge, so that it does not delay the other commands.
	purgeBytesMax = 256 << 10
	// eraseAttemptsMax is how often Erase looks for the jobs, if some of them keep moving.
	eraseAttemptsMax = 10
	// eraseSnapshotTTL is long enough to list the keys of the largest queues.
	eraseSnapshotTTL = 10 * time.Minute
	// watchReadsInFlightMax is the number of keys that a watch reads at the same time, so that it leaves room for other
	// requests.
	watchReadsInFlightMax = 64
)
