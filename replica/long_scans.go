package replica

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	// A user may have long scans after deletesFactor times Config.TombstonesMax deletes. By default, skipping that many
	// keys takes about 0.2 seconds.
	deletesFactor = 4
	// deletesHalfLife is the time after which deletes count half. We do not know when Badger has compacted them.
	deletesHalfLife = time.Hour
	// scanSeriesGapMax is how long a series lasts after its last command, if the replica still has a backlog.
	scanSeriesGapMax = time.Second
)

// longScanTracker finds the restricted users whose scans must not precede a global command (rule L17). No footprint
// shows that a scan is long, but it only is if its range has many deleted keys.
type longScanTracker struct {
	deletes  map[string]uint64 // by user
	halvesAt time.Duration     // when deletes is halved next
	deleters []string          // the users with many deletes
}

// scanSeries describes the interrupted commands of a user (rule X14) that follow each other closely.
type scanSeries struct {
	user      string
	open      []epaxos.InstanceID // those that are not executed yet
	changedAt time.Duration       // when open last changed
	earlier   time.Duration       // the duration until then
}

// duration returns for how long the series has had an interrupted command.
func (s *scanSeries) duration(now time.Duration) time.Duration {
	if len(s.open) == 0 {
		return s.earlier
	}
	return s.earlier + now - s.changedAt
}

func (s *scanSeries) setOpen(now time.Duration, open []epaxos.InstanceID) {
	s.earlier, s.changedAt, s.open = s.duration(now), now, open
}

// mayHoldBack reports whether we may delay a user for its scans.
func (n *Node) mayHoldBack(user string) bool {
	return user != "" && (n.config.Throttle == nil || n.config.Throttle.MayPause(user))
}

func (n *Node) hasManyDeletes(user string) bool {
	return n.longScans.deletes[user]/deletesFactor >= uint64(n.config.TombstonesMax)
}

// noteDeletes counts the keys that a command of a user has deleted.
func (n *Node) noteDeletes(user string, count uint64) {
	t := &n.longScans
	if t.deletes == nil {
		t.deletes = map[string]uint64{}
	}
	if t.deletes[user] += count; !slices.Contains(t.deleters, user) && n.hasManyDeletes(user) {
		t.deleters = append(t.deleters, user)
	}
}

// noteAttempt records whether an attempt to execute a command was interrupted.
func (n *Node) noteAttempt(id epaxos.InstanceID, c *epaxos.Command, interrupted bool) {
	if !interrupted {
		for i := range n.scanSeries {
			s := &n.scanSeries[i]
			if at := slices.Index(s.open, id); at >= 0 {
				s.setOpen(n.now, slices.Delete(s.open, at, at+1))
			}
		}
		return
	}
	user := c.Requests[0].Originator()
	at := slices.IndexFunc(n.scanSeries, func(s scanSeries) bool { return s.user == user })
	if at < 0 {
		at, n.scanSeries = len(n.scanSeries), append(n.scanSeries, scanSeries{user: user})
	}
	if s := &n.scanSeries[at]; !slices.Contains(s.open, id) {
		s.setOpen(n.now, append(s.open, id))
	}
}

func (n *Node) halveDeletesIfDue() {
	t := &n.longScans
	if n.now >= t.halvesAt {
		t.halvesAt = n.now + deletesHalfLife
		//lint:ordered each entry is handled independently
		for user := range t.deletes {
			if t.deletes[user] /= 2; t.deletes[user] == 0 {
				delete(t.deletes, user)
			}
		}
		t.deleters = slices.DeleteFunc(t.deleters, func(user string) bool { return !n.hasManyDeletes(user) })
	}
}

// reportLongScans tells the core who has long scans, and who may begin one.
func (n *Node) reportLongScans() {
	n.halveDeletesIfDue()
	n.scanSeries = slices.DeleteFunc(n.scanSeries, func(s scanSeries) bool {
		return len(s.open) == 0 && (n.backlogSince == 0 || n.now-s.changedAt > scanSeriesGapMax)
	})
	var scans epaxos.LongScans
	for _, s := range n.scanSeries {
		switch {
		case !n.mayHoldBack(s.user):
		case s.duration(n.now) < saturatedAfter:
			scans.Possible = append(scans.Possible, s.user)
		default:
			if scans.Running = append(scans.Running, s.user); !n.hasManyDeletes(s.user) {
				n.noteDeletes(s.user, deletesFactor*uint64(n.config.TombstonesMax)) // it can repeat these scans
			}
		}
	}
	for _, user := range n.longScans.deleters {
		if n.mayHoldBack(user) {
			scans.Possible = append(scans.Possible, user)
		}
	}
	n.epaxos.SetLongScans(n.now, scans)
}
