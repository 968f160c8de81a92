package replica

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	// A scan may be long if its user has deleted this fraction of Config.TombstonesMax keys. So whoever causes a raise of
	// the floor alone and within deletesHalfLife counts, even if we have not seen its earlier deletes.
	longScanDivisor = 2
	// A chain of scans may be long after this fraction: a user may have 16 at each leader, over the same keys.
	longChainDivisor = 16 * longScanDivisor
	// deletesHalfLife is the time after which deletes count half. We do not know when Badger has compacted them.
	deletesHalfLife = time.Hour
	// scanIdleMax is how long interruptedCommands are kept after the last one, while further scans of their user wait.
	scanIdleMax = time.Second
)

// deleteCounter counts the keys that each user has recently deleted. No footprint shows that a scan is long, so
// these counts predict whose scans must not precede a global command (rule L17).
type deleteCounter struct {
	deletes  map[string]uint64 // by user
	halvesAt time.Duration     // when deletes is halved next
	deleters []string          // the users with enough deletes for a long chain
}

// interruptedCommands describes the interrupted commands of a user (rule X14) that follow each other closely.
type interruptedCommands struct {
	user      string
	open      []epaxos.InstanceID // those that are not executed yet
	changedAt time.Duration       // when open last changed
	earlier   time.Duration       // the duration until then
}

// duration returns for how long the user has had an interrupted command.
func (s *interruptedCommands) duration(now time.Duration) time.Duration {
	if len(s.open) == 0 {
		return s.earlier
	}
	return s.earlier + now - s.changedAt
}

func (s *interruptedCommands) setOpen(now time.Duration, open []epaxos.InstanceID) {
	s.earlier, s.changedAt, s.open = s.duration(now), now, open
}

// mayHoldBack reports whether we may delay a user for its scans.
func (n *Node) mayHoldBack(user string) bool {
	return user != "" && (n.config.Throttle == nil || n.config.Throttle.MayPause(user))
}

// hasDeleted reports whether a user has recently deleted a fraction of Config.TombstonesMax keys.
func (n *Node) hasDeleted(user string, divisor uint64) bool {
	return n.deleteCounter.deletes[user]*divisor >= uint64(n.config.TombstonesMax)
}

// noteDeletes counts the keys that a command of a user has deleted.
func (n *Node) noteDeletes(user string, count uint64) {
	t := &n.deleteCounter
	if t.deletes == nil {
		t.deletes = map[string]uint64{}
	}
	if t.deletes[user] += count; !slices.Contains(t.deleters, user) && n.hasDeleted(user, longChainDivisor) {
		t.deleters = append(t.deleters, user)
	}
}

// noteAttempt records whether an attempt to execute a command was interrupted.
func (n *Node) noteAttempt(id epaxos.InstanceID, c *epaxos.Command, interrupted bool) {
	if !interrupted {
		for i := range n.interruptedCommands {
			s := &n.interruptedCommands[i]
			if at := slices.Index(s.open, id); at >= 0 {
				s.setOpen(n.now, slices.Delete(s.open, at, at+1))
			}
		}
		return
	}
	user := c.Requests[0].Originator()
	at := slices.IndexFunc(n.interruptedCommands, func(s interruptedCommands) bool { return s.user == user })
	if at < 0 {
		at = len(n.interruptedCommands)
		n.interruptedCommands = append(n.interruptedCommands, interruptedCommands{user: user})
	}
	if s := &n.interruptedCommands[at]; !slices.Contains(s.open, id) {
		s.setOpen(n.now, append(s.open, id))
	}
}

func (n *Node) halveDeletesIfDue() {
	t := &n.deleteCounter
	if n.now >= t.halvesAt {
		t.halvesAt = n.now + deletesHalfLife
		//lint:ordered each entry is handled independently
		for user := range t.deletes {
			if t.deletes[user] /= 2; t.deletes[user] == 0 {
				delete(t.deletes, user)
			}
		}
		t.deleters = slices.DeleteFunc(t.deleters, func(user string) bool { return !n.hasDeleted(user, longChainDivisor) })
	}
}

// reportLongScans tells the core who has long scans, and who may begin one.
func (n *Node) reportLongScans() {
	n.halveDeletesIfDue()
	n.interruptedCommands = slices.DeleteFunc(n.interruptedCommands, func(s interruptedCommands) bool {
		return len(s.open) == 0 &&
			(n.backlogSince == 0 || n.now-s.changedAt > scanIdleMax || !n.graph.HasPendingScan(s.user))
	})
	var scans epaxos.LongScanUsers
	for _, s := range n.interruptedCommands {
		switch {
		case !n.mayHoldBack(s.user):
		case s.duration(n.now) < backlogAgeMin:
			scans.Possible = append(scans.Possible, s.user)
		default:
			if scans.Running = append(scans.Running, s.user); !n.hasDeleted(s.user, 1) {
				n.noteDeletes(s.user, uint64(n.config.TombstonesMax)) // it can repeat these scans
			}
		}
	}
	for _, user := range n.deleteCounter.deleters {
		switch {
		case !n.mayHoldBack(user):
		case n.hasDeleted(user, longScanDivisor):
			scans.Possible = append(scans.Possible, user)
		default:
			scans.Chained = append(scans.Chained, user)
		}
	}
	n.epaxos.SetLongScans(n.now, scans)
}
