package config

import (
	"log/slog"
	"net"
	"strconv"
	"time"
)

// Config contains the settings of a replica. Paths are absolute or relative to the working directory.
type Config struct {
	Name        string   `mapstructure:"name"`         // the name in its certificate; may be empty
	Dir         string   `mapstructure:"dir"`          // data directory
	Listen      string   `mapstructure:"listen"`       // UDP host:port, for peers and clients
	Join        []string `mapstructure:"join"`         // host:port of the first replicas, or of some members
	Advertise   string   `mapstructure:"advertise"`    // host:port of this replica; may be empty
	AutoReplace bool     `mapstructure:"auto_replace"` // whether empty replicas replace silent members without approval
	AdminUser   string   `mapstructure:"admin_user"`   // who may form a cluster from an empty replica
	FormatMax   int      `mapstructure:"format_max"`   // highest format level to support; 0 is no limit

	TLS     TLS     `mapstructure:"tls"`
	Limits  Limits  `mapstructure:"limits"`
	Watch   Watch   `mapstructure:"watch"`
	Journal Journal `mapstructure:"journal"` // how many past changes a voter keeps on disk
	Timing  Timing  `mapstructure:"timing"`
	Storage Storage `mapstructure:"storage"`
	Admin   Admin   `mapstructure:"admin"`
	Log     Log     `mapstructure:"log"`
}

// TLS contains the names of PEM files.
type TLS struct {
	CA   string `mapstructure:"ca"`
	Cert string `mapstructure:"cert"`
	Key  string `mapstructure:"key"`
}

// These are the bounds of Limits.RequestKeys.
const (
	requestKeysMin = 256  // room for 64 operations of Consul with four keys each
	RequestKeysMax = 4000 // a command also needs room for the keys of the session
)

// Limits contains the limits of a replica.
type Limits struct {
	InFlight       int   `mapstructure:"in_flight"`         // own commands that are not executed yet
	InFlightPerKey int   `mapstructure:"in_flight_per_key"` // like InFlight, for one key
	Queue          int   `mapstructure:"queue"`             // waiting requests
	ClientRequests int   `mapstructure:"client_requests"`   // open requests per connection
	RequestKeys    int   `mapstructure:"request_keys"`      // different keys, ranges and leases in a request
	PeerQueueBytes Bytes `mapstructure:"peer_queue_bytes"`  // queued messages per peer
	TransferRate   Bytes `mapstructure:"transfer_rate"`     // bytes of state per second
	Homes          int   `mapstructure:"homes"`             // 0 disables the home
	Watches        int   `mapstructure:"watches"`           // watches at this replica
	ExpiryBytes    Bytes `mapstructure:"expiry_bytes"`      // timers of the keys with a TTL
	Memory         Bytes `mapstructure:"memory"`            // process memory; 0 is three quarters of what is available
}

// Watch configures watches.
type Watch struct {
	RecentBytes Bytes `mapstructure:"journal_bytes"` // recent changes in memory
}

// Journal limits the files in which a voter keeps past changes of keys, for watches, history and undo.
type Journal struct {
	Bytes   Bytes         `mapstructure:"bytes"` // 0 disables the journal
	Age     time.Duration `mapstructure:"age"`
	Exclude []string      `mapstructure:"exclude"` // prefixes of keys
}

// Timing contains the intervals of a replica. Wrong values may cost time, but never violate safety.
type Timing struct {
	Tick           time.Duration `mapstructure:"tick"`            // how often timers are checked
	Heartbeat      time.Duration `mapstructure:"heartbeat"`       // interval between heartbeats
	Suspect        time.Duration `mapstructure:"suspect"`         // silence after which a peer counts as down
	Resend         time.Duration `mapstructure:"resend"`          // time before a message is sent again
	RecoverStagger time.Duration `mapstructure:"recover_stagger"` // delay between recoveries of the same command
}

// Storage configures the store.
type Storage struct {
	ReserveBytes  Bytes         `mapstructure:"reserve_bytes"`  // minimum free disk space
	ComparePeriod time.Duration `mapstructure:"compare_period"` // time between comparisons; 0 disables them
	ScrubPeriod   time.Duration `mapstructure:"scrub_period"`   // time to verify all data once; 0 disables it
}

// Admin configures the HTTP server for metrics and health checks.
type Admin struct {
	Listen  string   `mapstructure:"listen"`   // TCP host:port, AdminAuto or adminOff
	OSUsers []string `mapstructure:"os_users"` // other users of the system who may see the details
	PProf   bool     `mapstructure:"pprof"`    // whether to serve Go's runtime profiles
}

// These values of Admin.Listen are not addresses.
const (
	AdminAuto = "auto" // the port of Listen on the loopback interface
	adminOff  = "off"
)

// AdminAddress returns the TCP address for metrics and health checks, or an empty string if they are disabled.
func (c Config) AdminAddress() string {
	switch c.Admin.Listen {
	case adminOff:
		return ""
	case AdminAuto:
		host, port, _ := net.SplitHostPort(c.Listen)
		if ip := net.ParseIP(host); !ip.IsLoopback() {
			host = "127.0.0.1"
		}
		return net.JoinHostPort(host, port)
	default:
		return c.Admin.Listen
	}
}

// Log configures logging.
type Log struct {
	Level  slog.Level `mapstructure:"level"`
	Format string     `mapstructure:"format"` // "text" or "json"
}

// Bytes is a size in bytes.
type Bytes int64

// Units of Bytes.
const (
	KiB Bytes = 1 << 10
	MiB Bytes = 1 << 20
	GiB Bytes = 1 << 30
)

// String formats the size in the largest unit that divides it.
func (b Bytes) String() string {
	for _, unit := range byteUnits {
		if b != 0 && b%unit.size == 0 {
			return strconv.FormatInt(int64(b/unit.size), 10) + unit.name
		}
	}
	return strconv.FormatInt(int64(b), 10)
}

var byteUnits = []struct {
	name string
	size Bytes
}{{"GiB", GiB}, {"MiB", MiB}, {"KiB", KiB}}
