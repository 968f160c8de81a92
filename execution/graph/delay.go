package graph

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Delay says which missing instances a committed command had to wait for, one after the other. An instance is missing
// while it is unknown or undecided.
type Delay struct {
	WaitCount      int               // number of missing instances so far
	LongestWaits   []Wait            // the waits that have delayed the command most, at most longestWaitsMax
	CurrentBlocker epaxos.InstanceID // the instance that the command waits for now, or zero
	waitingSince   time.Duration     // when the wait for CurrentBlocker began
	lastWait       Wait
}

// Wait is an instance for which a command had to wait.
type Wait struct {
	Instance epaxos.InstanceID
	Duration time.Duration
}

const longestWaitsMax = 4

// beginWait records that a command waits for blocker from now on. It returns d, or a new Delay if d is nil.
func (d *Delay) beginWait(blocker epaxos.InstanceID, now time.Duration) *Delay {
	if d == nil {
		d = &Delay{}
	}
	if d.CurrentBlocker != blocker {
		d.endWait(now)
		d.WaitCount++
		d.CurrentBlocker = blocker
		d.waitingSince = now
	}
	return d
}

// endWait ends the current wait, keeps it if it is among the longest, and returns d, which may be nil.
func (d *Delay) endWait(now time.Duration) *Delay {
	if d == nil || d.CurrentBlocker.IsZero() {
		return d
	}
	last := Wait{d.CurrentBlocker, now - d.waitingSince}
	d.CurrentBlocker, d.lastWait = epaxos.InstanceID{}, last
	if len(d.LongestWaits) < longestWaitsMax {
		d.LongestWaits = append(d.LongestWaits, last)
		return d
	}
	shortest := 0
	for i, h := range d.LongestWaits {
		if h.Duration < d.LongestWaits[shortest].Duration {
			shortest = i
		}
	}
	if last.Duration > d.LongestWaits[shortest].Duration {
		d.LongestWaits[shortest] = last
	}
	return d
}

// inheritCause is called when the command of d stops waiting for another command, whose delay is front. That command
// may have been waiting itself. If its latest wait lasted more than half as long as the current wait of d, the instance
// that it waited for is the real cause, and becomes the blocker of d.
func (d *Delay) inheritCause(front *Delay, now time.Duration) {
	if front == nil {
		return
	}
	wait := front.lastWait
	if !front.CurrentBlocker.IsZero() {
		wait = Wait{front.CurrentBlocker, now - front.waitingSince}
	}
	if 2*wait.Duration > now-d.waitingSince {
		d.CurrentBlocker = wait.Instance
	}
}

// SetTime sets the clock by which waits are measured, see Delay. The time must not decrease.
func (g *Graph) SetTime(now time.Duration) { g.now = now }

// Delay returns what has delayed a committed command until now. It returns nil if the command did not have to wait or
// was executed.
func (g *Graph) Delay(id epaxos.InstanceID) *Delay {
	v := g.findVertex(id)
	if v == nil || v.delay == nil {
		return nil
	}
	d := *v.delay
	d.LongestWaits = slices.Clone(d.LongestWaits)
	current := d.CurrentBlocker
	for range delayChainMax { // follow the chain: a blocker may be committed by now, and have a blocker itself
		v = g.findVertex(current)
		if v == nil || v.delay == nil || v.delay.CurrentBlocker.IsZero() {
			break
		}
		current = v.delay.CurrentBlocker
		// As in inheritCause, this blocker counts as the cause if it accounts for more than half of the wait.
		if 2*(g.now-v.delay.waitingSince) > g.now-d.waitingSince {
			d.CurrentBlocker = current
		}
	}
	d.endWait(g.now)
	d.CurrentBlocker = current
	return &d
}

// delayChainMax limits how many commands Delay follows.
const delayChainMax = 1000

// findVertex returns the vertex of an instance, or nil.
func (g *Graph) findVertex(id epaxos.InstanceID) *vertex {
	column, ok := g.columnOf(id)
	if !ok {
		return nil
	}
	return g.columns[column].vertexAt(id.Slot)
}
