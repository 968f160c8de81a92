package server

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/version"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// The settings of a replica, for a program that embeds one. "epaxos serve" converts its file and flags to the same
// Config, so both get the same defaults. This file also derives the settings of the node from it.

// Config configures a replica. Start with DefaultConfig, or use Load to read it from a file. Dir and the three PEM
// files are required. The name of the replica and its cluster are those in its certificate, and its ID is in Dir.
type Config struct {
	Name   string // if it is set, the certificate must have this name
	Dir    string // data directory
	Listen string // UDP host:port for replicas and clients
	// Join contains the addresses (host:port) of the replicas that form the cluster, or of some members of a running one.
	// It is required while Dir is empty. Later, the replica looks there for members that have moved.
	Join []string
	// Advertise is the address at which others reach this replica. The default is its address in Join, or else the one
	// that its packets come from. It has no effect once the replica is a member.
	Advertise string
	// AutoReplace lets an empty replica replace the silent member of its name without approval. It must be set for that
	// replica and for a voter.
	AutoReplace bool
	// AdminUser is the only user who may form a cluster from this replica while Dir is empty, and becomes an administrator
	// of it. The default is "admin". An empty replica knows no revocations, so name another one if that key was stolen.
	AdminUser string
	// Conn, if set, is used instead of a socket at Listen. The replica closes it.
	Conn net.PacketConn
	// FormatMax limits the format level that this replica supports, for tests of upgrades. The default is the highest
	// level that the program supports.
	FormatMax uint32

	CAFile, CertFile, KeyFile string // PEM files

	// LiveHeapBytes returns how much of MemoryBytes is in use, without garbage. Above two thirds, the replica slows down
	// restricted users. A process that is only a replica should return /gc/heap/live:bytes of runtime/metrics. It is
	// called ten times per second, must not block, and may be nil.
	LiveHeapBytes func() int64

	Limits         epaxos.Limits
	MemoryBytes    int64 // should be 256 MiB or more; each cache and buffer gets a fixed fraction; 0 means no limit
	ClientRequests int   // requests in flight per client connection
	RequestKeys    int   // different keys, ranges and leases in a request; 0 means 4000, which is also the maximum
	PeerQueueBytes int   // bytes of commands that can be queued for each member
	Watches        int   // maximum number of open watch requests; 0 means 16384
	ExpiryBytes    int   // memory for the timers of keys with a TTL; 0 means 512 MiB; at most MemoryBytes/16
	RecentBytes    int   // memory for recent changes, which watches read; 0 means 16 MiB; at most MemoryBytes/32
	TransferRate   int   // bytes per second for all state transfers to other replicas together; 0 means 256 MiB
	Timing         Timing
	Journal        Journal

	ComparePeriod    time.Duration // the time between two comparisons of the voters' states; 0 means never
	ScrubPeriod      time.Duration // the time within which all saved data is read and verified; 0 means never
	FreeReserveBytes uint64        // the replica rejects writes if less disk space is free

	Logger *slog.Logger      // nil disables logging
	Trace  func(line string) // receives a line for each protocol message and record, on the event loop

	adaptNodeConfig func(*replica.Config) // lets experiments change the node's configuration; see package hooks
}

func init() {
	hooks.ServerConfig = fromSettings
	hooks.NodeSettings = (*Config).nodeSettings
	hooks.SetNodeConfigAdapter = func(c *Config, adapt func(*replica.Config)) { c.adaptNodeConfig = adapt }
}

// Timing contains the periods of a replica. They affect performance, but never safety.
type Timing struct {
	Tick      time.Duration // how often the replica checks its timeouts
	Heartbeat time.Duration
	Suspect   time.Duration // a member that is silent for this long is suspected
	// WriteBack is the maximum delay for saving data that no response depends on. During a long backup or while a member
	// is behind, the applied state may wait about five times as long.
	WriteBack time.Duration
	Core      epaxos.Timing
}

// Journal limits the changes that a voter keeps on disk, for watches, history and undo.
type Journal struct {
	Bytes   int64         // at most a tenth of the disk; with 0, there is no journal, and its files are deleted
	Age     time.Duration // 0 means a day
	Exclude []string      // prefixes of keys whose changes are not kept
}

// Load reads the configuration file of a replica. Environment variables are ignored.
func Load(path string) (Config, error) {
	settings, err := config.Load(config.Source{File: path})
	if err != nil {
		return Config{}, err
	}
	return fromSettings(settings), nil
}

// DefaultConfig returns a configuration with the defaults of docs/configuration.md.
func DefaultConfig() Config { return fromSettings(config.Default()) }

// fromSettings converts a validated configuration.
func fromSettings(s config.Config) Config {
	limits := epaxos.DefaultLimits()
	limits.InFlight = s.Limits.InFlight
	limits.InFlightPerKey = s.Limits.InFlightPerKey
	limits.Queue = s.Limits.Queue
	limits.Homes = s.Limits.Homes
	core := epaxos.DefaultTiming()
	core.Resend, core.Stagger = s.Timing.Resend, s.Timing.RecoverStagger
	core.Silence = max(core.Silence, s.Timing.Suspect/5)
	return Config{
		Name: s.Name, Dir: s.Dir, Listen: s.Listen, Join: s.Join, Advertise: s.Advertise, AutoReplace: s.AutoReplace,
		FormatMax: uint32(s.FormatMax), AdminUser: s.AdminUser,
		CAFile: s.TLS.CA, CertFile: s.TLS.Cert, KeyFile: s.TLS.Key,
		Limits: limits, MemoryBytes: int64(s.Limits.Memory), ClientRequests: s.Limits.ClientRequests,
		PeerQueueBytes: int(s.Limits.PeerQueueBytes), RequestKeys: s.Limits.RequestKeys,
		Watches: s.Limits.Watches, RecentBytes: int(s.Watch.RecentBytes),
		TransferRate: int(s.Limits.TransferRate), ExpiryBytes: int(s.Limits.ExpiryBytes),
		Timing: Timing{
			Tick: s.Timing.Tick, Heartbeat: s.Timing.Heartbeat, Suspect: s.Timing.Suspect,
			WriteBack: writeBackDelay, Core: core,
		},
		Journal:       Journal{Bytes: int64(s.Journal.Bytes), Age: s.Journal.Age, Exclude: s.Journal.Exclude},
		ComparePeriod: s.Storage.ComparePeriod,
		ScrubPeriod:   s.Storage.ScrubPeriod, FreeReserveBytes: uint64(s.Storage.ReserveBytes),
	}
}

// writeBackDelay is the default of Timing.WriteBack. It is short enough that a restart executes few commands again, and
// long enough that many turns share one transaction.
const writeBackDelay = 100 * time.Millisecond

// nodeSettings returns the part of the node's configuration that follows from c alone.
func (c *Config) nodeSettings() replica.Config {
	memory := c.memoryLimits()
	return replica.Config{
		WriteBackDelay: c.Timing.WriteBack, Trace: c.Trace, FormatMax: c.formatMax(), ComparePeriod: c.ComparePeriod,
		Transfer:     replica.TransferConfig{BytesPerSecond: c.TransferRate},
		Expiry:       ttl.Config{MemoryBytes: memory.ttlTimerBytes},
		Watches:      replica.WatchConfig{RecentBytes: memory.recentChangeBytes, PollsMax: c.Watches},
		RetainBytes:  memory.retainedCommandBytes,
		Snapshots:    snapshots.Config{VersionBytesMax: memory.oldKeyVersionBytes, HashKey: newSecretHash()},
		SessionsMax:  memory.sessionBytes / sessions.BytesPerSession,
		ReserveBytes: cmp.Or(c.FreeReserveBytes, diskstore.FreeReserveBytesDefault),

		IsolationTimeout: isolatedAfterFactor * c.Timing.Suspect,
		Build:            version.KnownBuild(),
	}
}

func (c *Config) setDefaults() {
	c.Journal.Age = cmp.Or(c.Journal.Age, config.Default().Journal.Age)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

// checkRanges returns an error if RequestKeys is invalid, or if this program cannot pretend to support FormatMax.
func (c *Config) checkRanges() error {
	if c.RequestKeys < 0 || c.RequestKeys > config.RequestKeysMax {
		return fmt.Errorf("RequestKeys is %d, but must be between 0 and %d", c.RequestKeys, config.RequestKeysMax)
	}
	if highest := c.formatMax(); highest < wire.FormatMin || highest > wire.Format+1 {
		return fmt.Errorf("format level %d: this program supports %d to %d: correct format_max", highest, wire.FormatMin,
			wire.Format)
	}
	return nil
}

func (c *Config) formatMax() uint32 { return cmp.Or(c.FormatMax, wire.Format) }

func (c *Config) adminUser() string { return cmp.Or(c.AdminUser, wire.FirstUser) }

func (c *Config) requestKeysMax() int { return cmp.Or(c.RequestKeys, config.RequestKeysMax) }

// loadCredential loads the replica's certificate and key.
func (c *Config) loadCredential() (*identity.Credential, error) {
	credential, err := identity.LoadFiles(identity.Files{CA: c.CAFile, Cert: c.CertFile, Key: c.KeyFile})
	if err != nil {
		return nil, err
	}
	switch name := credential.Name; {
	case !name.IsReplica():
		return nil, fmt.Errorf("the certificate in %s belongs to %s, not to a replica: correct tls.cert and tls.key",
			c.CertFile, name)
	case c.Name != "" && c.Name != name.Replica:
		return nil, fmt.Errorf("the certificate in %s belongs to %s, but this is %s: correct tls.cert and tls.key, or name",
			c.CertFile, name.Replica, c.Name)
	}
	return credential, nil
}

func (c *Config) listen() (net.PacketConn, error) {
	if c.Conn != nil {
		return c.Conn, nil
	}
	addr, err := net.ResolveUDPAddr("udp", c.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen at %q: %w", c.Listen, err)
	}
	conn, err := net.ListenUDP("udp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen at %q: %w", c.Listen, err)
	}
	return conn, nil
}

// newSecretHash returns a hash function that clients cannot predict.
func newSecretHash() func([]byte) uint64 {
	seed := maphash.MakeSeed()
	return func(b []byte) uint64 { return maphash.Bytes(seed, b) }
}
