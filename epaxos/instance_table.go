package epaxos

import (
	"iter"
	"slices"
)

// instanceTable finds instances by column and slot. Since slots are used in order and without gaps, they can be stored
// in pages. The pages are small, so that a message with a wrong slot does not use up much memory.
type instanceTable struct {
	columns []tableColumn
}

const (
	pageBits = 6
	pageSize = 1 << pageBits
)

type instancePage [pageSize]*instance

// tableColumn caches the pages that were used last, because almost all lookups are for recent slots.
type tableColumn struct {
	pages       map[Slot]*instancePage
	cachedPages [4]struct {
		number Slot
		page   *instancePage
	}
}

func newInstanceTable(columns int) instanceTable {
	t := instanceTable{columns: make([]tableColumn, columns)}
	for i := range t.columns {
		t.columns[i].pages = map[Slot]*instancePage{}
	}
	return t
}

// at returns an instance, or nil if it doesn't exist.
func (t *instanceTable) at(column int, slot Slot) *instance {
	if p := t.columns[column].page(slot>>pageBits, false); p != nil {
		return p[slot&(pageSize-1)]
	}
	return nil
}

// between yields the instances of a column from the first to the last slot. It skips missing pages, because a damaged
// log can leave a gap of any length. It may miss instances that are created meanwhile.
func (t *instanceTable) between(column int, first, last Slot) iter.Seq[*instance] {
	return func(yield func(*instance) bool) {
		if first > last {
			return
		}
		var numbers []Slot
		//lint:ordered the numbers are sorted below
		for number := range t.columns[column].pages {
			numbers = append(numbers, number)
		}
		slices.Sort(numbers)
		for _, number := range numbers {
			start := number << pageBits
			for slot := max(start, first); slot <= min(start+pageSize-1, last); slot++ {
				if in := t.at(column, slot); in != nil && !yield(in) {
					return
				}
			}
		}
	}
}

func (t *instanceTable) set(in *instance) {
	t.columns[in.column].page(in.id.Slot>>pageBits, true)[in.id.Slot&(pageSize-1)] = in
}

// drop removes an instance. The instances of a column must be removed in order, so that a page can be released with
// its last instance.
func (t *instanceTable) drop(column int, slot Slot) {
	c := &t.columns[column]
	number := slot >> pageBits
	p := c.page(number, false)
	if p == nil {
		return
	}
	p[slot&(pageSize-1)] = nil
	if slot&(pageSize-1) == pageSize-1 {
		delete(c.pages, number)
		c.cachedPages[number%Slot(len(c.cachedPages))].page = nil
	}
}

func (c *tableColumn) page(number Slot, create bool) *instancePage {
	recent := &c.cachedPages[number%Slot(len(c.cachedPages))]
	if recent.page != nil && recent.number == number {
		return recent.page
	}
	p := c.pages[number]
	if p == nil {
		if !create {
			return nil
		}
		p = new(instancePage)
		c.pages[number] = p
	}
	recent.number, recent.page = number, p
	return p
}
