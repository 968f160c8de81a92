package consul

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Transactions and locks are optimistic. We read the keys, execute the operations on copies, and commit the writes if
// everything that we have used still has the same version. Otherwise, we start again.

const (
	// contentionTimeout is how long we repeat a transaction that loses against other writes.
	contentionTimeout = 10 * time.Second
)

type txnResult struct{ KV kvPair }

type txnFailure struct {
	OpIndex int
	What    string
	err     error // the error that What describes
}

func (r *request) serveTxn(string) error {
	ops, err := parseTxn(r.body)
	if err != nil {
		return err
	}
	t, err := r.transact(ops)
	if err != nil {
		return err
	}
	code := http.StatusOK
	if len(t.failures) > 0 {
		code = http.StatusConflict
	}
	return r.replyWithStatus(code, map[string]any{"Results": t.results, "Errors": t.failures})
}

// txnAttempt is one attempt to execute some operations.
type txnAttempt struct {
	*request
	fetchedKeys       map[string]clients.Result       // the keys that were read, not all at the same moment
	readSet           map[string]bool                 // the keys of fetchedKeys on which the outcome depends
	treeConditions    []clients.Compare               // conditions on the trees to delete
	keptDelayMarkers  map[clients.Span][]clients.Pair // for each tree to delete: the delay markers that must survive
	stagedEntries     map[string]*stagedEntry
	deletedPrefixes   []string                 // prefixes that have been deleted
	leasesWithNewKeys map[clients.LeaseID]bool // leases that get more keys
	clusterOps        []clients.Op
	hasSemaphoreStep  bool // whether a write changes the holders of a Consul semaphore
	resultBuilders    []resultBuilder
	stagedResultBytes int // the size of the results that come from stagedEntries
	treeResultBytes   int // the expected size of the results that come from trees, with their staged entries

	results  []txnResult
	failures []txnFailure // if there are any, nothing was written
}

// resultBuilder creates the results of one operation from those of the writes.
type resultBuilder func([]clients.Result) []entry

// transact executes operations atomically. After a conflict with another write, it starts again, for up to
// contentionTimeout.
func (r *request) transact(ops []kvOp) (*txnAttempt, error) {
	pruned, before := false, r.memory.Bytes()
	for first := time.Now(); time.Since(first) < contentionTimeout; {
		r.memory.Set(before)
		t := &txnAttempt{
			request:           r,
			fetchedKeys:       map[string]clients.Result{},
			readSet:           map[string]bool{},
			stagedEntries:     map[string]*stagedEntry{},
			leasesWithNewKeys: map[clients.LeaseID]bool{},
			keptDelayMarkers:  map[clients.Span][]clients.Pair{},
		}
		began := time.Now()
		if err := t.readAndStage(ops); err != nil {
			return nil, err
		}
		done, err := t.commit()
		failed, _ := errors.AsType[*clients.OpError](err)
		switch {
		case clients.OutcomeOf(err) == clients.Applied && err != nil:
			return nil, err
		case failed != nil && failed.Op == "delete_range":
			return nil, errTxnTooLarge
		case errors.Is(err, clients.ErrLeaseGone):
			return nil, fmt.Errorf("%w: it has ended, and nothing was written", errInvalidSession)
		case errors.Is(err, clients.ErrLimit) && pruned:
			return nil, errorf(http.StatusRequestEntityTooLarge,
				"Session holds too many keys, max: %d keys with %d bytes: release some, or use another",
				wire.LeaseKeysMax, wire.LeaseBytesMax)
		case errors.Is(err, clients.ErrLimit): // released keys count against the limit until LeaseInfo cleans them up
			pruned = true
			for id := range t.leasesWithNewKeys {
				_, _ = r.user.Client.LeaseInfo(r.ctx, id) // the next attempt reports any problem
			}
		case done || err != nil:
			return t, err
		}
		select {
		case <-time.After(rand.N(time.Since(began) + 1)):
		case <-r.ctx.Done():
			return nil, r.ctx.Err()
		}
	}
	return nil, errors.New("nothing was written, because other programs kept changing the same keys: try again")
}

// readAndStage reads what the operations need, and executes them on staged entries.
func (t *txnAttempt) readAndStage(ops []kvOp) error {
	var keys []string
	for _, op := range ops {
		if !op.isTreeOp() {
			keys = append(keys, op.Key, op.Key+lockMarker, op.Key+delayMarker)
		}
		if op.Verb == "lock" {
			keys = append(keys, t.sessionKey(parseSessionID(op.Session)))
		}
	}
	slices.Sort(keys)
	if err := t.readKeys(slices.Compact(keys)); err != nil {
		return err
	}
	if err := t.prepareTrees(ops); err != nil {
		return err
	}
	for i := range ops {
		if err := t.apply(&ops[i]); err != nil {
			t.failures = append(t.failures, txnFailure{i, httpgate.ShortenErrorText(err.Error()), err})
		}
	}
	if len(t.failures) > 0 {
		t.clusterOps, t.resultBuilders = nil, nil
		return nil
	}
	resultBytes := t.stagedResultBytes + t.treeResultBytes
	if resultBytes > treeReadBytesMax {
		return errTxnTooLarge
	}
	return t.reserveMemory(bufferCopies * resultBytes)
}

// readKeys reads keys concurrently. A clients.Batch would collect all values before we could reserve memory for the
// first one.
func (t *txnAttempt) readKeys(keys []string) error {
	const keysOfOneOp = 4 // not charged, so that a single lock works when the user's memory is exhausted
	if err := t.reserveMemory(max(len(keys)-keysOfOneOp, 0) * goroutineBytes); err != nil {
		return err
	}
	results, errs := make([]clients.Result, len(keys)), make([]error, len(keys))
	var reads sync.WaitGroup
	for i, key := range keys {
		reads.Go(func() {
			result, err := t.user.Client.Get(t.ctx, key)
			errs[i] = cmp.Or(err, t.reserveMemory(bufferCopies*len(result.Value)))
			if errs[i] == nil {
				results[i] = result
			}
		})
	}
	reads.Wait()
	for i, key := range keys {
		t.fetchedKeys[key] = results[i]
	}
	return cmp.Or(errs...)
}

// prepareTrees reads the trees of the operations, and returns an error if they have more keys than one command can
// delete. It sets treeResultBytes and keptDelayMarkers, and adds a condition to treeConditions for each tree to delete.
func (t *txnAttempt) prepareTrees(ops []kvOp) error {
	deletable := treeDeleteBytesMax
	trees, err := t.readTrees(ops)
	if err != nil {
		return err
	}
	for _, tree := range trees {
		if tree.More() {
			return errTxnTooLarge
		}
		if !tree.isToBeDeleted {
			t.treeResultBytes += pageBytes(tree.Page)
			continue
		}
		for _, p := range tree.Pairs {
			deletable -= len(p.Key) + pairOverheadBytes
		}
		if deletable < 0 {
			return errTxnTooLarge
		}
		t.treeConditions = append(t.treeConditions, clients.CompareCount(tree.span, clients.LessOrEqual, uint64(tree.Count)))
		if t.keptDelayMarkers[tree.span], err = t.runningDelayMarkers(tree.Pairs); err != nil {
			return err
		}
	}
	return nil
}

func pageBytes(page clients.Page) (bytes int) {
	for _, p := range page.Pairs {
		bytes += pairBytes(p)
	}
	return bytes
}

// treePage is the first page of a span that a transaction reads or deletes.
type treePage struct {
	clients.Page
	span          clients.Span
	isToBeDeleted bool
}

// readTrees reads the trees of all operations in one request. Of those to delete, it only reads the keys.
func (t *txnAttempt) readTrees(ops []kvOp) (trees []treePage, err error) {
	txn := t.user.Client.Txn(t.ctx)
	for _, op := range ops {
		if !op.isTreeOp() {
			continue
		}
		for _, span := range treeSpans(op.Key) {
			tree, read := treePage{span: span, isToBeDeleted: op.Verb == "delete-tree"}, clients.OpRange(span)
			if tree.isToBeDeleted {
				read = clients.OpRange(span, clients.KeysOnly())
			}
			trees = append(trees, tree)
			txn.Then(read)
		}
	}
	if len(trees) == 0 {
		return nil, nil
	}
	read, err := txn.Commit()
	for i, result := range read.Results {
		trees[i].Page = result.Page
	}
	return trees, err
}

var errTxnTooLarge = errorf(http.StatusRequestEntityTooLarge,
	"Transaction too large: its trees can have %d bytes to read, and %d bytes of keys to delete; split it",
	treeReadBytesMax, treeDeleteBytesMax)

// commit sends the writes on the condition that the keys in readSet are unchanged, and builds the results. It returns
// false if the transaction must be repeated. It also checks the versions after a failed operation, because the failure
// may be due to reads from different moments.
func (t *txnAttempt) commit() (done bool, err error) {
	guards := t.treeConditions
	for _, key := range slices.Sorted(maps.Keys(t.readSet)) {
		guards = append(guards, clients.CompareVersion(key, clients.Equal, t.fetchedKeys[key].Version))
	}
	var committed clients.TxnResult
	if len(guards) > 1 || len(t.clusterOps) > 0 {
		committed, err = t.newTxn(t.hasSemaphoreStep).If(guards...).Then(t.clusterOps...).Commit()
		if err != nil || !committed.Succeeded {
			return false, err
		}
	}
	growth := -t.treeResultBytes
	for _, result := range committed.Results {
		growth += pageBytes(result.Page)
		if result.Page.More() {
			return false, errors.New("the transaction was applied, but a tree had grown too large to read all of it")
		}
	}
	// The transaction has taken effect, so we must send its results even if the user has no room for them.
	t.memory.Set(t.memory.Bytes() + bufferCopies*max(growth, 0))
	for _, output := range t.resultBuilders {
		for _, e := range output(committed.Results) {
			t.results = append(t.results, txnResult{e.toKVPair()})
		}
	}
	return true, nil
}
