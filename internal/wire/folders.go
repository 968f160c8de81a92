package wire

import (
	"strings"
)

// Folders groups the keys of a range. The zero value puts no key into a folder.
type Folders struct {
	Separator string
	Offset    uint64 // bytes at the beginning of a key in which Separator has no meaning
}

// Of returns the folder of a key: its beginning, up to and including the first Separator after Offset. It returns ""
// if there is no such separator.
func (f Folders) Of(key string) string {
	if f.Separator == "" || uint64(len(key)) < f.Offset {
		return ""
	}
	at := linearIndex(key[f.Offset:], f.Separator)
	if at < 0 {
		return ""
	}
	return key[:int(f.Offset)+at+len(f.Separator)]
}

// linearIndex returns the same as strings.Index, which can take quadratic time for a crafted pattern. For a long
// pattern, it uses the algorithm of Knuth, Morris and Pratt.
func linearIndex(s, pattern string) int {
	if len(pattern) <= 32 || len(pattern) >= len(s) {
		return strings.Index(s, pattern)
	}
	borders := make([]int32, len(pattern)) // the length of the longest proper prefix that also ends at each position
	advance := func(matched int32, b byte) int32 {
		for ; pattern[matched] != b; matched = borders[matched-1] {
			if matched == 0 {
				return 0
			}
		}
		return matched + 1
	}
	for i := 1; i < len(pattern); i++ {
		borders[i] = advance(borders[i-1], pattern[i])
	}
	for i, matched := 0, int32(0); i < len(s); i++ {
		matched = advance(matched, s[i])
		if int(matched) == len(pattern) {
			return i + 1 - len(pattern)
		}
	}
	return -1
}
