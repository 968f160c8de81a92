package wire

// Timer describes the expiry of a key (section E of docs/internals/protocol).
type Timer struct {
	Key             string
	Stamp           uint64 // together with TTLMillis, identifies one expiry of the key
	TTLMillis       uint64 // the whole time to live
	StartUnixMillis uint64 // when the TTL began, see epaxos.Request.UnixMillis; 0 if that is unknown
}

// SameExpiry reports whether two timers of a key measure the same expiry.
func (t *Timer) SameExpiry(other *Timer) bool {
	return t.Stamp == other.Stamp && t.TTLMillis == other.TTLMillis
}

// AppendTimer appends a timer.
func AppendTimer(dst []byte, v *Timer) []byte { return write(dst, v, (*coder).timer) }

// DecodeTimer decodes the output of AppendTimer.
func DecodeTimer(body []byte) (Timer, error) {
	return read("Timer", body, (*coder).timer)
}

func (c *coder) timer(t *Timer) {
	defer c.end(c.begin("timer"))
	c.blob("key", &t.Key, CommandBytesMax)
	c.uint("stamp", &t.Stamp)
	c.boundedNumber("ttl", &t.TTLMillis, 1, TTLMillisMax)
	c.uint("start", &t.StartUnixMillis)
}
