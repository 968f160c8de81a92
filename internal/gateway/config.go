package gateway

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Config configures a Gateway. Zero limits are set to their defaults.
type Config struct {
	Proposer  Proposer
	Cluster   [16]byte
	LineageID epaxos.LineageID // the cluster's lineage, which changes with each restore
	Replica   epaxos.ReplicaID
	Members   []wire.MemberInfo
	Epoch     epaxos.Epoch // the epoch of Members; if 0, clients never forget a replica
	// Authorize decides whether a client may connect, before anything is read from it. See Request.User and
	// Request.CertIssuedAt for user and issued. It may block until the deadline. The client tries again soon, unless the
	// error wraps ErrForbidden. Nil admits all.
	Authorize func(user string, issued uint64, deadline time.Time) error
	// Status returns the status of the replica as JSON. It must be fast, because the goroutine that reads a client's
	// requests calls it. If it is nil, status requests are rejected.
	Status func(user string) []byte
	// IsAdmin reports whether a user may use the reserve for administrators. It must not block. Nil means nobody.
	IsAdmin func(user string) bool
	// IsCongested reports whether requests are waiting because this replica is busy, and not only for replies of other
	// replicas. Nil means never.
	IsCongested func() bool
	// AgreedTime returns the time by the clocks of a majority of the voters, for hellos and responses. Nil means unknown.
	AgreedTime func() (now time.Time, ok bool)
	// OnRequestRefused is called for each request that the gateway rejects because of a limit or while draining. It may be
	// nil.
	OnRequestRefused func(wire.Code)
	// OnConnAdmitted is called when a connection begins to count for ConnsMax, which lasts until it has ended. It may be
	// nil.
	OnConnAdmitted func(*quic.Conn)
	Log            *slog.Logger

	// Users share these capacities (rule U7).
	ConnsMax        int // client connections; default 4096
	WindowBytesMax  int // bytes by which their receive windows grow, see AllowWindowIncrease; default 256 MiB
	OpenRequestsMax int // requests that the proposer has, without watches; default 65536
	WatchesMax      int // watches that the proposer has; default 16384
	RequestBytesMax int // bytes of memory for requests, even incomplete ones, and again for watches; default 128 MiB
	// UnsentBytesMax limits the responses that clients have not read; default 128 MiB. A result that does not fit is
	// replaced by an error, on which the client repeats its request.
	UnsentBytesMax int

	RequestsPerConnMax int // requests and watches of one connection without a response; default 8192
	// OutboxBytesMax limits the responses that one client has not read. Above a quarter of it, its requests are refused.
	// Above all of it, the client is disconnected. The default is UnsentBytesMax, but at most 64 MiB.
	OutboxBytesMax int
	HelloTimeout   time.Duration // time from the connection to the hello; default 5 s
	WriteTimeout   time.Duration // a client that reads nothing for this long is disconnected; default 30 s
	RequestTimeout time.Duration // the longest timeout, also used for requests without a deadline; default 60 s
}

func (c Config) withDefaults() Config {
	c.ConnsMax = cmp.Or(c.ConnsMax, DefaultConnsMax)
	c.WindowBytesMax = cmp.Or(c.WindowBytesMax, 256<<20)
	c.OpenRequestsMax = cmp.Or(c.OpenRequestsMax, 1<<16)
	c.WatchesMax = cmp.Or(c.WatchesMax, 1<<14)
	c.RequestBytesMax = cmp.Or(c.RequestBytesMax, 128<<20)
	c.UnsentBytesMax = cmp.Or(c.UnsentBytesMax, 128<<20)
	c.RequestsPerConnMax = cmp.Or(c.RequestsPerConnMax, 1<<13)
	c.OutboxBytesMax = cmp.Or(c.OutboxBytesMax, min(64<<20, c.UnsentBytesMax))
	c.HelloTimeout = cmp.Or(c.HelloTimeout, 5*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 30*time.Second)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, time.Minute)
	if c.IsAdmin == nil {
		c.IsAdmin = func(string) bool { return false }
	}
	if c.AgreedTime == nil {
		c.AgreedTime = func() (time.Time, bool) { return time.Time{}, false }
	}
	if c.IsCongested == nil {
		c.IsCongested = func() bool { return false }
	}
	if c.OnRequestRefused == nil {
		c.OnRequestRefused = func(wire.Code) {}
	}
	if c.OnConnAdmitted == nil {
		c.OnConnAdmitted = func(*quic.Conn) {}
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	return c
}
