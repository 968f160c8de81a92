package wire

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// These are the limits of the encodings. Decoders reject larger values.
const (
	PeerFrameBytesMax   = 5 << 20 // body of a frame between replicas, in bytes
	ClientFrameBytesMax = 5 << 20 // body of a frame between a client and a replica, in bytes

	// InitialPacketBytes is the size of the first packets of a connection. All networks must support it (RFC 9000). After
	// that, QUIC tries a larger size.
	InitialPacketBytes = 1200

	// FrameFlushBytes is the size from which a replica must not add another message to a frame.
	FrameFlushBytes = 256 << 10
	// CommandBytesMax is the maximum Command.Size. The rest of a frame is required for earlier messages, for the lengths
	// of RequestsMax requests and FootprintAccessesMax accesses, and for two dependency vectors.
	CommandBytesMax      = PeerFrameBytesMax - FrameFlushBytes - 128<<10
	RequestsMax          = 1024 // requests in one command
	FootprintAccessesMax = 4096 // accesses of one command

	KeyBytesMax        = 4096       // bytes of a key
	ValueBytesMax      = 1 << 20    // bytes of a value
	ResultBytesMax     = 1088 << 10 // bytes of all values in the result of a transaction
	ReadResultBytesMax = 1280 << 10 // replaces ResultBytesMax for requests that only read, whose results are not saved
	BudgetBytesMax     = 8 << 20    // bytes that one request reads, writes and returns
	OpsMax             = 4096       // comparisons, and operations in each branch, of a transaction
	RangesMax          = 128        // ranges among them, in each of the three lists

	TxnLeaseOpsMax   = 512       // operations with a lease in a branch of a transaction
	TxnLeaseBytesMax = 512 << 10 // bytes of their keys

	NameBytesMax      = 64   // bytes of the name of a client or a member
	HolderBytesMax    = 128  // bytes of the description of a session's owner
	EndpointBytesMax  = 256  // bytes of host:port
	DetailBytesMax    = 1024 // bytes of the error text in a response
	MembersMax        = 256  // members in a message to a client
	ReadTokenBytesMax = 1024 // bytes of a token

	WatchTokenBytesMax = 40 << 10  // bytes of a watch token
	WatchEventsMax     = 512       // events in a response to a watch
	WatchBytesMax      = 384 << 10 // bytes of keys and values in a response to a watch; a single event may be larger

	HistoryChangesMax = 4096    // changes in a page of history
	HistoryBytesMax   = 1 << 20 // bytes of their keys and values; a single change may be larger

	// PurgedNamesMax limits the cutoffs that are not folded yet. Each voter has them in memory, in about 10 MiB.
	PurgedNamesMax = 1 << 16
	// PurgeNamesMax limits the names in one command, because all other commands wait for it.
	PurgeNamesMax = 2048

	// SessionWindow is how many request numbers a session accepts, starting with Session.Floor. A number stays in the
	// window for two to three round trips, so this allows a client 40,000 writes per second at 70 ms.
	SessionWindow    = 8192
	SessionWindowMin = 1024 // replaces SessionWindow at FormatFirst
	SessionSector    = 64   // a checkpoint does not delay later requests if its number is a multiple of this (rule O1)

	LeaseKeysMax      = 512       // keys attached to one lease
	LeaseBytesMax     = 64 << 10  // bytes of their names
	LeaseTTLMillisMax = 86400_000 // maximum effective TTL of a session in milliseconds: one day
)

// ErrTooLarge is wrapped by errors about commands that do not fit into a frame.
var ErrTooLarge = errors.New("too large")

// CheckCommand returns an error if a command is too large to be proposed. Otherwise, all decoders accept the command,
// and it fits into a frame together with the rest of its message. If it were larger, it could never be committed,
// because all peers would reject it.
func CheckCommand(c *epaxos.Command) error {
	switch {
	case len(c.Requests) > RequestsMax:
		return fmt.Errorf("command with %d requests is %w: the limit is %d, use several commands",
			len(c.Requests), ErrTooLarge, RequestsMax)
	case len(c.Footprint) > FootprintAccessesMax:
		return fmt.Errorf("command with %d keys is %w: the limit is %d, split it or use ranges",
			len(c.Footprint), ErrTooLarge, FootprintAccessesMax)
	case c.Size() > CommandBytesMax:
		return fmt.Errorf("command of %d bytes, including its keys, is %w: the limit is %d, split it",
			c.Size(), ErrTooLarge, CommandBytesMax)
	}
	return nil
}
