package consul

import (
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Limits of a request.
const (
	// keyBytesMax leaves room for the markers in a key of the cluster.
	keyBytesMax = 4000
	// valueBytesMax is Consul's limit for a value, and for the body of a transaction.
	valueBytesMax = 512 << 10
	// txnOpsMax is Consul's limit.
	txnOpsMax = 128
	// rangesPerTxnMax is the cluster's limit for the ranges of a transaction.
	rangesPerTxnMax = wire.RangesMax
	// Within these limits for all trees of a transaction, one command can read or delete them.
	treeReadBytesMax   = 768 << 10
	treeDeleteBytesMax = 120 << 10
	// readBytesMax limits the result of a read. With its copy, it fits into the memory of a user.
	readBytesMax = 64 << 20
	// waitMax is Consul's limit for a blocking query.
	waitMax = 10 * time.Minute
)

// Limits of a session.
const (
	// sessionTTLMin leaves time for a renewal to arrive.
	sessionTTLMin = time.Second
	// lockDelayMax is Consul's limit.
	lockDelayMax = time.Minute
	// sessionBytesMax limits the request for a session, whose description is read for each lock.
	sessionBytesMax = 4 << 10
	// storedSessionBytesMax leaves room for escaping each byte of a request.
	storedSessionBytesMax = (jsonEscapeBytesMax + 1) * sessionBytesMax
)

// Limits of a user.
const (
	// snapshotsPerUserMax limits the reads that have a snapshot, because a cluster can only have a few.
	snapshotsPerUserMax = 4
	// indexesPerUserMax bounds the memory of indexTable.
	indexesPerUserMax = 1 << 16
	// readsPerQueryMax limits the reads in flight for one query. Further requests wait, and share the next read. With only
	// one, the second of two requests would always need two round trips. Reads with a snapshot are large, so they do run
	// one at a time.
	readsPerQueryMax = 4
)
