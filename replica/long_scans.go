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
)

// longScanTracker finds the restricted users whose scans must not precede a global command (rule L17). No footprint
// shows that a scan is long, but it only is if its range has many deleted keys.
type longScanTracker struct {
	deletes  map[string]uint64 // by user
	halvesAt time.Duration     // when deletes is halved next
	deleters []string          // the users with many deletes
}

// interruptedCommand is a command that is in a long scan (rule X14).
type interruptedCommand struct {
	id   epaxos.InstanceID
	user string
}

// mayHoldBack reports whether quiescence may delay a user for its scans.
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
	n.interrupted = slices.DeleteFunc(n.interrupted, func(c interruptedCommand) bool { return c.id == id })
	if interrupted && n.mayHoldBack(c.Requests[0].Originator()) {
		n.interrupted = append(n.interrupted, interruptedCommand{id, c.Requests[0].Originator()})
	}
}

// reportLongScans tells the core who has a long scan, or else who may begin one.
func (n *Node) reportLongScans() {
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
	scans := epaxos.LongScans{Running: len(n.interrupted) > 0}
	for _, c := range n.interrupted {
		scans.Users = append(scans.Users, c.user)
	}
	for _, user := range t.deleters {
		if !scans.Running && n.mayHoldBack(user) { // the others must not wait for the scan that is running
			scans.Users = append(scans.Users, user)
		}
	}
	n.epaxos.SetLongScans(n.now, scans)
}
