package httpapi

import (
	"time"

	"github.com/epaxos/epaxos/clients"
)

const (
	// bodyBytesMax leaves room for the largest request of the cluster in base64.
	bodyBytesMax = 2 * clients.PayloadMax
	// watchHeartbeatInterval keeps proxies from closing an idle watch, which many do after a minute.
	watchHeartbeatInterval = 15 * time.Second
	// unreservedResultsMax limits the results of a user that are being sent although it has no room for them.
	unreservedResultsMax = 4
	// sharedValueBytesMin is the smallest value that streams share. The rest of an event has about this size.
	sharedValueBytesMin = 256
	// recentValuesBytesMax is how much of a user's last values we keep for further streams: a few responses of a replica.
	recentValuesBytesMax = 4 << 20
	// jobPageBytes ends a page of failed jobs. With its last job, it is at most as large as a page of a range.
	jobPageBytes = 256 << 10
	// jobDelayMax limits timeouts and delays of jobs. More is probably meant in another unit.
	jobDelayMax = 366 * 24 * time.Hour
)

// What we count towards the memory of a user.
const (
	// bodyCopies are the body as received, as parsed, as the bytes of an operation, and as encoded for the cluster.
	bodyCopies = 4
	// responseCopies are the response of the cluster, and its JSON.
	responseCopies = 2
	// decodedElementBytes is for a field or an element of a list when it is decoded, and for its part of the result.
	decodedElementBytes = 384
)
