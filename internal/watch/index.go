package watch

import (
	"iter"
	"slices"
)

// pollIndex finds the waiting polls whose ranges may contain a key. It groups them by the common prefix of their range,
// so a write does not look at the watches of unrelated keys and prefixes.
type pollIndex struct {
	byPrefix      map[string][]*poll
	prefixLengths []int       // distinct lengths of the prefixes, ascending
	countByLength map[int]int // number of polls by prefix length
}

func newPollIndex() pollIndex {
	return pollIndex{byPrefix: map[string][]*poll{}, countByLength: map[int]int{}}
}

// prefixBytesMax limits the prefixes in the index, because each change is looked up once for each of their lengths.
const prefixBytesMax = 512

// commonPrefix returns a prefix of all keys in [from, end).
func commonPrefix(from, end string) string {
	n := 0
	for n < len(from) && n < len(end) && from[n] == end[n] {
		n++
	}
	if n < len(from) && n == len(end)-1 && from[n]+1 == end[n] { // end is the first key after a prefix
		n++
	}
	return from[:min(n, prefixBytesMax)]
}

func (x *pollIndex) add(p *poll) {
	s := commonPrefix(p.From, p.End)
	p.listIndex, x.byPrefix[s] = len(x.byPrefix[s]), append(x.byPrefix[s], p)
	if x.countByLength[len(s)]++; x.countByLength[len(s)] == 1 {
		x.prefixLengths = append(x.prefixLengths, len(s))
		slices.Sort(x.prefixLengths)
	}
}

func (x *pollIndex) remove(p *poll) {
	s := commonPrefix(p.From, p.End)
	list := x.byPrefix[s]
	last := len(list) - 1
	list[p.listIndex] = list[last]
	list[p.listIndex].listIndex = p.listIndex
	list[last] = nil
	if x.byPrefix[s] = list[:last]; last == 0 {
		delete(x.byPrefix, s)
	}
	if x.countByLength[len(s)]--; x.countByLength[len(s)] == 0 {
		x.prefixLengths = slices.DeleteFunc(x.prefixLengths, func(n int) bool { return n == len(s) })
	}
}

// candidates returns the polls whose common prefix is a prefix of the key. It iterates backwards, so that the caller
// may remove the current poll from the index.
func (x *pollIndex) candidates(key string) iter.Seq[*poll] {
	return func(yield func(*poll) bool) {
		fit, _ := slices.BinarySearch(x.prefixLengths, len(key)+1)
		for _, n := range slices.Backward(x.prefixLengths[:fit]) {
			for _, p := range slices.Backward(x.byPrefix[key[:n]]) {
				if !yield(p) {
					return
				}
			}
		}
	}
}
