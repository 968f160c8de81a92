package wire

import "math"

const (
	// TTLMax is the longest time to live of a key in milliseconds: 100 years.
	TTLMax = 100 * 365 * 86400_000
	// TimersMax is the number of timers in one ControlExpire.
	TimersMax = 256

	timerMinBytes = 5 // the array, a key and three numbers
)

// Expiry specifies when a key should be deleted. The zero value means never.
type Expiry struct {
	TTL uint64 // in milliseconds
	// At is the end of the TTL by the clock of the client, in Unix milliseconds. Replicas only return it to readers.
	At   uint64
	Keep bool // for puts: leave the current expiry of the key unchanged
}

// Timer is the remaining time of a key that expires (section E of docs/protocol.md).
type Timer struct {
	Key       string
	Stamp     uint64 // together with TTL, identifies one expiry of the key
	TTL       uint64 // in milliseconds
	Remaining uint64 // the part of TTL that has not passed yet
}

// SameExpiry reports whether two timers of a key measure the same expiry.
func (t *Timer) SameExpiry(other *Timer) bool { return t.Stamp == other.Stamp && t.TTL == other.TTL }

// AppendTimer appends [key, stamp, ttl, left].
func AppendTimer(dst []byte, t *Timer) []byte {
	e := newEncoder(dst)
	e.timer(t)
	return e.finish()
}

// DecodeTimer decodes the output of AppendTimer.
func DecodeTimer(body []byte) (Timer, error) { return decode("Timer", body, (*decoder).timer) }

func (e *encoder) timer(t *Timer) {
	e.array(4)
	e.blob(t.Key)
	e.uint(t.Stamp)
	e.uint(t.TTL)
	e.uint(t.Remaining)
}

func (d *decoder) timer() Timer {
	d.exactFields("timer", 4)
	return Timer{
		Key: string(d.bytesNoCopy("key", CommandMax)), Stamp: d.uint64("stamp"),
		TTL: d.uint("ttl", 1, TTLMax), Remaining: d.uint("left", 0, TTLMax),
	}
}

func (d *decoder) timers() (timers []Timer) {
	for n := d.array("timers", timerMinBytes, TimersMax); n > 0 && d.ok(); n-- {
		timers = append(timers, d.timer())
	}
	return timers
}

// expiry encodes [ttl, at, keep].
func (e *encoder) expiry(x *Expiry) {
	e.array(3)
	e.uint(x.TTL)
	e.uint(x.At)
	e.bool(x.Keep)
}

func (d *decoder) expiry() Expiry {
	d.exactFields("expiry", 3)
	return Expiry{TTL: d.uint("ttl", 0, TTLMax), At: d.uint("expires at", 0, math.MaxInt64), Keep: d.bool("keep ttl")}
}
