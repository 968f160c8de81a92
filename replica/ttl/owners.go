package ttl

import (
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
)

// keyOwners assigns the timers that a replica loads to users, by their rights (rule U15). The state cannot record who
// has started a timer, because replicas do not agree on which addition was the first (rule E3).
type keyOwners struct {
	byPrefix map[string]string // the restricted user who may write a prefix; empty if there are several
	lengths  []int             // of these prefixes, ascending
}

func newKeyOwners(users []wire.User) keyOwners {
	o := keyOwners{byPrefix: map[string]string{}}
	for _, u := range users {
		if u.Admin {
			continue
		}
		for _, prefix := range u.Write {
			if other, found := o.byPrefix[prefix]; !found {
				o.byPrefix[prefix], o.lengths = u.Name, append(o.lengths, len(prefix))
			} else if other != u.Name {
				o.byPrefix[prefix] = ""
			}
		}
	}
	slices.Sort(o.lengths)
	o.lengths = slices.Compact(o.lengths)
	return o
}

// of returns the user with the longest prefix of a key. It returns the empty name if there are none or several.
func (o keyOwners) of(key string) string {
	for _, n := range slices.Backward(o.lengths) {
		if user, found := o.byPrefix[key[:min(n, len(key))]]; found {
			return user
		}
	}
	return ""
}

// ranges divides all keys at both ends of each prefix. The result is in ascending order.
func (o keyOwners) ranges() []keyRange {
	bounds := []string{""}
	//lint:ordered the bounds are sorted below
	for prefix := range o.byPrefix {
		bounds = append(bounds, prefix, wire.PrefixEnd(prefix))
	}
	slices.Sort(bounds)
	bounds = append(slices.Compact(bounds), "")
	ranges := make([]keyRange, len(bounds)-1)
	for i := range ranges {
		ranges[i] = keyRange{bounds[i], bounds[i+1]}
	}
	return ranges
}

// groupRanges divides the result of ranges by owner.
func (o keyOwners) groupRanges(ranges []keyRange) (groups [][]keyRange) {
	indexes := map[string]int{}
	for _, r := range ranges {
		owner := o.of(r.from)
		i, found := indexes[owner]
		if !found {
			i, groups = len(groups), append(groups, nil)
			indexes[owner] = i
		}
		groups[i] = append(groups[i], r)
	}
	return groups
}
