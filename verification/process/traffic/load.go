package traffic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// operationTimeout limits an operation at a replica that is unable to serve it, so that its worker continues when the
// replica is available again. Operations usually take much less.
const operationTimeout = 5 * time.Second

// Load is a running load. Except for Stop and ReadAtEachReplica, its methods are safe for concurrent use.
type Load struct {
	profile         Profile
	startedAt       time.Time
	recorder        lincheck.Recorder
	clients         []*clients.Client // one for each site
	servedByReplica []atomic.Int64    // successful operations, by the replica that led them
	roamingServed   []atomic.Int64    // successful operations of the roaming workers, by site
	reads           readCounts
	unknownCount    atomic.Int64
	refusedCount    atomic.Int64 // number of operations that were not applied
	violation       atomic.Pointer[error]
	stop            context.CancelFunc
	workers         sync.WaitGroup
}

// Start connects the clients of all sites and starts the workers.
func Start(ctx context.Context, c *cluster.Cluster, p Profile, seed uint64) (*Load, error) {
	n := len(c.Replicas)
	l := &Load{
		profile: p, startedAt: time.Now(),
		servedByReplica: make([]atomic.Int64, epaxos.VotersMax), roamingServed: make([]atomic.Int64, n),
	}
	ctx, l.stop = context.WithCancel(ctx)
	for _, r := range c.Replicas {
		client, err := c.Dial(ctx, r.ID)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		l.clients = append(l.clients, client)
	}
	number := 0
	for i, client := range l.clients {
		for j := range p.Pollers + p.PinnedWorkers + p.RoamingWorkers {
			w := &worker{
				load: l, client: client, number: number, site: i, polls: j < p.Pollers, versions: map[string]uint64{},
				random: rand.New(rand.NewPCG(seed, uint64(number))),
			}
			if j < p.Pollers+p.PinnedWorkers {
				w.replica = epaxos.ReplicaID(i + 1)
			}
			number++
			l.workers.Go(func() { w.run(ctx) })
		}
	}
	return l, nil
}

// Completed returns the number of successful operations.
func (l *Load) Completed() int {
	sum := 0
	for i := range l.servedByReplica {
		sum += int(l.servedByReplica[i].Load())
	}
	return sum
}

// Served returns the number of successful operations that a replica led.
func (l *Load) Served(id epaxos.ReplicaID) int { return int(l.servedByReplica[id-1].Load()) }

// Unknown returns the number of operations with an unknown outcome.
func (l *Load) Unknown() int { return int(l.unknownCount.Load()) }

// Refused returns the number of operations that were not applied.
func (l *Load) Refused() int { return int(l.refusedCount.Load()) }

// Await waits until n more operations have succeeded.
func (l *Load) Await(ctx context.Context, n int) error {
	return l.await(ctx, n, "all replicas", l.Completed)
}

// AwaitAt waits until n more operations have succeeded at one replica.
func (l *Load) AwaitAt(ctx context.Context, id epaxos.ReplicaID, n int) error {
	return l.await(ctx, n, fmt.Sprintf("replica %d", id), func() int { return l.Served(id) })
}

// AwaitRoaming waits until n more operations of the roaming workers at a replica's site have succeeded, at any
// replica. If that replica has failed, this shows that the workers have switched to other ones.
func (l *Load) AwaitRoaming(ctx context.Context, id epaxos.ReplicaID, n int) error {
	subject := fmt.Sprintf("for clients at the site of replica %d all replicas", id)
	return l.await(ctx, n, subject, func() int { return int(l.roamingServed[id-1].Load()) })
}

func (l *Load) await(ctx context.Context, n int, subject string, count func() int) error {
	began := count()
	for count() < began+n {
		if fault := l.violation.Load(); fault != nil {
			return *fault
		}
		if !cluster.Sleep(ctx) {
			return fmt.Errorf("violation of progress: %s executed only %d of %d operations in time: %w",
				subject, count()-began, n, context.Cause(ctx))
		}
	}
	return nil
}

// Stop stops the workers and waits for their last operations.
func (l *Load) Stop() error {
	l.stop()
	l.workers.Wait()
	if fault := l.violation.Load(); fault != nil {
		return *fault
	}
	return nil
}

// Close stops the workers and disconnects the clients.
func (l *Load) Close() error {
	l.stop()
	l.workers.Wait()
	var errs []error
	for _, client := range l.clients {
		errs = append(errs, client.Close())
	}
	return errors.Join(errs...)
}

// LongestOperation returns the duration and the start of the longest operation that started after since. Times are
// those of Elapsed.
func (l *Load) LongestOperation(since time.Duration) (pause, at time.Duration) {
	for _, o := range l.Operations() {
		if took := o.Return - o.Call; o.Call >= since && took > pause {
			pause, at = took, o.Call
		}
	}
	return pause, at
}

// Elapsed returns the time since the start of the load, as used in the history.
func (l *Load) Elapsed() time.Duration { return time.Since(l.startedAt) }

// Operations returns the history so far.
func (l *Load) Operations() []lincheck.Operation { return l.recorder.Operations() }

// ReadAtEachReplica reads all keys at each replica. The reads are added to the history.
func (l *Load) ReadAtEachReplica(ctx context.Context) error {
	return l.readKeys(ctx, l.keys(), func(site int) epaxos.ReplicaID { return epaxos.ReplicaID(site + 1) })
}

// ReadFromEachSite reads all keys from each site, at any replica. The reads are added to the history.
func (l *Load) ReadFromEachSite(ctx context.Context) error {
	return l.readKeys(ctx, l.keys(), func(int) epaxos.ReplicaID { return 0 })
}

func (l *Load) keys() (keys []string) {
	for _, share := range l.profile.Mix {
		keys = append(keys, share.Family.Keys...)
	}
	slices.Sort(keys)
	return keys
}

func (l *Load) readKeys(ctx context.Context, keys []string, at func(site int) epaxos.ReplicaID) error {
	var reading sync.WaitGroup
	errs := make([]error, readersPerSite*len(l.clients))
	for i := range errs {
		site := i / readersPerSite
		w := &worker{load: l, client: l.clients[site], number: -1 - i, replica: at(site)}
		reading.Go(func() {
			for j := i % readersPerSite; j < len(keys) && errs[i] == nil; j += readersPerSite {
				errs[i] = w.read(ctx, keys[j])
			}
		})
	}
	reading.Wait()
	return errors.Join(errs...)
}

// readersPerSite is the number of concurrent readers at each replica.
const readersPerSite = 16

// read reads a key. It is repeated until it succeeds, because an attempt may time out on a busy machine.
func (w *worker) read(ctx context.Context, key string) error {
	for {
		op := get(key)
		err := w.execute(ctx, &op)
		if err == nil {
			return nil
		}
		if !cluster.Sleep(ctx) {
			return fmt.Errorf("violation of progress: %s cannot be read at replica %d: %w", key, w.replica, err)
		}
	}
}

// Status returns the status of a replica. We use the client at the replica's own site, because a network failure does
// not affect it.
func (l *Load) Status(ctx context.Context, id epaxos.ReplicaID) (server.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	status, err := l.clients[id-1].Admin().Status(ctx, id)
	if err != nil {
		return server.Status{}, err
	}
	return *status, nil
}

// CheckCoverage returns an error if the load did not include all kinds of operations.
func (l *Load) CheckCoverage() error {
	families := map[string]int{}
	var held, failed int // conditions that held or did not
	for _, o := range l.Operations() {
		if o.Outcome != wire.OutcomeApplied {
			continue
		}
		family, _, _ := strings.Cut(firstKey(&o.Op), "/")
		families[family]++
		switch {
		case o.Op.Kind == wire.OpCompareAndSet && o.Result.Status == wire.OpOK,
			o.Op.Kind == wire.OpTxn && len(o.Op.Compares) > 0 && o.Result.Succeeded:
			held++
		case o.Op.Kind == wire.OpCompareAndSet || o.Op.Kind == wire.OpTxn && len(o.Op.Compares) > 0:
			failed++
		}
	}
	conditional := false
	for _, share := range l.profile.Mix {
		if families[share.Family.Name] == 0 {
			return fmt.Errorf("the load did not use the keys of %s", share.Family.Name)
		}
		conditional = conditional || share.Family.Name == compareAndSet.Name
	}
	if conditional && (held == 0 || failed == 0) {
		return fmt.Errorf("%d conditions held and %d did not: there must be some of each", held, failed)
	}
	return nil
}

// firstKey returns the key of an operation. For a transaction, it returns the first one.
func firstKey(op *wire.Op) string {
	if op.Kind == wire.OpTxn {
		return string(op.Then[0].Key)
	}
	return string(op.Key)
}

// worker is a client in a closed loop. Only its own goroutine may use it.
type worker struct {
	load       *Load
	client     *clients.Client
	number     int
	site       int
	replica    epaxos.ReplicaID // the only replica it uses; 0 selects the nearest available one
	polls      bool
	random     *rand.Rand
	valueCount int
	versions   map[string]uint64 // last version of each key that it has seen
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		op := w.nextOp()
		if w.polls {
			w.poll(ctx, &op)
			continue
		}
		// Do not cancel an operation when the load stops, because a result is more useful for the checker than an unknown
		// outcome.
		if err := w.execute(context.WithoutCancel(ctx), &op); err != nil {
			cluster.Sleep(ctx) // avoid a busy loop, because operations can fail immediately
		}
	}
}

// pollTimeout is much shorter than a read grant.
const pollTimeout = 100 * time.Millisecond

// poll executes an operation if it only reads. At a replica that is cut off, the other workers soon wait for a write. A
// poller continues, so it reads there before and after the grants of a local reader end.
func (w *worker) poll(ctx context.Context, op *wire.Op) {
	if !op.ReadsOnly() {
		return
	}
	limited, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	_ = w.execute(limited, op) // execute records all errors
	cluster.Sleep(ctx)
}

func (w *worker) nextOp() wire.Op {
	sum := 0
	for _, share := range w.load.profile.Mix {
		sum += share.Weight
	}
	n := w.random.IntN(sum)
	for _, share := range w.load.profile.Mix {
		n -= share.Weight
		if n < 0 {
			return share.Family.nextOp(w)
		}
	}
	panic("the profile has no weights")
}

// uniqueValue returns a value that no other write uses: the number of the worker and a counter, padded to a random
// length.
func (w *worker) uniqueValue() []byte {
	w.valueCount++
	value := fmt.Appendf(nil, "%d.%d.", w.number, w.valueCount)
	longest := max(w.load.profile.ValueBytesMax-len(value), 0)
	return append(value, strings.Repeat("v", w.random.IntN(longest+1))...)
}

// execute executes an operation. Unless it was not applied, it is added to the history.
func (w *worker) execute(ctx context.Context, op *wire.Op) error {
	l := w.load
	o := lincheck.Operation{Client: w.number, Op: *op, Call: time.Since(l.startedAt)}
	result, reply, err := w.send(ctx, op)
	o.Return = time.Since(l.startedAt)
	o.Outcome = wire.OutcomeUnknown
	o.Result = result
	switch {
	case err == nil:
		o.Outcome = wire.OutcomeApplied
		l.reads.add(op, &reply)
		if w.polls { // local reads succeed without a quorum, so they do not show progress
			break
		}
		l.servedByReplica[reply.Replica-1].Add(1)
		if w.replica == 0 {
			l.roamingServed[w.site].Add(1)
		}
		w.recordVersions(op, &result)
	case clients.OutcomeOf(err) == clients.NotApplied:
		l.refusedCount.Add(1)
		return l.recordUnexpected(err)
	default: // the outcome is unknown, or the operation was applied but its result was lost
		l.unknownCount.Add(1)
	}
	l.recorder.Add(o)
	return l.recordUnexpected(err)
}

// recordUnexpected records an error that a fault cannot explain. It returns err.
func (l *Load) recordUnexpected(err error) error {
	failed, ok := errors.AsType[*clients.Error](err)
	if err != nil && (!ok || failed.Code == clients.CodeInvalid || failed.Code == clients.CodeProtocol) {
		violation := fmt.Errorf("violation of integrity: a valid request failed: %w", err)
		l.violation.CompareAndSwap(nil, &violation)
	}
	return err
}

func (w *worker) send(ctx context.Context, op *wire.Op) (wire.Result, clients.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(w.load.profile.Timeout, operationTimeout))
	defer cancel()
	reply, err := w.client.Raw().Start(ctx, clients.Request{
		Payload: wire.AppendOp(nil, op), ReadOnly: op.ReadsOnly(), Replica: w.replica,
	}).Wait()
	if err != nil {
		return wire.Result{}, reply, err
	}
	result, err := wire.DecodeResult(reply.Result)
	if err != nil {
		return wire.Result{}, reply, fmt.Errorf("read the result of replica %d: %w", reply.Replica, err)
	}
	return result, reply, nil
}

// recordVersions remembers the version of each key in a result, for the worker's later comparisons.
func (w *worker) recordVersions(op *wire.Op, result *wire.Result) {
	if w.versions == nil {
		return
	}
	if op.Kind != wire.OpTxn {
		w.versions[string(op.Key)] = result.Version
		return
	}
	branch := op.Else
	if result.Succeeded {
		branch = op.Then
	}
	for i := range min(len(branch), len(result.Results)) {
		w.versions[string(branch[i].Key)] = result.Results[i].Version
	}
}

// Describe summarizes the load on one line.
func (l *Load) Describe() string {
	var served []string
	for i := range l.servedByReplica {
		if n := l.servedByReplica[i].Load(); n > 0 || i < len(l.roamingServed) {
			served = append(served, fmt.Sprint(n))
		}
	}
	return fmt.Sprintf("%d operations succeeded (%s by replica), %d unknown, %d not applied",
		l.Completed(), cmp.Or(strings.Join(served, " "), "none"), l.Unknown(), l.Refused())
}
