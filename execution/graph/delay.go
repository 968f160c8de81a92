package graph

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Delay says which missing instances a committed command had to wait for, one after the other. An instance is missing
// while it is unknown or undecided.
type Delay struct {
	Instances int               // how many
	Longest   []Wait            // those that have delayed the command most, at most heldMax
	Current   epaxos.InstanceID // the one that it waits for now, or zero
	since     time.Duration     // when it began to wait for Current
	last      Wait
}

// Wait is an instance for which a command had to wait.
type Wait struct {
	Instance epaxos.InstanceID
	Duration time.Duration
}

const heldMax = 4

// begin records that a command waits for an instance now. d may be nil.
func (d *Delay) begin(by epaxos.InstanceID, now time.Duration) *Delay {
	if d == nil {
		d = &Delay{}
	}
	if d.Current != by {
		d.end(now)
		d.Instances, d.Current, d.since = d.Instances+1, by, now
	}
	return d
}

// end records that a command no longer waits. d may be nil.
func (d *Delay) end(now time.Duration) *Delay {
	if d == nil || d.Current.IsZero() {
		return d
	}
	last := Wait{d.Current, now - d.since}
	d.Current, d.last = epaxos.InstanceID{}, last
	if len(d.Longest) < heldMax {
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

// inherit corrects what a command has waited for, when it no longer has to wait for the command in front of it. If that
// one was delayed itself for most of this time, the same instance has delayed both.
func (d *Delay) inherit(front *Delay, now time.Duration) {
	if front == nil {
		return
	}
	held := front.last
	if !front.Current.IsZero() {
		held = Wait{front.Current, now - front.since}
	}
	if 2*held.Duration > now-d.since {
		d.Current = held.Instance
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
	for range chainMax { // the instance may have been committed, and wait for another one now
		v = g.find(current)
		if v == nil || v.delay == nil || v.delay.Current.IsZero() {
			break
		}
		current = v.delay.Current
		if 2*(g.now-v.delay.since) > g.now-d.since { // see inherit
			d.Current = current
		}
	}
	d.end(g.now)
	d.Current = current
	return &d
}

// chainMax limits how many commands Delay follows.
const chainMax = 1000

// find returns the vertex of an instance, or nil.
func (g *Graph) find(id epaxos.InstanceID) *vertex {
	column, ok := g.place(id)
	if !ok {
		return nil
	}
	return g.columns[column].at(id.Slot)
}
