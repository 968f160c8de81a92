package httpapi

import (
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// bodyBytesMax leaves room for the largest request of the cluster in base64.
	bodyBytesMax = 2 * clients.PayloadMax
	// listLengthMax is the cluster's limit for the conditions or operations of a transaction. We apply it while we parse,
	// because three bytes of JSON become hundreds in memory.
	listLengthMax = wire.OpsMax
	// heartbeatInterval keeps proxies from closing an idle watch, which many do after a minute.
	heartbeatInterval = 15 * time.Second
)

// What we count towards the memory of a user.
const (
	// bodyCopies are the body as received, as huma reads it, as parsed, and as encoded for the cluster.
	bodyCopies = 4
	// responseCopies are the response of the cluster, and its JSON.
	responseCopies = 2
	// stepBytes is for a condition or operation with its result, without keys and values.
	stepBytes = 1 << 10
)
