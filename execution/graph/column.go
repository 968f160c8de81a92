package graph

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// pageSlots is the number of slots in a page.
const pageSlots = 256

// page contains the vertices of consecutive slots. An entry is nil if the instance is unknown.
type page [pageSlots]*vertex

// column contains the instances of one replica.
//
// Invariants: all instances up to knownUpTo are known, all up to orderedUpTo are ordered or executed, and
// all up to executedUpTo are executed. Each of the three is as high as possible. So executedUpTo <= orderedUpTo <=
// knownUpTo. A page exists only if it contains a known slot above executedUpTo.
type column struct {
	pages           map[epaxos.Slot]*page
	executedUpTo    epaxos.Slot
	orderedUpTo     epaxos.Slot
	knownUpTo       epaxos.Slot
	highestKnown    epaxos.Slot         // the highest known slot
	highestExecuted epaxos.Slot         // the highest executed slot, except those restored with a prefix
	wideVertices    slotList            // unordered vertices that access ranges or everything
	blocks          map[blockKey]*block // indexes of slots above orderedUpTo; nil if there are none
	gapWaiters      gapHeap             // vertices that wait for unknown slots of this column
}

// vertexAt returns the vertex of a slot. It returns executedVertex if the instance was executed, and nil if it is
// unknown.
func (c *column) vertexAt(slot epaxos.Slot) *vertex {
	if slot <= c.executedUpTo {
		return executedVertex
	}
	p := c.pages[slot/pageSlots]
	if p == nil {
		return nil
	}
	return p[slot%pageSlots]
}

func (c *column) set(slot epaxos.Slot, v *vertex) {
	c.highestKnown = max(c.highestKnown, slot)
	p := c.pages[slot/pageSlots]
	if p == nil {
		p = new(page)
		c.pages[slot/pageSlots] = p
	}
	p[slot%pageSlots] = v
}

// pageNumbers returns the numbers of all pages in ascending order. There are only a few, even if peers use slots that
// are far apart.
func (c *column) pageNumbers() []epaxos.Slot {
	numbers := make([]epaxos.Slot, 0, len(c.pages))
	//lint:ordered they are sorted below
	for number := range c.pages {
		numbers = append(numbers, number)
	}
	slices.Sort(numbers)
	return numbers
}

// advancePrefixes extends the three prefixes as far as possible.
func (c *column) advancePrefixes() {
	for v := c.vertexAt(c.knownUpTo + 1); v != nil; v = c.vertexAt(c.knownUpTo + 1) {
		c.knownUpTo++
	}
	for c.orderedUpTo < c.knownUpTo && c.vertexAt(c.orderedUpTo+1).state >= ordered {
		c.orderedUpTo++
		if c.blocks != nil {
			c.deleteOrderedBlocks()
		}
	}
	for c.executedUpTo < c.orderedUpTo && c.vertexAt(c.executedUpTo+1) == executedVertex {
		c.executedUpTo++
		if c.executedUpTo%pageSlots == pageSlots-1 {
			delete(c.pages, c.executedUpTo/pageSlots)
		}
	}
}

// markExecutedUpTo marks all instances up to slot as executed.
func (c *column) markExecutedUpTo(slot epaxos.Slot) {
	if slot <= c.executedUpTo {
		return
	}
	for number := c.executedUpTo / pageSlots; number < (slot+1)/pageSlots && len(c.pages) > 0; number++ {
		delete(c.pages, number)
	}
	c.executedUpTo, c.blocks = slot, nil
	c.orderedUpTo = max(c.orderedUpTo, slot)
	c.knownUpTo = max(c.knownUpTo, slot)
}

// highestAwaited returns the highest slot up to which a vertex waits for the column to be known, or 0.
func (c *column) highestAwaited() epaxos.Slot {
	var highest epaxos.Slot
	for i := range c.gapWaiters {
		highest = max(highest, c.gapWaiters[i].slot)
	}
	return highest
}

// gapHeap is a binary heap with the lowest slot first.
type gapHeap []gapWaiter

// gapWaiter is a vertex that has to wait until all instances up to a slot are known.
type gapWaiter struct {
	slot   epaxos.Slot
	vertex *vertex
}

func (h *gapHeap) push(slot epaxos.Slot, v *vertex) {
	*h = append(*h, gapWaiter{slot: slot, vertex: v})
	all := *h
	for i := len(all) - 1; i > 0; {
		parent := (i - 1) / 2
		if all[parent].slot <= all[i].slot {
			return
		}
		all[parent], all[i] = all[i], all[parent]
		i = parent
	}
}

// pop removes and returns a vertex that was only waiting for slots up to known. It returns nil if there is none.
func (h *gapHeap) pop(known epaxos.Slot) *vertex {
	all := *h
	if len(all) == 0 || all[0].slot > known {
		return nil
	}
	v := all[0].vertex
	last := len(all) - 1
	all[0], all[last] = all[last], gapWaiter{}
	all = all[:last]
	for i := 0; ; {
		least := i
		for child := 2*i + 1; child <= 2*i+2 && child < last; child++ {
			if all[child].slot < all[least].slot {
				least = child
			}
		}
		if least == i {
			break
		}
		all[least], all[i] = all[i], all[least]
		i = least
	}
	*h = all
	return v
}
