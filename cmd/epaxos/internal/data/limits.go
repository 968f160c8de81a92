package data

import "time"

const (
	// txnOrCallBytesMax limits the input of txn and call. It is larger than any request that a replica would accept.
	txnOrCallBytesMax = 8 << 20

	// recordBytesMax limits the JSON of one key of an import. In the largest valid one, each byte is escaped as six.
	recordBytesMax = 8 << 20
	// groupKeysMax and groupBytesMax limit the keys that an import writes with one request. As for a clients.Batch, the
	// request then does not count as wide (rule L10), and delays other clients little.
	groupKeysMax  = 128
	groupBytesMax = 24 << 10
	// importGroupsInFlightMax and importBytesInFlightMax limit the open requests of an import, and thus its memory. At a
	// round trip of 70 ms, they allow 230,000 keys or 60 MB per second.
	importGroupsInFlightMax = 128
	importBytesInFlightMax  = 4 << 20
	// etcdPendingKeysMax limits the keys without a value at the start of a dump of etcd, which an import must hold back.
	etcdPendingKeysMax = 1 << 16
	// redisPageKeysMax is the number of keys that an import reads from Redis at a time.
	redisPageKeysMax = 2048

	// bulkTimeout is the default time limit for one request of an export or import. On a slow link, it waits for
	// importBytesInFlightMax of others.
	bulkTimeout = time.Minute
	// groupDelayMax is how long an import waits for more keys to fill a request.
	groupDelayMax = 100 * time.Millisecond
	// expiryTolerance is the difference up to which two ends of a TTL count as the same. Clients tolerate as much between
	// their clock and that of the cluster.
	expiryTolerance = 2 * time.Second
	// ttlToleranceDivisor lets a "ttl" differ by a tenth. It begins anew with each import, so repeating one would
	// otherwise report all keys that the first has written.
	ttlToleranceDivisor = 10
	// exportSnapshotTTL is how long replicas keep the snapshot of an export that was killed.
	exportSnapshotTTL = time.Minute
)

// The limits of "epaxos job".
const (
	jobListLimitDefault = 100
	jobChangesInFlight  = 512
)
