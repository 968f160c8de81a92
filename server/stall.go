package server

import "time"

// A replica with a slow disk or too little processor time still works, but delays each write that it leads. So the
// event loop measures how long it has to wait for either. The replicas compare these times, and they and their clients
// then avoid one that is much slower than the rest (rule L12 of docs/internals/protocol).

// stallMeter measures how long the event loop waits for its disk or for a processor.
type stallMeter struct {
	lastLogGroup   uint64        // the last saved group of the log
	tickDelay      time.Duration // the longest delay of a tick since then
	longStallCount int           // stalls that have confirmed that the replica is slow
}

// reportStallToNode tells the node how long a turn took until its sync ended, or how late a tick was if that is longer,
// and updates longStallCount. It skips turns that saved nothing.
func (l *loop) reportStallToNode(began, saved time.Duration) {
	meter, group := &l.stallMeter, l.store.LastGroup()
	if group == meter.lastLogGroup {
		return
	}
	stall := max(saved-began, meter.tickDelay)
	meter.lastLogGroup, meter.tickDelay = group, 0
	l.node.NoteStall(saved, stall)
	switch slowness := l.node.Slowness(l.id); {
	case slowness == 0:
		meter.longStallCount = 0
	case stall >= slowness/4:
		meter.longStallCount++
	}
}

// confirmedSlowness returns the slowness for the status, or 0 until ten long stalls have confirmed it. Clients learn of
// the slowness at once, but the status must be more careful, because it triggers alerts.
func (l *loop) confirmedSlowness() time.Duration {
	const evidence = 10
	if l.stallMeter.longStallCount < evidence {
		return 0
	}
	return l.node.Slowness(l.id)
}

const slowWarning = "the replica is much slower than the others, so clients avoid it: check its disk and its CPU limit"

// stall is a time in which the replica did nothing: its disk did not respond, it was stopped, or it had no CPU time.
type stall struct{ from, to time.Duration }

// stallMin is the shortest stall that we report.
const stallMin = time.Second

// updateLastStall sets lastStall if the time between from and to exceeds usual by at least stallMin.
func (l *loop) updateLastStall(from, to, usual time.Duration) {
	if to-from >= usual+stallMin {
		l.lastStall = stall{from, to}
	}
}
