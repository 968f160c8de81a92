package server

import (
	"time"

	"github.com/epaxos/epaxos/internal/share"
)

const (
	// commandLifetime is about the time for which all replicas keep a command in memory (rules K). If a voter lags, they
	// keep it until a renewal (rule M16).
	commandLifetime = time.Second
	// refillTimeMax is the time in which the empty token bucket of a user fills. At a quarter of the capacity in each
	// commandLifetime, it then has three quarters, which is the share of a user who is alone.
	refillTimeMax = (share.ScarceDivisor - 1) * commandLifetime
)

// recentCommands divides the memory for the commands that have started within commandLifetime (rule U7). It is not safe
// for concurrent use.
type recentCommands struct {
	bytes   *share.Pool
	users   map[string]*recentUsage
	charges []memoryCharge // the commands that count in bytes, oldest first
}

// recentUsage is what recentCommands knows of a user besides its total.
type recentUsage struct {
	largeBytes     int           // the part of the total for commands and reservations above the MinShare of the pool
	reservedBytes  int           // the part of the total for reads that may still become commands
	uncheckedBytes int           // the part of the total from chargeUnchecked
	bucketFullAt   time.Duration // when the token bucket for its guaranteed rate is full again
}

type memoryCharge struct {
	user           string
	bytes          int
	largeBytes     int // the part of bytes that counts for recentUsage.largeBytes
	uncheckedBytes int // the part of bytes that counts for recentUsage.uncheckedBytes
	at             time.Duration
}

func newRecentCommands(capacity int) recentCommands {
	return recentCommands{bytes: share.NewPool(capacity), users: map[string]*recentUsage{}}
}

// fitsMinShare reports whether a command is within the least share, for which no user waits.
//
// Large commands do not use it up. Otherwise, a single one could hold back all small commands of its user for
// commandLifetime. Deferred attempts do: small commands cause them.
func (r *recentCommands) fitsMinShare(user string, bytes int) bool {
	return r.bytes.Held(user)+bytes-r.usageOf(user).largeBytes <= r.bytes.MinShare()
}

// admits reports whether a restricted user has room for a command. Expired charges must have been removed.
//
// A user who holds at most the least share has room for any one command, so that its small ones cannot keep it out.
// Unchecked commands only count for this above the guaranteed rate, because they do not stop while this one waits.
//
// A user who stays within its guaranteed rate ignores scarcity and the heaviest other user. So it gets at least the
// share that it would have without any one of the others.
func (r *recentCommands) admits(now time.Duration, user string, bytes int) bool {
	held, usage := r.bytes.Held(user), r.usageOf(user)
	ignored := min(usage.uncheckedBytes, r.bytes.Capacity()/share.ScarceDivisor)
	if held-ignored <= r.bytes.MinShare() || r.bytes.Admits(user, false, bytes) {
		return true
	}
	withinRate := r.refillTimeAfter(now, usage, usage.reservedBytes+bytes) <= refillTimeMax
	return withinRate && held+bytes <= r.bytes.ShareWithoutLargest(user)
}

// refillTimeAfter returns how long the token bucket of a user needs to fill if bytes are taken from it now.
func (r *recentCommands) refillTimeAfter(now time.Duration, usage *recentUsage, bytes int) time.Duration {
	lifetimes := float64(bytes) * share.ScarceDivisor / float64(r.bytes.Capacity())
	return max(usage.bucketFullAt-now, 0) + time.Duration(lifetimes*float64(commandLifetime))
}

func (r *recentCommands) usageOf(user string) *recentUsage {
	usage := r.users[user]
	if usage == nil {
		usage = &recentUsage{}
		r.users[user] = usage
	}
	return usage
}

// largePart returns how much of a command or a reservation counts for recentUsage.largeBytes.
func (r *recentCommands) largePart(bytes int) int {
	if bytes > r.bytes.MinShare() {
		return bytes
	}
	return 0
}

// setReservation sets the room that a read keeps, because it may become a command. It must have been admitted.
func (r *recentCommands) setReservation(read *call, bytes int) {
	usage, before := r.usageOf(read.user()), read.reservedBytes
	r.bytes.Add(read.user(), bytes-before)
	usage.reservedBytes += bytes - before
	usage.largeBytes += r.largePart(bytes) - r.largePart(before)
	read.reservedBytes = bytes
}

// chargeStarted counts a command that was admitted.
func (r *recentCommands) chargeStarted(now time.Duration, user string, bytes int) {
	r.charge(memoryCharge{user: user, bytes: bytes, largeBytes: r.largePart(bytes), at: now})
}

// chargeUnchecked counts a command that has started without being admitted: a deferred attempt, or a read that
// has reserved nothing.
func (r *recentCommands) chargeUnchecked(now time.Duration, user string, bytes int) {
	r.charge(memoryCharge{user: user, bytes: bytes, uncheckedBytes: bytes, at: now})
}

// charge counts a command, even if there is no room. Its time must not be before that of the previous one.
func (r *recentCommands) charge(c memoryCharge) {
	r.expire(c.at) // a replica without clients only gets here
	r.bytes.Add(c.user, c.bytes)
	usage := r.usageOf(c.user)
	usage.largeBytes += c.largeBytes
	usage.uncheckedBytes += c.uncheckedBytes
	usage.bucketFullAt = c.at + min(r.refillTimeAfter(c.at, usage, c.bytes), refillTimeMax)
	if n := len(r.charges); n > 0 && r.charges[n-1].user == c.user && r.charges[n-1].at == c.at {
		r.charges[n-1].bytes += c.bytes
		r.charges[n-1].largeBytes += c.largeBytes
		r.charges[n-1].uncheckedBytes += c.uncheckedBytes
	} else {
		r.charges = append(r.charges, c)
	}
}

// expire removes the charges that are older than commandLifetime.
func (r *recentCommands) expire(now time.Duration) {
	for ; len(r.charges) > 0 && now-r.charges[0].at >= commandLifetime; r.charges = r.charges[1:] {
		c := &r.charges[0]
		r.bytes.Add(c.user, -c.bytes)
		if c.largeBytes > 0 || c.uncheckedBytes > 0 {
			usage := r.users[c.user]
			usage.largeBytes -= c.largeBytes
			usage.uncheckedBytes -= c.uncheckedBytes
		}
	}
}
