package redis

import "slices"

// lcs finds the longest common subsequence of two values.
func lcs(r request) step {
	with := map[string]bool{}
	var shortest int64
	for i := 3; i < len(r.args); i++ {
		switch word := r.word(i); {
		case word == "len", word == "idx", word == "withmatchlen":
			with[word] = true
		case word == "minmatchlen" && i+1 < len(r.args):
			i++
			var ok bool
			if shortest, ok = parseInt(r.args[i]); !ok {
				return fail(errInteger)
			}
		default:
			return fail(errSyntax)
		}
	}
	if with["len"] && with["idx"] {
		return fail(failure("ERR If you want both the length and indexes, please just use IDX."))
	}
	keys := []string{r.key(1), r.key(2)}
	return computed(func(v *view) reply {
		a, b := v.get(keys[0]).value, v.get(keys[1]).value
		if len(a)+1 > budgetBytes/4/(len(b)+1) || !v.spend(4*(len(a)+1)*(len(b)+1)) {
			return failure("ERR the values are too long for LCS")
		}
		var common []byte
		var matches []reply
		for _, m := range slices.Backward(commonRuns(a, b)) {
			common = append(common, a[m.a:m.a+m.length]...)
			match := []reply{[]reply{m.a, m.a + m.length - 1}, []reply{m.b, m.b + m.length - 1}}
			if with["withmatchlen"] {
				match = append(match, m.length)
			}
			if m.length >= shortest {
				matches = append(matches, match)
			}
		}
		switch {
		case with["idx"]:
			slices.Reverse(matches)
			return pairs{"matches", matches, "len", int64(len(common))}
		case with["len"]:
			return int64(len(common))
		default:
			return common
		}
	}, keys...)
}

// commonRun is a contiguous part of a common subsequence, with its offsets in both values.
type commonRun struct{ a, b, length int64 }

// commonRuns returns the parts of a longest common subsequence, starting with the last.
func commonRuns(a, b []byte) (runs []commonRun) {
	width := len(b) + 1
	lengths := make([]int32, (len(a)+1)*width) // for each pair of prefixes
	for i := range a {
		for j := range b {
			if at := (i+1)*width + j + 1; a[i] == b[j] {
				lengths[at] = lengths[at-width-1] + 1
			} else {
				lengths[at] = max(lengths[at-width], lengths[at-1])
			}
		}
	}
	for i, j := len(a), len(b); i > 0 && j > 0; {
		switch at := i*width + j; {
		case a[i-1] == b[j-1]:
			end := i
			for i > 0 && j > 0 && a[i-1] == b[j-1] {
				i, j = i-1, j-1
			}
			runs = append(runs, commonRun{int64(i), int64(j), int64(end - i)})
		case lengths[at-width] > lengths[at-1]:
			i--
		default:
			j--
		}
	}
	return runs
}
