package replica

import (
	"time"

	"github.com/epaxos/epaxos/internal/share"
)

const (
	// recentWritesHalfLife is about as long as a large compaction takes.
	recentWritesHalfLife = 10 * time.Second
	// recentWritesMin is the least sum of recent writes that explains why compactions are behind.
	recentWritesMin = 32 << 20
	// compactionTimeDivisor is the ratio of the elapsed time to what the writers are charged together. A user who keeps
	// the event loop busy must still have a higher usage.
	compactionTimeDivisor = 2
)

// recentWrites divides the time for compactions between the users who have caused them (rule U14). Compactions that
// are behind take the processors from the event loop, so every request seems expensive. Their cause is held by then
// (rule U21), and the throttle would blame whoever is left.
type recentWrites struct {
	bytes     map[string]int // by user: what it has added to the tables, through any leader
	chargedAt time.Duration
	halvedAt  time.Duration
}

// charge adds the time since the last call to the usage of the writers if compactions are behind.
func (w *recentWrites) charge(now time.Duration, isBehind bool, throttle share.Throttle) {
	took := min(now-w.chargedAt, time.Second) / compactionTimeDivisor // there are no calls during a state transfer
	halvings := (now - w.halvedAt) / recentWritesHalfLife
	w.chargedAt, w.halvedAt = now, w.halvedAt+halvings*recentWritesHalfLife
	if !isBehind && halvings == 0 {
		return
	}
	total := 0
	//lint:ordered each entry is handled independently
	for user := range w.bytes {
		w.bytes[user] >>= halvings
		if total += w.bytes[user]; w.bytes[user] == 0 {
			delete(w.bytes, user)
		}
	}
	if !isBehind {
		return
	}
	//lint:ordered each entry is handled independently
	for user, bytes := range w.bytes {
		throttle.Charge(user, time.Duration(float64(took)*float64(bytes)/float64(max(total, recentWritesMin))))
	}
}
