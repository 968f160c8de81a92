package watch

import (
	"iter"
	"slices"
)

// index finds the waiting polls whose spans may contain a key. It groups them by their stem, so a write does not have
// to look at the watches of unrelated keys and prefixes.
type index struct {
	byStem  map[string][]*poll
	lengths []int       // of the stems, ascending
	polls   map[int]int // for each of these lengths
}

func newIndex() index { return index{byStem: map[string][]*poll{}, polls: map[int]int{}} }

// stem returns a prefix of all keys in [from, end).
func stem(from, end string) string {
	n := 0
	for n < len(from) && n < len(end) && from[n] == end[n] {
		n++
	}
	if n < len(from) && n == len(end)-1 && from[n]+1 == end[n] { // end is the first key after a prefix
		n++
	}
	return from[:n]
}

func (x *index) add(p *poll) {
	s := stem(p.From, p.End)
	p.at, x.byStem[s] = len(x.byStem[s]), append(x.byStem[s], p)
	if x.polls[len(s)]++; x.polls[len(s)] == 1 {
		x.lengths = append(x.lengths, len(s))
		slices.Sort(x.lengths)
	}
}

func (x *index) remove(p *poll) {
	s := stem(p.From, p.End)
	list := x.byStem[s]
	last := len(list) - 1
	list[p.at] = list[last]
	list[p.at].at = p.at
	list[last] = nil
	if x.byStem[s] = list[:last]; last == 0 {
		delete(x.byStem, s)
	}
	if x.polls[len(s)]--; x.polls[len(s)] == 0 {
		x.lengths = slices.DeleteFunc(x.lengths, func(n int) bool { return n == len(s) })
	}
}

// candidates returns the polls whose stem is a prefix of the key. The caller may remove the current one, which is why
// we go backwards.
func (x *index) candidates(key string) iter.Seq[*poll] {
	return func(yield func(*poll) bool) {
		fit, _ := slices.BinarySearch(x.lengths, len(key)+1)
		for _, n := range slices.Backward(x.lengths[:fit]) {
			for _, p := range slices.Backward(x.byStem[key[:n]]) {
				if !yield(p) {
					return
				}
			}
		}
	}
}
