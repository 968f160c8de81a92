package config

import (
	"slices"
	"strings"
)

// Key is one setting of a configuration.
type Key struct {
	// Name is the path in the file, joined by dots.
	Name string
	// Default is the text of the default value.
	Default string
	// Required reports whether one of the sources must contain the setting.
	Required bool
	// Help is a short description without a full stop.
	Help string

	kind kind
	// isHidden is for a setting that only tests need. The help, the manual and new files omit it.
	isHidden bool
}

// Flag returns the name of the setting's flag without the leading "--", such as limits-in-flight.
func (k Key) Flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(k.Name) }

// Env returns the name of the environment variable.
func (k Key) Env() string {
	return "EPAXOS_" + strings.ToUpper(strings.ReplaceAll(k.Name, ".", "_"))
}

// UnknownEnvVariables returns the variables of an environment ("NAME=value") that begin with EPAXOS in any case, but
// are not settings. It ignores the ones in others, and variables that Kubernetes sets for a service named epaxos.
func UnknownEnvVariables(environ []string, others ...string) (names []string) {
	for _, variable := range environ {
		name, _, _ := strings.Cut(variable, "=")
		if !strings.HasPrefix(strings.ToUpper(name), "EPAXOS") || strings.HasPrefix(name, "EPAXOS_SERVICE_") ||
			strings.HasPrefix(name, "EPAXOS_PORT") || slices.Contains(others, name) {
			continue
		}
		if !slices.ContainsFunc(keys, func(k Key) bool { return k.Env() == name }) {
			names = append(names, name)
		}
	}
	return names
}

// Kind returns the name of the setting's type, such as "duration".
func (k Key) Kind() string { return string(k.kind) }

// Keys returns all settings of a replica, in the order of the file.
func Keys() []Key { return append([]Key(nil), keys...) }

var keys = []Key{
	{Name: "name", kind: kindName,
		Help: "name of this replica; it must be the name in its certificate, which is also the default"},
	{Name: "dir", kind: kindPath, Required: true,
		Help: "data directory; if it is empty or missing, the replica is a new one, and waits until it is a member"},
	{Name: "listen", kind: kindAddress, Default: ":7400",
		Help: "UDP address for peers and clients; without a host, it listens on all interfaces"},
	{Name: "join", kind: kindAddresses,
		Help: "addresses of all replicas that form the cluster, or of some members of a running one; required while dir " +
			"is empty; in a flag or a variable, separated by commas"},
	{Name: "advertise", kind: kindAddress,
		Help: "address at which others reach this replica; the default is its address in join, or else the one that its " +
			"packets come from; later, use epaxos member update"},
	{Name: "auto_replace", kind: kindBool, Default: "false",
		Help: "let an empty replica replace the silent member of its name without epaxos member replace; set it on all " +
			"replicas"},
	{Name: "admin_user", kind: kindName, Default: "admin",
		Help: "the only user who may form or restore a cluster while dir is empty; name another one if a key of admin was " +
			"stolen"},
	{Name: "format_max", kind: kindCount, Default: "0", isHidden: true,
		Help: "highest format level to support, to test upgrades; 0 is what the program supports"},
	{Name: "tls.ca", kind: kindPath, Required: true,
		Help: "certificates of the trusted authorities (PEM)"},
	{Name: "tls.cert", kind: kindPath, Required: true,
		Help: "certificate of this replica, followed by those of intermediate authorities (PEM); see certificates.md"},
	{Name: "tls.key", kind: kindPath, Required: true,
		Help: "private key of this replica (PEM)"},
	{Name: "limits.in_flight", kind: kindCount, Default: "1024",
		Help: "writes that this replica has in progress at once, where those that are sent together count as one; " +
			"further ones wait"},
	{Name: "limits.in_flight_per_key", kind: kindCount, Default: "16",
		Help: "writes of one key that this replica has in progress at once; further ones wait, and are then sent " +
			"together; a replica to which the others forward their writes has this many for each voter"},
	{Name: "limits.queue", kind: kindCount, Default: "16384",
		Help: "requests that can be open at this replica; further ones are rejected, and clients retry"},
	{Name: "limits.homes", kind: kindCount, Default: "1",
		Help: "1 forwards the writes of a key that several regions write to one replica, its home, which avoids " +
			"conflicts; 0 turns this off"},
	{Name: "limits.client_requests", kind: kindCount, Default: "4096",
		Help: "open requests per client connection"},
	{Name: "limits.request_keys", kind: kindCount, Default: "4000",
		Help: "different keys, ranges and leases in one request; a lower limit shortens the wait behind a large transaction"},
	{Name: "limits.peer_queue_bytes", kind: kindBytes, Default: "8MiB",
		Help: "memory for the writes that wait to be sent to one other replica; when it is full, that replica " +
			"fetches them later"},
	{Name: "limits.transfer_rate", kind: kindBytes, Default: "256MiB",
		Help: "maximum rate per second at which this replica sends its state to replicas that join or catch up"},
	{Name: "limits.watches", kind: kindCount, Default: "16384",
		Help: "watches at this replica; further ones must use another replica"},
	{Name: "limits.memory", kind: kindBytes, Default: "0",
		Help: "memory of the process, at least 256MiB; caches and capacities follow from it, see limits.md; 0 is " +
			"three quarters of the memory of the machine or container; a full heap may exceed it by a sixth"},
	{Name: "limits.expiry_bytes", kind: kindBytes, Default: "512MiB",
		Help: "memory for keeping track of keys with a TTL, but at most 1/16 of limits.memory; each counts 128 " +
			"bytes and its name; when it is full, new TTLs are rejected"},
	{Name: "watch.journal_bytes", kind: kindBytes, Default: "16MiB",
		Help: "memory for recent changes, at most 1/32 of limits.memory; a watch that is further behind reads the disk"},
	{Name: "journal.bytes", kind: kindBytes, Default: "1GiB",
		Help: "disk space for the changes that watches, history and undo read, at most a tenth of the disk; 0 keeps none"},
	{Name: "journal.age", kind: kindDuration, Default: "24h0m0s",
		Help: "time after which these changes are deleted, and with them the values that they have replaced"},
	{Name: "journal.exclude", kind: kindNames,
		Help: "prefixes of keys whose changes are not kept on disk; set it on all replicas; in a flag or a variable, " +
			"separated by commas"},
	{Name: "timing.tick", kind: kindDuration, Default: "10ms",
		Help: "how often timers are checked; while messages arrive, a check may be half a tick late; it must not " +
			"exceed the other settings of timing"},
	{Name: "timing.heartbeat", kind: kindDuration, Default: "300ms",
		Help: "interval between heartbeats"},
	{Name: "timing.suspect", kind: kindDuration, Default: "1s",
		Help: "time without a heartbeat after which another replica counts as down; if writes are waiting for it, " +
			"a fifth of this time is enough, but at least 200ms; a replica without a quorum refuses requests " +
			"after five times this time"},
	{Name: "timing.resend", kind: kindDuration, Default: "700ms",
		Help: "time after which unanswered messages are sent again; it must exceed the longest round trip"},
	{Name: "timing.recover_stagger", kind: kindDuration, Default: "700ms",
		Help: "when a replica fails, the others finish its writes; they begin this far apart, so that they do not " +
			"interrupt each other"},
	{Name: "storage.reserve_bytes", kind: kindBytes, Default: "256MiB",
		Help: "free disk space below which the replica stops working, because a full disk would crash it; it " +
			"refuses new data much earlier, see operations.md"},
	{Name: "storage.scrub_period", kind: kindDuration, Default: "24h0m0s",
		Help: "read and verify all data on disk once within this time; 0s disables it"},
	{Name: "storage.compare_period", kind: kindDuration, Default: "5m0s",
		Help: "time between comparisons of the voters' data; one that differs from the majority stops for good; " +
			"0s disables it"},
	{Name: "admin.listen", kind: kindAdmin, Default: "auto",
		Help: "TCP address for metrics and health checks, which need no certificate; auto is 127.0.0.1 with the port of " +
			"listen, off disables it"},
	{Name: "admin.os_users", kind: kindNames,
		Help: "other users of the system who may see the pages at this address that show keys and users: names or " +
			"numbers, or * for all; in a flag or a variable, separated by commas"},
	{Name: "admin.pprof", kind: kindBool, Default: "false",
		Help: "serve profiles at /debug/pprof/ of this address"},
	{Name: "log.level", kind: kindLevel, Default: "info",
		Help: "minimum log level: debug, info, warn or error"},
	{Name: "log.format", kind: kindLogFormat, Default: "text",
		Help: "log format: text or json"},
}

var profileKeys = []Key{
	{Name: "history", kind: kindLineage, Default: "0000000000000000",
		Help: "epaxos member sets it, so that clients reject replicas from before a restore"},
	{Name: "endpoints", kind: kindAddresses, Required: true, Help: "addresses of replicas"},
	{Name: "ca", kind: kindPath, Required: true,
		Help: "certificates of the trusted authorities (PEM)"},
	{Name: "cert", kind: kindPath, Required: true,
		Help: "certificate of the client (PEM)"},
	{Name: "key", kind: kindPath, Required: true,
		Help: "private key of the client (PEM)"},
}
