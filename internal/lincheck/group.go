package lincheck

import (
	"cmp"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/epaxos/epaxos/internal/wire"
)

// Since a transaction is atomic, we must search all of its keys together. If a chain of transactions connects keys,
// they form a group.

// keysOf returns the distinct keys of an operation in ascending order. The argument all lists every key of the history,
// and a range contributes those of them that it contains.
func keysOf(op *wire.Op, all []string) []string {
	if op.Kind != wire.OpTxn && !op.Kind.IsForRange() {
		return []string{string(op.Key)}
	}
	var keys []string
	one := func(ranged bool, key, end []byte) {
		if !ranged {
			keys = append(keys, string(key))
			return
		}
		for _, name := range all {
			if inRange(name, key, end) {
				keys = append(keys, name)
			}
		}
	}
	for i := range op.Compares {
		one(op.Compares[i].Target == wire.CompareCount, op.Compares[i].Key, op.Compares[i].End)
	}
	for _, branch := range [][]wire.Op{op.Then, op.Else, {*op}} {
		for i := range branch {
			if branch[i].Kind != wire.OpTxn {
				one(branch[i].Kind.IsForRange(), branch[i].Key, branch[i].End)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// inRange reports whether a key is in [from, end). An empty end means no upper bound.
func inRange(key string, from, end []byte) bool {
	return key >= string(from) && (len(end) == 0 || key < string(end))
}

// allKeys returns all keys that occur in a history, in ascending order.
func allKeys(operations []Operation) []string {
	var all []string
	for i := range operations {
		o := &operations[i]
		all = append(all, keysOf(&o.Op, nil)...)
		for _, r := range append(slices.Clone(o.Result.Results), o.Result) {
			for j := range r.Pairs {
				all = append(all, string(r.Pairs[j].Key))
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// unionFind is a union-find structure over keys. parent[k] is another key of the same group, or k itself.
type unionFind struct{ parent map[string]string }

func (t unionFind) find(key string) string {
	for {
		next, found := t.parent[key]
		if !found || next == key {
			return key
		}
		key = next
	}
}

func (t unionFind) union(keys []string) {
	for i := 1; i < len(keys); i++ {
		key := keys[i]
		if a, b := t.find(keys[0]), t.find(key); a != b {
			t.parent[max(a, b)] = min(a, b)
		}
	}
}

// groupState contains the state of each key of a group. It is immutable.
type groupState []keyState

// keyGroup contains the keys of a group in ascending order.
type keyGroup []string

// model specifies the behavior of a group of keys. At the beginning, none of them exists.
func (g keyGroup) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return make(groupState, len(g)) },
		Step: func(before, input, _ any) (bool, any) {
			operation := input.(orderedOp)
			want, after := g.apply(before.(groupState), &operation.Op)
			if operation.Outcome == wire.OutcomeUnknown {
				return true, after
			}
			return equalNestedResults(&want, &operation.Result), after
		},
		Equal: func(a, b any) bool { return slices.Equal(a.(groupState), b.(groupState)) },
		Hash: func(s any) uint64 {
			var hash uint64
			for _, one := range s.(groupState) {
				hash = hash*1_000_003 + one.version
			}
			return hash
		},
		DescribeOperation: describeInput,
		DescribeState: func(s any) string {
			var text []string
			for i, one := range s.(groupState) {
				text = append(text, g[i]+" = "+one.String())
			}
			return strings.Join(text, ", ")
		},
	}
}

func (g keyGroup) index(key []byte) int {
	i, _ := slices.BinarySearch(g, string(key))
	return i
}

// apply executes an operation. It returns the result and the new state. Operations of a transaction can see the
// effects of the previous ones. If one of them cannot be done, the state stays as it was.
func (g keyGroup) apply(before groupState, op *wire.Op) (wire.Result, groupState) {
	after := slices.Clone(before)
	if op.Kind != wire.OpTxn {
		return after.applyOp(g, op), after
	}
	result := wire.Result{Status: wire.OpOK, Succeeded: true}
	for i := range op.Compares {
		if !after.satisfies(g, &op.Compares[i]) {
			result.Succeeded = false
		}
	}
	branch := op.Then
	if !result.Succeeded {
		branch = op.Else
	}
	for i := range branch {
		one := after.applyOp(g, &branch[i])
		if one.Status == wire.OpWrongType || one.Status == wire.OpLimitExceeded {
			return wire.Result{Status: one.Status, Succeeded: result.Succeeded, Count: uint64(i + 1)}, before
		}
		result.Results = append(result.Results, one)
	}
	return result, after
}

func (s groupState) satisfies(g keyGroup, c *wire.Compare) bool {
	if c.Target != wire.CompareCount {
		return s[g.index(c.Key)].satisfies(c)
	}
	count := 0
	for i := range s {
		if s[i].exists() && inRange(g[i], c.Key, c.End) {
			count++
		}
	}
	return c.Relation.Holds(cmp.Compare(uint64(count), c.Version))
}

func (s groupState) applyOp(g keyGroup, op *wire.Op) wire.Result {
	if op.Kind.IsForRange() {
		return s.applyRange(g, op)
	}
	i := g.index(op.Key)
	var result wire.Result
	result, s[i] = s[i].apply(op)
	return result
}

// applyRange reads or deletes a range. The model does not limit the size of results, because histories only contain
// small ones.
func (s groupState) applyRange(g keyGroup, op *wire.Op) wire.Result {
	result := wire.Result{Status: wire.OpOK}
	lastKey := ""
	for i := range s {
		if op.Reverse {
			i = len(s) - 1 - i
		}
		if !s[i].exists() || !inRange(g[i], op.Key, op.End) {
			continue
		}
		if op.Limit > 0 && result.Count == op.Limit {
			result.NextKey = []byte(g[i])
			if op.Reverse {
				result.NextKey = []byte(lastKey)
			}
			break
		}
		result.Count++
		lastKey = g[i]
		switch {
		case op.Kind == wire.OpDeleteRange:
			s[i] = keyState{version: s[i].version + 1, deleted: true}
		case op.Options == wire.RangeKeys:
			result.Pairs = append(result.Pairs, wire.Pair{Key: []byte(g[i]), Version: s[i].version})
		case op.Options == 0:
			pair := wire.Pair{Key: []byte(g[i]), Value: []byte(s[i].value), Version: s[i].version}
			result.Pairs = append(result.Pairs, pair)
		}
	}
	return result
}

// equalNestedResults compares the parts of two results that are visible to clients, including the results of a
// transaction's operations.
func equalNestedResults(a, b *wire.Result) bool {
	if !equalResults(a, b) || a.Succeeded != b.Succeeded || len(a.Results) != len(b.Results) {
		return false
	}
	for i := range a.Results {
		if !equalResults(&a.Results[i], &b.Results[i]) {
			return false
		}
	}
	return true
}
