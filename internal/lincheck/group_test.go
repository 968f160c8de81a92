package lincheck

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

// randomAccountOp generates transfers between three keys, reads of all of them, and operations on a single key.
func randomAccountOp(random *rand.Rand, i int) wire.Op {
	name := func() []byte { return []byte{'a' + byte(random.IntN(3))} }
	get := func(key []byte) wire.Op { return wire.Op{Kind: wire.OpGet, Key: key} }
	add := func(key []byte, n int64) wire.Op { return wire.Op{Kind: wire.OpIncrement, Key: key, Delta: n} }
	from, to := name(), name()
	switch random.IntN(5) {
	case 0:
		return wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get([]byte("a")), get([]byte("b")), get([]byte("c"))}}
	case 1:
		return get(from)
	case 2:
		return add(from, int64(i))
	default:
		return wire.Op{
			Kind: wire.OpTxn,
			Compares: []wire.Compare{{
				Key: from, Target: wire.CompareVersion, Relation: wire.Less, Version: uint64(random.IntN(2 * i)),
			}},
			Then: []wire.Op{add(from, -1), add(to, 1)}, Else: []wire.Op{get(from), get(to)},
		}
	}
}

func TestCorrectTransactionsAreLinearizable(t *testing.T) {
	for _, seed := range seeds(6, 30) {
		operations := generateHistory(t, seed, 6, 300, func(r *rand.Rand, i int) wire.Op { return randomAccountOp(r, i+1) })
		report := mustCheck(t, operations)
		if report.Verdict != Linearizable || report.KeyCount != 1 {
			t.Fatalf("seed %d: %+v", seed, report)
		}
	}
}

// TestPlantedViolationsOfTransactions corrupts a correct history in one place each. The history of each single key
// remains valid.
func TestPlantedViolationsOfTransactions(t *testing.T) {
	txn := func(h []Operation, from int, succeeded bool) int {
		return findOperation(h, from, func(o *Operation) bool {
			return o.Op.Kind == wire.OpTxn && len(o.Op.Compares) > 0 && o.Result.Succeeded == succeeded
		})
	}
	for name, damage := range map[string]func(h []Operation){
		"half of a transfer": func(h []Operation) {
			i := txn(h, 150, true)
			h[i].Op.Then = h[i].Op.Then[:1]
			h[i].Result.Results = h[i].Result.Results[:1]
		},
		"a branch not taken": func(h []Operation) {
			i := txn(h, 150, false)
			h[i].Result.Succeeded = true
		},
		"a missing result": func(h []Operation) {
			i := txn(h, 150, true)
			h[i].Result.Results = h[i].Result.Results[:1]
		},
		"a torn read": func(h []Operation) {
			read := func(o *Operation) bool { return len(o.Op.Compares) == 0 && o.Op.Kind == wire.OpTxn }
			early, late := findOperation(h, 100, read), findOperation(h, 200, read)
			results := slices.Clone(h[late].Result.Results)
			results[1] = h[early].Result.Results[1]
			h[late].Result.Results = results
		},
	} {
		t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
			history := generateHistory(t, 3, 6, 300, func(r *rand.Rand, i int) wire.Op { return randomAccountOp(r, i+1) })
			damage(history)
			report := mustCheck(t, history)
			if report.Verdict != NotLinearizable || report.FailedKey != "a+b+c" || !strings.Contains(report.Detail, "transaction") {
				t.Fatalf("%v of %q: %s", report.Verdict, report.FailedKey, report.Detail)
			}
			path := filepath.Join(t.TempDir(), "history.html")
			require.NoError(t, report.Visualize(path, time.Minute))
			if page, err := os.ReadFile(path); err != nil || !strings.Contains(string(page), "all conditions held") {
				t.Errorf("the page of %d bytes shows no transaction: %v", len(page), err)
			}
		})
	}
}

// TestTransactionsConnectKeys checks that keys connected by a chain of transactions form one group, and that other keys
// remain separate.
func TestTransactionsConnectKeys(t *testing.T) {
	var h []Operation
	tie := func(keys ...string) {
		var ops []wire.Op
		results := []wire.Result{}
		for _, key := range keys {
			ops = append(ops, wire.Op{Kind: wire.OpGet, Key: []byte(key)})
			results = append(results, wire.Result{Status: wire.OpOK})
		}
		op, result := ops[0], results[0]
		if len(keys) > 1 {
			op = wire.Op{Kind: wire.OpTxn, Then: ops}
			result = wire.Result{Status: wire.OpOK, Succeeded: true, Results: results}
		}
		h = append(h, Operation{Op: op, Outcome: wire.OutcomeApplied, Result: result, Return: 1})
	}
	tie("d", "e")
	tie("a", "b")
	tie("alone")
	tie("f", "g")
	tie("c", "d")
	tie("b", "c")
	keys, err := partitionByKey(h)
	require.NoError(t, err)
	var names []string
	for _, k := range keys {
		names = append(names, fmt.Sprintf("%s:%d", k.name(), len(k.operations)))
	}
	if got := strings.Join(names, " "); got != "a+b+c+d+e:4 alone:1 f+g:1" {
		t.Error(got)
	}
	if report := mustCheck(t, h); report.Verdict != Linearizable || report.KeyCount != 3 {
		t.Errorf("%+v", report)
	}
}
