package config

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/epaxos/epaxos/epaxos"
)

// MemoryMin is the least memory within which a replica stays under load. Badger's buffers and the largest commands do
// not shrink with the limit.
const MemoryMin = 256 * MiB

const (
	nameBytesMax      = 64
	pathBytesMax      = 4096
	peerQueueBytesMin = 1 * MiB // one frame between replicas
	transferRateMin   = MiB     // the largest value must arrive before the receiver gives up
	recentBytesMin    = 64 * KiB
	reserveBytesMin   = 64 * MiB
	tickMin           = time.Millisecond
	tickMax           = time.Second
	periodMax         = time.Hour
)

// Validate returns all problems as an *Error, or nil.
func (c Config) Validate() error {
	if problems := c.problems(); len(problems) > 0 {
		return &Error{Problems: problems}
	}
	return nil
}

// checker collects problems.
type checker struct{ problems []Problem }

func (ch *checker) require(holds bool, key, format string, args ...any) bool {
	if !holds {
		ch.problems = append(ch.problems, Problem{Key: key, Text: fmt.Sprintf(format, args...)})
	}
	return holds
}

func (ch *checker) requireText(key, value string, bytesMax int) {
	ch.require(len(value) <= bytesMax, key, "has %d bytes, but the limit is %d", len(value), bytesMax)
	if err := validatePrintable(value); err != nil {
		ch.require(false, key, "%v", err)
	}
}

func (ch *checker) requirePath(key, value string) {
	ch.require(value != "", key, "is empty: set a path")
	ch.requireText(key, value, pathBytesMax)
}

// CheckDialableSyntax returns an error if it would be impossible to connect to the address from other machines.
func CheckDialableSyntax(address string) error {
	if err := validateAddress(address); err != nil {
		return err
	}
	if host, _, _ := net.SplitHostPort(address); slices.Contains([]string{"", "0.0.0.0", "::"}, host) {
		return fmt.Errorf("%q has no host: other replicas must be able to reach it", address)
	}
	return nil
}

func (ch *checker) requireDialableSyntax(key, address string) {
	err := CheckDialableSyntax(address)
	ch.require(err == nil, key, "%v", err)
}

func (ch *checker) requireBetween(key string, value, low, high int) {
	ch.require(low <= value && value <= high, key, "%d is invalid: must be between %d and %d", value, low, high)
}

func (c Config) problems() []Problem {
	ch := &checker{}
	c.checkIdentity(ch)
	c.checkAddresses(ch)
	c.checkLimits(ch)
	c.checkTiming(ch)
	c.checkMaintenance(ch)
	c.checkAdminAndLog(ch)
	return ch.problems
}

func (c Config) checkIdentity(ch *checker) {
	ch.requireText("name", c.Name, nameBytesMax)
	ch.require(c.AdminUser != "", "admin_user", "is empty: set the name of a user")
	ch.requireText("admin_user", c.AdminUser, nameBytesMax)
	for _, user := range c.Admin.OSUsers {
		ch.requireText("admin.os_users", user, pathBytesMax)
	}
	for _, path := range []struct{ key, value string }{
		{"dir", c.Dir}, {"tls.ca", c.TLS.CA}, {"tls.cert", c.TLS.Cert}, {"tls.key", c.TLS.Key},
	} {
		ch.requirePath(path.key, path.value)
	}
}

func (c Config) checkAddresses(ch *checker) {
	if err := validateAddress(c.Listen); err != nil {
		ch.require(false, "listen", "%v", err)
	}
	if c.Advertise != "" {
		ch.requireDialableSyntax("advertise", c.Advertise)
	}
	ch.require(len(c.Join) <= epaxos.VotersMax, "join", "has %d entries, but the limit is %d", len(c.Join),
		epaxos.VotersMax)
	for i, addr := range c.Join {
		ch.requireDialableSyntax("join", addr)
		ch.require(!slices.Contains(c.Join[:i], addr), "join", "%s is listed twice", addr)
	}
}

func (c Config) checkLimits(ch *checker) {
	ch.requireBetween("limits.in_flight", c.Limits.InFlight, 1, 1<<16)
	ch.requireBetween("limits.in_flight_per_key", c.Limits.InFlightPerKey, 1, 1<<16)
	ch.requireBetween("limits.queue", c.Limits.Queue, 1, 1<<20)
	ch.requireBetween("limits.homes", c.Limits.Homes, 0, 1<<20)
	ch.requireBetween("limits.client_requests", c.Limits.ClientRequests, 1, 1<<16)
	ch.requireBetween("limits.request_keys", c.Limits.RequestKeys, requestKeysMin, RequestKeysMax)
	ch.requireBytesBetween("limits.peer_queue_bytes", c.Limits.PeerQueueBytes, peerQueueBytesMin, 1*GiB)
	ch.requireBetween("limits.watches", c.Limits.Watches, 1, 1<<20)
	ch.require(c.Limits.Memory == 0 || c.Limits.Memory >= MemoryMin, "limits.memory",
		"%v is too small: must be 0 or at least %v", c.Limits.Memory, MemoryMin)
	ch.requireBytesBetween("limits.expiry_bytes", c.Limits.ExpiryBytes, MiB, 64*GiB)
	ch.requireBytesBetween("watch.journal_bytes", c.Watch.RecentBytes, recentBytesMin, 16*GiB)
	ch.require(c.Journal.Bytes == 0 || c.Journal.Bytes >= MiB, "journal.bytes",
		"%v is too small: must be 0 or at least 1MiB", c.Journal.Bytes)
	ch.require(c.Journal.Age >= time.Minute, "journal.age",
		"%v is too short: must be at least 1m; to keep no changes, set journal.bytes to 0", c.Journal.Age)
	for _, prefix := range c.Journal.Exclude {
		ch.require(prefix != "" && len(prefix) <= 4096, "journal.exclude", "%.64q is no prefix of a key", prefix)
		ch.require(utf8.ValidString(prefix), "journal.exclude", "%.64q is not UTF-8", prefix)
		ch.require(!strings.Contains(prefix, "*"), "journal.exclude",
			"%.64q looks like a pattern, but a star matches only itself: write the prefix that comes before it", prefix)
	}
	ch.requireBytesBetween("limits.transfer_rate", c.Limits.TransferRate, transferRateMin, 4*GiB)
	ch.require(c.Storage.ReserveBytes >= reserveBytesMin, "storage.reserve_bytes",
		"%v is too small: must be at least %v, because a full disk would crash the store",
		c.Storage.ReserveBytes, reserveBytesMin)
}

func (ch *checker) requireBytesBetween(key string, value, low, high Bytes) {
	ch.require(low <= value && value <= high, key, "%v is invalid: must be between %v and %v", value, low, high)
}

func (c Config) checkTiming(ch *checker) {
	t := c.Timing
	ch.require(tickMin <= t.Tick && t.Tick <= tickMax, "timing.tick",
		"%v is invalid: must be between %v and %v", t.Tick, tickMin, tickMax)
	for _, period := range []struct {
		key   string
		value time.Duration
	}{
		{"timing.heartbeat", t.Heartbeat}, {"timing.suspect", t.Suspect},
		{"timing.resend", t.Resend}, {"timing.recover_stagger", t.RecoverStagger},
	} {
		ch.require(t.Tick <= period.value && period.value <= periodMax, period.key,
			"%v is invalid: must be between one tick (%v) and %v", period.value, t.Tick, periodMax)
	}
	ch.require(t.Suspect >= 3*t.Heartbeat, "timing.suspect",
		"%v is too short: must be at least three heartbeats (%v), to tolerate lost packets",
		t.Suspect, 3*t.Heartbeat)
}

const (
	maintenancePeriodMin = time.Second
	maintenancePeriodMax = 365 * 24 * time.Hour
	formatLevelMax       = 1 << 16 // above all known levels
)

// checkMaintenance checks the periods of scrubs and comparisons, and the format levels.
func (c Config) checkMaintenance(ch *checker) {
	checkPeriod := func(name string, period time.Duration) {
		ch.require(period == 0 || maintenancePeriodMin <= period && period <= maintenancePeriodMax, name,
			"%v is invalid: must be 0s or between %v and %v", period, maintenancePeriodMin, maintenancePeriodMax)
	}
	checkPeriod("storage.scrub_period", c.Storage.ScrubPeriod)
	checkPeriod("storage.compare_period", c.Storage.ComparePeriod)
	ch.requireBetween("format_max", c.FormatMax, 0, formatLevelMax)
}

func (c Config) checkAdminAndLog(ch *checker) {
	if listen := c.Admin.Listen; listen != AdminAuto && listen != adminOff {
		err := validateAddress(listen)
		ch.require(err == nil, "admin.listen", "%v, auto or off", err)
	}
	ch.require(c.Log.Format == "text" || c.Log.Format == "json", "log.format", "%q is not a format: text or json",
		c.Log.Format)
}

func validatePrintable(text string) error {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return fmt.Errorf("%q contains control characters or is not UTF-8", text)
	}
	return nil
}

// validateAddress checks that text has the form host:port. Names are resolved when we connect.
func validateAddress(text string) error {
	_, port, err := net.SplitHostPort(text)
	if err != nil {
		return fmt.Errorf("%q is not host:port", text)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q has no port between 1 and 65535", text)
	}
	return validatePrintable(text)
}
