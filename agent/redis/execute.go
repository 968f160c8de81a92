package redis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/clients"
)

// rereadsMax limits the concurrent reads of large values. More would overload the client that connections share.
const rereadsMax = 4

const (
	errOutOfMemory    = respError("OOM this user holds too much of the agent's memory: try again later")
	errTooManyClients = respError("ERR max number of clients reached")
	errSplitPipeline  = respError("NOTAPPLIED the pipeline has to be split") // only executeAll sees it
	errTooManyKeys    = respError("ERR a transaction or script can use at most 128 keys; nothing was written")
	errContended      = respError("NOTAPPLIED other clients kept changing the keys; nothing was written")
	errReplyOmitted   = respError("ERR the command was executed, but its reply was too large: read fewer values " +
		"together with writes")
)

// errorReply converts an error to a reply. We avoid the code TRYAGAIN of Redis: if the first command of a pipeline
// fails with it, go-redis repeats the whole pipeline, including the commands that have succeeded.
func errorReply(err error) respError {
	if f, ok := errors.AsType[respError](err); ok {
		return f
	}
	switch outcome := clients.OutcomeOf(err); {
	case outcome == clients.Unknown:
		return respErrorf("UNKNOWN the command may or may not take effect: %v", err)
	case errors.Is(err, clients.ErrForbidden):
		return respErrorf("NOPERM %v", err)
	case errors.Is(err, clients.ErrQuota):
		return respErrorf("OOM %v", err)
	case outcome == clients.Applied, errors.Is(err, clients.ErrInvalid):
		return respErrorf("ERR %v", err)
	default:
		return respErrorf("NOTAPPLIED %v", err)
	}
}

// commandContext returns a context for one command, which ends after Options.Timeout or when the server is closed.
func (c *conn) commandContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.server.ctx, c.server.options.Timeout)
}

// executeAll executes independent steps in order, and returns a reply for each.
func (c *conn) executeAll(steps []step) []reply {
	whole := combineSteps(steps)
	whole.isPipeline = len(steps) > 1 && whole.run == nil
	before := c.workMemory.Held()
	all, err := c.execute(whole, nil)
	if err == nil {
		return c.repeatReads(steps, all.([]reply))
	}
	c.workMemory.Set(before)
	// If the combined steps were refused, execute each half separately. A step that is forbidden or exceeds a limit must
	// not make the others fail.
	_, isRESPError := errors.AsType[respError](err)
	refused := isRESPError && !errors.Is(err, errContended) || clients.OutcomeOf(err) == clients.NotApplied &&
		(errors.Is(err, clients.ErrForbidden) || errors.Is(err, clients.ErrInvalid) || errors.Is(err, clients.ErrQuota))
	if half := len(steps) / 2; refused && half > 0 {
		return append(c.executeAll(steps[:half]), c.executeAll(steps[half:])...)
	}
	replies := make([]reply, len(steps))
	for i, s := range steps {
		if replies[i] = errorReply(err); s.run == nil && len(s.ops) == 0 {
			replies[i] = s.makeReply(nil)
		}
	}
	return replies
}

// repeatReads executes the steps after the last write again, if one of their values was omitted.
func (c *conn) repeatReads(steps []step, replies []reply) []reply {
	i := len(steps)
	for i > 0 && steps[i-1].run == nil && !slices.ContainsFunc(steps[i-1].ops, op.isWrite) {
		i--
	}
	if i > 0 && hasOmittedValue(replies[i:]) {
		copy(replies[i:], c.executeAll(steps[i:]))
	}
	return replies
}

func hasOmittedValue(r reply) bool {
	elements, _ := r.([]reply)
	return r == errReplyOmitted || slices.ContainsFunc(elements, hasOmittedValue)
}

// execute executes a step atomically. If a watched key has another version, it has no effect and the reply is
// nullArray. If the error is a respError, nothing was written.
func (c *conn) execute(s step, watched map[string]uint64) (reply, error) {
	if s.run == nil && len(s.ops)+len(watched) == 0 {
		return s.makeReply(nil), nil
	}
	keys := slices.AppendSeq(slices.Clone(s.keys), maps.Keys(watched))
	slices.Sort(keys)
	if keys = slices.Compact(keys); len(keys) > txnKeysMax {
		return nil, errTooManyKeys
	}
	ctx, cancel := c.commandContext()
	defer cancel()
	v := &view{ctx: ctx, client: c.user.Client, memory: c.workMemory}
	var p txnPlan
	for key, version := range watched {
		p.conditions = append(p.conditions, clients.CompareVersion(key, clients.Equal, version))
	}
	if !p.addStep(s) {
		v.fetchKeys(keys)
		return c.executeOnView(v, s, watched)
	}
	if slices.ContainsFunc(p.ops, func(o op) bool { return o.needsOldValue && o.isWrite() }) &&
		!c.workMemory.Fits(valueBytesMax) {
		return nil, errOutOfMemory // there is no room for the old value, and the write would destroy it
	}
	result, err := p.commit(ctx, v.client, keys)
	if err != nil {
		return nil, err
	}
	if !result.Succeeded {
		v.storeResults(keys, result.Results)
		return c.executeOnView(v, s, watched)
	}
	results := result.Results
	incomplete, wrote := !c.fetchOmittedValues(ctx, p.ops, results), false
	for i, o := range p.ops {
		incomplete = incomplete || o.kind == opExpire && !results[i].Succeeded
		wrote = wrote || o.isWrite() && results[i].Succeeded
	}
	if incomplete && !wrote {
		if !c.workMemory.Fits(valueBytesMax) {
			return nil, errOutOfMemory
		}
		v.fetchKeys(keys)
		return c.executeOnView(v, s, watched)
	}
	if incomplete {
		c.expireLargeValues(p.ops, results)
	}
	return s.makeReply(results), nil
}

// expireLargeValues completes a transaction in which the cluster has refused to change some expiries, because it would
// have had to copy too much. We write these values again, unless they have changed since.
func (c *conn) expireLargeValues(ops []op, results []clients.Result) {
	var writes sync.WaitGroup
	for i, o := range ops {
		if o.kind == opExpire && !results[i].Succeeded {
			writes.Go(func() {
				again := viewStep(func(v *view) reply { return v.apply(o) }, o.key)
				r, err := c.execute(again, map[string]uint64{o.key: results[i].Version})
				if result, ok := r.(clients.Result); ok && err == nil {
					results[i] = result
				}
			})
		}
	}
	writes.Wait()
}

func (o op) isWrite() bool { return o.kind != opGet }

// commit executes the plan as one transaction, or as a plain read if it only gets one key. If a condition is false, the
// results describe the given keys.
func (p *txnPlan) commit(ctx context.Context, client *clients.Client, keys []string) (clients.TxnResult, error) {
	if len(p.conditions) == 0 && len(p.ops) == 1 && !p.ops[0].isWrite() {
		results, err := readKeys(ctx, client, keys)
		return clients.TxnResult{Succeeded: true, Results: results}, err
	}
	txn := client.Txn(ctx)
	for _, o := range p.ops {
		txn.Then(o.toClientOp())
	}
	if len(p.conditions) > 0 {
		txn.If(p.conditions...).Else(getOps(keys)...)
	}
	return txn.Commit()
}

// reserveValue reserves memory for the value in a result, or omits the value. A number is always kept.
func (c *conn) reserveValue(r *clients.Result) {
	if len(r.Value) > argumentOverheadBytes && !c.workMemory.Take(len(r.Value)) {
		r.Value, r.Omitted = nil, true
	}
}

// fetchOmittedValues reserves memory for the results, and reads the values that did not fit into them. It returns false
// if some have changed since, or if there is no room.
func (c *conn) fetchOmittedValues(ctx context.Context, ops []op, results []clients.Result) bool {
	missing := map[string][]int{}
	for i, o := range ops {
		switch c.reserveValue(&results[i]); {
		case !results[i].Omitted:
		case o.kind == opIncrement, o.kind == opGet && o.needsOldValue:
			missing[o.key] = append(missing[o.key], i)
		case !o.needsOldValue:
			results[i].Omitted = false
		}
	}
	var reads sync.WaitGroup
	for key, indexes := range missing {
		full := ops[indexes[0]].needsOldValue && !c.workMemory.Fits(valueBytesMax)
		if full || !c.user.rereadSlots.acquire(ctx) {
			continue
		}
		reads.Go(func() {
			defer c.user.rereadSlots.release()
			again, err := c.user.Client.Get(ctx, key)
			c.reserveValue(&again)
			for _, i := range indexes {
				if err == nil && again.Version == results[i].Version {
					results[i] = again
				}
			}
		})
	}
	reads.Wait()
	return !slices.ContainsFunc(results, func(r clients.Result) bool { return r.Omitted })
}

// executeOnView repeats a step until it has run on the current versions of its keys.
//
// Within an agent, the writers of a user take turns on each key, so a writer only competes with one writer of each
// other agent. There is no backoff, because the loser of a conflict has an advantage. Its failed commit returns the new
// values, so it can commit again in one round trip. The next writer at the winner's agent needs two, because its first
// attempt is based on old values.
func (c *conn) executeOnView(v *view, s step, watched map[string]uint64) (reply, error) {
	locked := false
	for v.err == nil {
		for key, version := range watched {
			if v.entries[key].version != version {
				return nullArray{}, nil
			}
		}
		r := v.runStep(s)
		changed := v.changedKeys()
		if v.err != nil || len(changed) == 0 && v.readCount <= 1 {
			return r, v.err
		}
		if !locked && len(changed) > 0 {
			held := c.user.locks.lock(v.ctx, changed)
			defer c.user.locks.unlock(held)
			if locked = true; len(held) < len(changed) {
				return nil, errContended
			}
		}
		if v.ctx.Err() != nil {
			return nil, errContended
		}
		// The commit has its own deadline. Otherwise, contention would usually end with an unknown outcome.
		ctx, cancel := c.commandContext()
		committed := v.commit(ctx)
		cancel()
		if committed {
			return r, nil
		}
		if s.isPipeline && v.err == nil {
			return nil, errSplitPipeline // executed separately, most steps of the pipeline cannot conflict
		}
	}
	return nil, v.err
}

// keyLocks contains a first-come, first-served lock for each key. The locks only avoid conflicts: correctness does
// not depend on them.
type keyLocks struct {
	mu     sync.Mutex
	queues map[string][]chan struct{} // the first in each queue has the lock, and its channel is closed
}

// lock locks sorted keys until the context ends, and returns those that it has locked.
func (l *keyLocks) lock(ctx context.Context, keys []string) []string {
	for i, key := range keys {
		turn := make(chan struct{})
		l.mu.Lock()
		if l.queues == nil {
			l.queues = map[string][]chan struct{}{}
		}
		if l.queues[key] = append(l.queues[key], turn); len(l.queues[key]) == 1 {
			close(turn)
		}
		l.mu.Unlock()
		select {
		case <-turn:
		case <-ctx.Done():
			l.mu.Lock()
			l.dequeue(key, slices.Index(l.queues[key], turn))
			l.mu.Unlock()
			return keys[:i]
		}
	}
	return keys
}

func (l *keyLocks) unlock(keys []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		l.dequeue(key, 0)
	}
}

func (l *keyLocks) dequeue(key string, position int) {
	queue := slices.Delete(l.queues[key], position, position+1)
	if l.queues[key] = queue; len(queue) == 0 {
		delete(l.queues, key)
	} else if position == 0 {
		close(queue[0])
	}
}
