package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

const (
	// slowCommandTime is the time from which a large command ends its turn, and may begin a pause.
	slowCommandTime = 3 * turnTime
	largePauseMax   = time.Second
)

// largeCommands holds the state that decides when a large command executes (rule X13).
type largeCommands struct {
	postponed []epaxos.InstanceID // the large commands that others could overtake since the last one began
	isNext    bool                // whether the next turn begins with a large command
	admitted  bool                // whether this turn has begun with one, and has executed no small one since

	slowUser    string                   // whose command has made the last turn slow, if it may be paused
	slowTime    time.Duration            // of that command, until TakeSlowCommand
	pauseEnds   map[string]time.Duration // by user
	pausedUntil time.Duration            // the latest of pauseEnds
	skipped     []epaxos.InstanceID      // the paused commands that this turn has seen since it has seen any other
}

func (l *largeCommands) beginTurn() {
	l.admitted, l.isNext, l.slowUser, l.skipped = l.isNext, false, "", l.skipped[:0]
}

// pauseSlowUser begins a pause of twice the last turn, if that has executed a slow command. The save of its writes
// takes about half of the pause. A request of another user takes several turns at two replicas, and would otherwise
// wait for a large command in each of them.
func (l *largeCommands) pauseSlowUser(now, turn time.Duration) {
	if l.slowUser == "" {
		return
	}
	if now >= l.pausedUntil {
		l.pauseEnds = map[string]time.Duration{}
	}
	end := now + min(2*turn, largePauseMax)
	l.pauseEnds[l.slowUser], l.pausedUntil = end, max(l.pausedUntil, end)
}

// isPaused reports whether the next command, which must be large, waits for the end of a pause.
func (n *Node) isPaused(c *epaxos.Command) bool {
	if n.now >= n.large.pausedUntil || len(c.Requests) == 0 {
		return false
	}
	r := &c.Requests[0]
	return n.now < n.large.pauseEnds[r.Account()] && n.graph.DelaysOnly(r.Originator())
}

// nextStep is what a turn does with the next command in the order.
type nextStep uint8

const (
	stepExecute nextStep = iota
	stepPrefetch
	stepYield // let the commands of another user overtake it
	stepEndTurn
)

// chooseStep lets the commands of all other users overtake a large one. When they have had this chance, the turn ends,
// so that they get their answers, and the next one begins with the large command.
func (n *Node) chooseStep(v *graph.Vertex) nextStep {
	l, isLarge := &n.large, n.graph.IsLarge(v.Command)
	if isLarge && n.prefetched[v.ID].accesses < len(v.Command.Footprint) && n.mayPauseUserOf(v.Command) {
		return stepPrefetch
	}
	if isLarge && n.isPaused(v.Command) {
		if slices.Contains(l.skipped, v.ID) {
			return stepEndTurn // nothing else is left, and a tick ends the pause
		}
		l.skipped = append(l.skipped, v.ID)
		return stepYield
	}
	l.skipped = l.skipped[:0]
	switch {
	case isLarge == l.admitted:
		return stepExecute
	case !isLarge:
		// Its answer must not wait for a further large one. Its user has had a turn, so another begins the next round.
		l.admitted = false
		return stepYield
	case slices.Contains(l.postponed, v.ID):
		l.postponed, l.isNext, n.workLeft = l.postponed[:0], true, true
		return stepEndTurn
	default:
		l.postponed = append(l.postponed, v.ID)
		return stepYield
	}
}

// prefetch continues to read the keys of a large command into the cache of the store, until the turn is used up. These
// lookups are the part of its work that can be spread over several turns.
func (n *Node) prefetch(v *graph.Vertex, b *turnBudget) error {
	const accessesPerLap = 64
	f, next := v.Command.Footprint, n.prefetched[v.ID].accesses
	for next < len(f) && !b.exhausted() {
		for end := min(next+accessesPerLap, len(f)); next < end; next++ {
			if err := n.state.Prefetch(&f[next]); err != nil {
				n.fatalErr = fmt.Errorf("prefetch the keys of %v: %w", v.ID, err)
				return n.fatalErr
			}
		}
		n.chargeUsers(v.Command, b.lap())
	}
	n.prefetched[v.ID] = prefetchProgress{requests: len(v.Command.Requests), accesses: next}
	return nil
}

// mayPauseUserOf reports whether a command belongs to a user who may be throttled (rule U14).
func (n *Node) mayPauseUserOf(c *epaxos.Command) bool {
	return n.config.Throttle != nil && len(c.Requests) > 0 && n.config.Throttle.MayPause(c.Requests[0].Account())
}

// noteCommandTime ends the turn after a slow attempt at a large command, and remembers its user for pauseSlowUser.
func (n *Node) noteCommandTime(b *turnBudget, c *epaxos.Command, took time.Duration) {
	if took >= slowCommandTime && n.graph.IsLarge(c) && n.mayPauseUserOf(c) {
		n.large.slowUser, n.large.slowTime, b.timeLeft = c.Requests[0].Account(), took, 0
	}
}

// TakeSlowCommand returns the time of a large command that has made the last call to Execute slow, with the estimate
// for its save. It is 0 if there was none, or if its user must not be throttled. It must follow each call to Execute.
func (n *Node) TakeSlowCommand() (user string, took time.Duration) {
	took, n.large.slowTime = n.large.slowTime, 0
	return n.large.slowUser, took
}
