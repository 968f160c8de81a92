package graph

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Delay says which missing instances a committed command had to wait for, one after the other. An instance is missing
// while it is unknown or undecided.
type Delay struct {
	Instances int               // number of missing instances so far
	Longest   []Wait            // the waits that have delayed the command most, at most longestWaitsMax
	Current   epaxos.InstanceID // the instance that the command waits for now, or zero
	since     time.Duration     // when it began to wait for Current
	lastWait  Wait
}

// Wait is an instance for which a command had to wait.
type Wait struct {
	Instance epaxos.InstanceID
	Duration time.Duration
}

const longestWaitsMax = 4

// beginWait records that a command waits for an instance now. d may be nil.
func (d *Delay) beginWait(blocker epaxos.InstanceID, now time.Duration) *Delay {
	if d == nil {
		d = &Delay{}
	}
	if d.Current != blocker {
		d.endWait(now)
		d.Instances, d.Current, d.since = d.Instances+1, blocker, now
	}
	return d
}

// endWait records that a command no longer waits. d may be nil.
func (d *Delay) endWait(now time.Duration) *Delay {
	if d == nil || d.Current.IsZero() {
		return d
	}
	last := Wait{d.Current, now - d.since}
	d.Current, d.lastWait = epaxos.InstanceID{}, last
	if len(d.Longest) < longestWaitsMax {
		d.Longest = append(d.Longest, last)
		return d
	}
	shortest := 0
	for i, h := range d.Longest {
		if h.Duration < d.Longest[shortest].Duration {
			shortest = i
		}
	}
	if last.Duration > d.Longest[shortest].Duration {
		d.Longest[shortest] = last
	}
	return d
}

// inheritCause corrects what a command has waited for, when it no longer has to wait for the command in front of it. If
// that one was delayed itself for most of this time, the same instance has delayed both.
func (d *Delay) inheritCause(front *Delay, now time.Duration) {
	if front == nil {
		return
	}
	wait := front.lastWait
	if !front.Current.IsZero() {
		wait = Wait{front.Current, now - front.since}
	}
	if 2*wait.Duration > now-d.since {
		d.Current = wait.Instance
	}
}

// SetTime sets the time for Delay. It must not decrease.
func (g *Graph) SetTime(now time.Duration) { g.now = now }

// Delay returns what has delayed a committed command until now. It returns nil if the command did not have to wait or
// was executed.
func (g *Graph) Delay(id epaxos.InstanceID) *Delay {
	v := g.find(id)
	if v == nil || v.delay == nil {
		return nil
	}
	d := *v.delay
	d.Longest = slices.Clone(d.Longest)
	current := d.Current
	for range delayChainMax { // the instance may have been committed, and wait for another one now
		v = g.find(current)
		if v == nil || v.delay == nil || v.delay.Current.IsZero() {
			break
		}
		current = v.delay.Current
		if 2*(g.now-v.delay.since) > g.now-d.since { // as in inheritCause, the longer part of the wait counts
			d.Current = current
		}
	}
	d.endWait(g.now)
	d.Current = current
	return &d
}

// delayChainMax limits how many commands Delay follows.
const delayChainMax = 1000

// find returns the vertex of an instance, or nil.
func (g *Graph) find(id epaxos.InstanceID) *vertex {
	column, ok := g.columnOf(id)
	if !ok {
		return nil
	}
	return g.columns[column].vertexAt(id.Slot)
}
