package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/replica/ttl"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/transport"
)

// Config configures a replica. Use Load to read it from the file that `epaxos init` created. The fields can be
// changed before calling Open.
type Config struct {
	Cluster     [16]byte
	Replica     epaxos.ReplicaID
	Incarnation uint64 // identifies the data directory
	Dir         string // data directory, created by `epaxos init`
	Listen      string // UDP host:port for replicas and clients
	// Conn, if set, is used instead of a socket at Listen. The replica closes it.
	Conn net.PacketConn
	// FormatMax limits the format level that this replica supports, for tests of upgrades. The default is the highest
	// level that the program supports.
	FormatMax uint32

	CAFile, CertFile, KeyFile string // PEM files

	Limits         epaxos.Limits
	MemoryBytes    int64 // memory of the replica; each cache and buffer gets a fixed fraction; 0 means no limit
	ClientRequests int   // requests in flight per client connection
	PeerQueueBytes int   // bytes of commands that can be queued for each member
	Watches        int   // maximum number of open watch requests; 0 means 16384
	ExpiryBytes    int   // memory for the timers of keys with a TTL; 0 means 512 MiB; at most MemoryBytes/8
	JournalBytes   int   // memory for recent changes, which watches read; 0 means 16 MiB; at most MemoryBytes/16
	TransferRate   int   // bytes per second for all state transfers to other replicas together; 0 means 32 MiB
	Timing         Timing

	ComparePeriod    time.Duration // the time between two comparisons of the voters' states; 0 means never
	ScrubPeriod      time.Duration // the time within which all saved data is read and verified; 0 means never
	FreeReserveBytes uint64        // the replica rejects writes if less disk space is free

	Logger *slog.Logger      // nil disables logging
	Trace  func(line string) // receives a line for each protocol message and record, on the event loop

	// initialMembers contains the voters of the first epoch, including this replica. If the replica is joining a cluster,
	// it contains the replicas to contact first. It is ignored if the replica already has a state, because the members are
	// contained there.
	initialMembers  wire.Members
	join            bool
	adaptNodeConfig func(*replica.Config) // lets experiments change the node's configuration; see package hooks
}

func init() {
	hooks.ServerConfig = fromSettings
	hooks.AdaptReplica = func(c *Config, adapt func(*replica.Config)) { c.adaptNodeConfig = adapt }
}

// Timing contains the periods of a replica. They affect performance, but never safety.
type Timing struct {
	Tick      time.Duration // how often the replica checks its timeouts
	Heartbeat time.Duration
	Suspect   time.Duration // a member that is silent for this long is suspected
	WriteBack time.Duration // maximum delay for saving data that no response depends on
	Core      epaxos.Timing
}

// Load reads the configuration file of a replica. Environment variables are ignored.
func Load(path string) (Config, error) {
	settings, err := config.Load(config.Source{File: path})
	if err != nil {
		return Config{}, err
	}
	return fromSettings(settings), nil
}

// fromSettings converts a validated configuration.
func fromSettings(s config.Config) Config {
	membership := s.Membership()
	limits := epaxos.DefaultLimits()
	limits.InFlight, limits.InFlightPerKey, limits.Queue = s.Limits.InFlight, s.Limits.InFlightPerKey, s.Limits.Queue
	limits.Homes = s.Limits.Homes
	core := epaxos.DefaultTiming()
	core.Resend, core.Stagger = s.Timing.Resend, s.Timing.RecoverStagger
	core.Silence = max(core.Silence, s.Timing.Suspect/5)
	c := Config{
		Cluster: s.Cluster, Replica: s.Replica, Incarnation: s.Incarnation, Dir: s.Dir, Listen: s.Listen,
		FormatMax: uint32(s.FormatMax),
		CAFile:    s.TLS.CA, CertFile: s.TLS.Cert, KeyFile: s.TLS.Key,
		Limits: limits, MemoryBytes: int64(s.Limits.Memory), ClientRequests: s.Limits.ClientRequests,
		PeerQueueBytes: int(s.Limits.PeerQueueBytes),
		Watches:        s.Limits.Watches, JournalBytes: int(s.Watch.JournalBytes),
		TransferRate: int(s.Limits.TransferRate), ExpiryBytes: int(s.Limits.ExpiryBytes),
		Timing: Timing{
			Tick: s.Timing.Tick, Heartbeat: s.Timing.Heartbeat, Suspect: s.Timing.Suspect,
			WriteBack: writeBackDelay, Core: core,
		},
		ComparePeriod: s.Storage.ComparePeriod,
		ScrubPeriod:   s.Storage.ScrubPeriod, FreeReserveBytes: uint64(s.Storage.ReserveBytes),
	}
	c.join, c.initialMembers = s.Join, wire.Members{
		Epoch: 1, F: membership.F, E: membership.E, HistoryID: s.HistoryID,
		Format: max(uint32(s.Format), 1),
	}
	for _, m := range s.Members {
		c.initialMembers.Voters = append(c.initialMembers.Voters, wire.Member{
			Replica: m.ID, Incarnation: m.Incarnation, Addr: m.Addr, Name: m.Name,
		})
		c.initialMembers.NextReplica = max(c.initialMembers.NextReplica, m.ID+1)
	}
	slices.SortFunc(c.initialMembers.Voters, func(a, b wire.Member) int { return cmp.Compare(a.Replica, b.Replica) })
	return c
}

// writeBackDelay is the default of Timing.WriteBack. It is short enough that a restart executes few commands again, and
// long enough that many turns share one transaction.
const writeBackDelay = 100 * time.Millisecond

// checkInitialMembers returns an error if the configured members cannot form or join a cluster.
func (c *Config) checkInitialMembers() error {
	m := &c.initialMembers
	if _, _, listed := m.Find(c.Replica); listed == c.join {
		return fmt.Errorf("members must contain replica %d, unless it joins the cluster: correct members or join", c.Replica)
	}
	if highest := c.formatMax(); highest < wire.FormatMin || highest > wire.Format+1 || !c.join && m.Format > highest {
		return fmt.Errorf("format level %d up to %d: this program supports %d to %d: correct format and format_max",
			m.Format, highest, wire.FormatMin, wire.Format)
	}
	return m.Validate()
}

func (c *Config) formatMax() uint32 { return cmp.Or(c.FormatMax, wire.Format) }

// addrOf returns the configured address of a member. It returns an empty string if the configuration doesn't contain
// it.
func (c *Config) addrOf(m *wire.Member) string {
	for i := range c.initialMembers.Voters {
		if one := &c.initialMembers.Voters[i]; one.Replica == m.Replica && one.Incarnation == m.Incarnation {
			return one.Addr
		}
	}
	return ""
}

func (c *Config) storeOptions() diskstore.Options {
	return diskstore.Options{
		Dir:              c.Dir,
		Identity:         diskstore.Identity{Cluster: c.Cluster, Replica: uint32(c.Replica), Incarnation: c.Incarnation},
		FreeReserveBytes: c.FreeReserveBytes, Logger: c.Logger,
	}
}

// loadCredential loads the replica's certificate and key.
func (c *Config) loadCredential() (*identity.Credential, error) {
	credential, err := identity.LoadFiles(identity.Files{CA: c.CAFile, Cert: c.CertFile, Key: c.KeyFile})
	if err != nil {
		return nil, err
	}
	if name := credential.Name; name.ClusterID() != c.Cluster || !name.IsReplica() {
		return nil, fmt.Errorf("the certificate in %s belongs to %s, not to a replica of this cluster: "+
			"correct tls.cert and tls.key", c.CertFile, name)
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

// memoryLimits contains the limits of caches and buffers, in bytes. One user can fill about two thirds of
// Config.MemoryBytes with them. The rest is for Badger, sessions and garbage (docs/performance.md).
type memoryLimits struct {
	cacheBytes, journalBytes, timerBytes int
	// clientBytes applies once each to open requests, unread responses and the states of long reads.
	clientBytes                  int
	commandBytes                 int // recent commands, see commandLifetime
	retainBytes                  int // commands that some voter has not executed (rule M16)
	connectionBytes, windowBytes int // client connections, and the growth of their receive windows
}

const (
	clientBytesMax = 128 << 20
	retainBytesMin = 32 << 20 // above the commands in flight, unless many voters lead large transactions at once
)

func (c *Config) memoryLimits() memoryLimits {
	share := func(wanted int, parts int64) int {
		if c.MemoryBytes <= 0 {
			return wanted
		}
		return int(min(int64(wanted), c.MemoryBytes/parts))
	}
	return memoryLimits{
		cacheBytes:   share(state.CacheBytesDefault, 16),
		journalBytes: share(cmp.Or(c.JournalBytes, replica.JournalBytes), 16),
		timerBytes:   share(cmp.Or(c.ExpiryBytes, ttl.DefaultBytes), 8),
		clientBytes:  max(share(clientBytesMax, 8), 2*PayloadBytesMax),

		connectionBytes: share(transport.DefaultClientsMax*gateway.ConnBytes, 8),
		commandBytes:    share(math.MaxInt32, 8),
		retainBytes:     max(share(replica.RetainBytes, 4), retainBytesMin),
		windowBytes:     share(2*clientBytesMax, 32),
	}
}
