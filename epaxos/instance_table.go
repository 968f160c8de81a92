package epaxos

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
	pages  map[Slot]*instancePage
	recent [4]struct {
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
		c.recent[number%Slot(len(c.recent))].page = nil
	}
}

func (c *tableColumn) page(number Slot, create bool) *instancePage {
	recent := &c.recent[number%Slot(len(c.recent))]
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
