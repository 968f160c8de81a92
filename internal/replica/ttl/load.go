package ttl

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// After a start, the timers must be read from the state. There can be millions, so this is spread over many ticks, in
// the order of their keys. Meanwhile, a request for one key loads that timer at once, and one for a range waits until
// its timers are loaded (rule E8).

const timersLoadedPerTick = 4096

// load starts up to timersLoadedPerTick more of the timers in the state.
func (ts *Timers) load(now time.Duration) error {
	if ts.isLoaded {
		return nil
	}
	next, count := "", 0
	rest, err := ts.appliedState.Timers(ts.loadedUpTo, "", func(t wire.Timer) bool {
		count++
		if count > timersLoadedPerTick {
			next = t.Key
			return false
		}
		ts.set(now, ts.startOf(now, &t), t)
		return true
	})
	ts.loadedUpTo = cmp.Or(next, rest)
	ts.isLoaded = ts.loadedUpTo == "" && err == nil
	return err
}

// ensureLoaded reports whether the tree has all timers of a range. A single key does not wait for load.
func (ts *Timers) ensureLoaded(now time.Duration, from, end string) (loaded bool, err error) {
	switch {
	case ts.isLoaded || end != "" && end <= ts.loadedUpTo:
		return true, nil
	case end == from+"\x00":
		t, err := ts.appliedState.Timer(from)
		if err == nil {
			ts.set(now, ts.startOf(now, &t), t)
		}
		return true, err
	}
	loaded = true
	rest, err := ts.appliedState.Timers(max(from, ts.loadedUpTo), end, func(wire.Timer) bool {
		loaded = false
		return false
	})
	return loaded && rest == "", err
}
