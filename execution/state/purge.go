package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A purge records a cutoff for each of its names, and rewrites nothing (rule H18 of docs/internals/protocol). So that
// the cutoffs do not pile up, it also folds those that are older than the journal into the one for all keys. None is
// ever dropped, because a voter that returns after a long time still has the changes that it hides.
//
// Each cutoff has its own key in the state. All of them are also in memory, so the time of a purge only depends on its
// own names.

// cutoffs is what the state has of purges.
type cutoffs struct {
	index *cutoffIndex
	// queue has the cutoffs of single names, oldest first. If a name was purged again, it also has the replaced cutoff.
	queue        []wire.Cutoff
	count        int // of the cutoffs in queue that are not replaced
	lastSequence uint64
}

// Purge hides the changes of some names before an instance. unixMillis is the agreed time of its request, or 0. If the
// names do not fit, it has no effect and returns TooManyPurges.
func (s *State) Purge(id epaxos.InstanceID, unixMillis uint64, p *wire.Purge) (Status, error) {
	c, err := s.loadCutoffs()
	if err != nil {
		return 0, err
	}
	folded, rest := c.oldest(unixMillis, p.JournalAgeMillis)
	allKeys := c.index.allKeys
	isDropped := map[wire.NameHash]bool{} // the cutoffs that are folded or replaced
	for _, cutoff := range folded {
		isDropped[cutoff.Hash] = true
		if cutoff.Sequence > allKeys.Sequence {
			allKeys = s.newCutoff(wire.AllKeys, cutoff.Instance, cutoff.Sequence, cutoff.UnixMillis)
		}
	}
	var added []wire.Cutoff
	isAdded := map[wire.NameHash]bool{}
	sequence := c.lastSequence
	for _, name := range p.Names {
		cutoff := s.newCutoff(name, id, sequence+1, unixMillis)
		switch {
		case isAdded[cutoff.Hash]:
			continue
		case name == wire.AllKeys:
			allKeys = cutoff
		default:
			added = append(added, cutoff)
		}
		isAdded[cutoff.Hash] = true
		sequence++
		if c.index.find(cutoff.Hint, cutoff.Hash) != nil {
			isDropped[cutoff.Hash] = true
		}
	}
	count := c.count - len(isDropped) + len(added)
	if count > wire.PurgedNamesMax {
		return TooManyPurges, nil
	}

	s.storeCutoffs(folded, added, allKeys)
	c.index = c.index.changed(folded, added, allKeys)
	c.queue = append(rest, added...)
	c.count = count
	c.lastSequence = sequence
	if len(c.queue) > 2*c.count {
		c.queue = slices.DeleteFunc(c.queue, c.isReplaced)
	}
	s.visibilities = nil
	return Executed, nil
}

func (s *State) newCutoff(name wire.PurgedName, id epaxos.InstanceID, sequence, unixMillis uint64) wire.Cutoff {
	return wire.Cutoff{
		Hash: name.Hash(s.lineageID), Hint: newHinter(name.Queue).add(name.Name).hint(), Length: uint32(len(name.Name)),
		IsPrefix: name.IsPrefix, IsOfJobs: name.Queue != "", Instance: id, Sequence: sequence, UnixMillis: unixMillis,
	}
}

// oldest returns the cutoffs that a purge folds, and the rest of the queue. A cutoff is folded if it is older than age,
// or than the cutoff for all keys. One without a time waits for a later one that is old. To keep a purge short, we only
// fold as many as it can add.
func (c *cutoffs) oldest(nowMillis, ageMillis uint64) (folded, rest []wire.Cutoff) {
	rest = c.queue
	for i, cutoff := range c.queue {
		isOld := cutoff.UnixMillis > 0 && ageMillis > 0 && cutoff.UnixMillis+ageMillis < nowMillis
		switch {
		case len(folded) == wire.PurgeNamesMax:
			return folded, rest
		case c.isReplaced(cutoff):
		case isOld || cutoff.Sequence <= c.index.allKeys.Sequence:
			later := len(c.queue) - i - 1
			for ; len(rest) > later && len(folded) < wire.PurgeNamesMax; rest = rest[1:] {
				if !c.isReplaced(rest[0]) {
					folded = append(folded, rest[0])
				}
			}
		case cutoff.UnixMillis > 0:
			return folded, rest
		}
	}
	return folded, rest
}

func (c *cutoffs) isReplaced(cutoff wire.Cutoff) bool {
	current := c.index.find(cutoff.Hint, cutoff.Hash)
	return current == nil || current.Sequence != cutoff.Sequence
}

func (s *State) storeCutoffs(folded, added []wire.Cutoff, allKeys wire.Cutoff) {
	keyOf := func(cutoff *wire.Cutoff) string { return wire.CutoffPrefix + string(cutoff.Hash[:]) }
	for i := range folded {
		s.Delete(epaxos.SpaceControl, keyOf(&folded[i]))
	}
	for i := range added {
		s.Put(epaxos.SpaceControl, keyOf(&added[i]), wire.AppendCutoff(nil, &added[i]))
	}
	if allKeys != s.cutoffs.index.allKeys {
		s.Put(epaxos.SpaceControl, keyOf(&allKeys), wire.AppendCutoff(nil, &allKeys))
		s.dropLevel4Purges() // they are all older
	}
}

// loadCutoffs returns the cutoffs, and reads them when they are first needed.
func (s *State) loadCutoffs() (_ *cutoffs, err error) {
	if s.cutoffs != nil {
		return s.cutoffs, nil
	}
	var c cutoffs
	var allKeys wire.Cutoff
	allKeysHash := wire.AllKeys.Hash(s.lineageID)
	stored := Scan{Space: epaxos.SpaceControl, From: wire.CutoffPrefix, To: wire.PrefixEnd(wire.CutoffPrefix)}
	_, accessErr := s.Scan(stored, func(_ string, body []byte) bool {
		var cutoff wire.Cutoff
		if cutoff, err = wire.DecodeCutoff(body); cutoff.Hash == allKeysHash {
			allKeys = cutoff
		} else {
			c.queue = append(c.queue, cutoff)
		}
		c.lastSequence = max(c.lastSequence, cutoff.Sequence)
		return err == nil
	})
	if err = cmp.Or(accessErr, err); err != nil {
		return nil, fmt.Errorf("cutoffs of purges: %w", err)
	}
	slices.SortFunc(c.queue, func(a, b wire.Cutoff) int { return cmp.Compare(a.Sequence, b.Sequence) })
	c.index = (&cutoffIndex{lineageID: s.lineageID}).changed(nil, c.queue, allKeys)
	c.count = len(c.queue)
	s.cutoffs = &c
	return s.cutoffs, nil
}
