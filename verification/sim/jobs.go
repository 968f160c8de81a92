package sim

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, clients enqueue, take, extend and acknowledge the jobs of one queue, at any replica (rules I1 to I4).
// Attempts are short, many jobs have the same ID, and half of the takes cannot be forwarded, so several leaders choose
// the same jobs. job_model.go checks what these requests do.

const (
	jobQueue       = "~jobs"
	jobAttemptsMax = 2
	jobBursts      = 80
)

// jobAttempt is an attempt that a client has received.
type jobAttempt struct {
	key     []byte
	version uint64
}

// jobClockMillis is the time of all workers. It advances in steps, so that the next keys of jobs collide.
func (sim *simulator) jobClockMillis() uint64 { return uint64(10_000 + sim.now.Milliseconds()/100*100) }

// startJobClient plans bursts of requests, each to one replica or to several. They do not wait for each other, so many
// of them meet a fault.
func (sim *simulator) startJobClient() {
	if !sim.setup.withJobs || sim.setup.limits.InFlight == 1 { // a slow cluster needs all its time for the other requests
		return
	}
	c := &client{sim: sim, rand: randomStream(sim.options.Seed, streamJobs, 0)}
	for range jobBursts {
		at, usual := randomDuration(c.rand, 0, sim.options.FaultDuration), c.rand.IntN(len(sim.hosts))
		for range 1 + c.rand.IntN(4) {
			i := []int{usual, c.rand.IntN(len(sim.hosts))}[c.rand.IntN(2)]
			sim.schedule(at, func() {
				if sim.acceptsRequests(i) {
					c.sendJobRequest(i)
					sim.turn(i)
				}
			})
		}
	}
}

// sendJobRequest sends a request without a session, or opens one and later sends up to two copies.
func (c *client) sendJobRequest(i int) {
	sim := c.sim
	op := c.drawJobOp()
	request := epaxos.Request{Payload: wire.AppendOp(nil, &op)}
	if op.Kind == wire.OpPut || c.rand.IntN(2) == 0 {
		c.proposeJobRequest(i, request)
		return
	}
	request.Session = epaxos.NewSessionID(0, [12]byte(binary.BigEndian.AppendUint64([]byte("jobs"), uint64(sim.seq))))
	open := wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: shortTTLMillisMax}
	sim.proposeAndAbandon(i, epaxos.Request{Session: request.Session, Payload: wire.AppendSessionOp(nil, &open)}, nil)
	request.Number = 1
	for range 1 + c.rand.IntN(2) {
		j := c.rand.IntN(len(sim.hosts))
		sim.schedule(randomDuration(c.rand, 2*sim.setup.delayMax, 6*sim.setup.delayMax), func() {
			if sim.acceptsRequests(j) {
				c.proposeJobRequest(j, request)
				sim.turn(j)
			}
		})
	}
}

func (c *client) drawJobOp() wire.Op {
	sim, now := c.sim, c.sim.jobClockMillis()
	sim.seq++
	take := wire.Op{Kind: wire.OpTakeDue, Key: []byte(jobQueue + "/"), Limit: 1 + c.rand.Uint64N(3), Job: &wire.JobStep{
		Version:   uint64(sim.seq), // makes the payload unique
		DueMillis: now, EndMillis: now + 100<<c.rand.IntN(6), AttemptsMax: jobAttemptsMax,
	}}
	draw := c.rand.IntN(10)
	switch {
	case draw < 3:
		due := time.UnixMilli(int64(now) - c.rand.Int64N(3))
		key := wire.JobKey{Queue: jobQueue, Folder: wire.JobsWaiting, Time: due, ID: fmt.Sprint(c.rand.IntN(4))}
		return c.maybePad(wire.Op{Kind: wire.OpPut, Key: []byte(key.String()), Value: fmt.Append(nil, "job ", sim.seq)})
	case draw < 6 || len(sim.jobAttempts) == 0:
		return take
	}
	attempt := sim.jobAttempts[max(len(sim.jobAttempts)-1-c.rand.IntN(4), 0)]
	if draw < 8 {
		step := &wire.JobStep{Version: attempt.version, DueMillis: take.Job.EndMillis}
		return wire.Op{Kind: wire.OpExtendJob, Key: attempt.key, Job: step}
	}
	isCurrent := wire.Compare{
		Key: attempt.key, Target: wire.CompareVersion, Relation: wire.Equal, Version: attempt.version,
	}
	return wire.Op{
		Kind: wire.OpTxn, Compares: []wire.Compare{isCurrent}, Then: []wire.Op{{Kind: wire.OpDelete, Key: attempt.key}, take},
	}
}

// proposeJobRequest ignores a refusal, such as that of a take below format level 5.
func (c *client) proposeJobRequest(i int, request epaxos.Request) {
	sim, h := c.sim, c.sim.hosts[i]
	footprint, _ := kv.Machine{}.Footprint(request.Payload)
	for _, a := range footprint {
		sim.checker.jobs.namedKeys[a.Key] = true
	}
	if request.Number != 0 {
		footprint = state.SessionFootprint(&request, footprint)
	}
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	if h.node.Propose(sim.localTime(i), newRequest(id, request, footprint)) != nil {
		return
	}
	h.tenantRequests[id] = func(a *replica.Answer) {
		if a.Aborted || a.Unknown || a.Status != state.Executed {
			return
		}
		result, _ := wire.DecodeResult(a.Result) // the model has decoded it
		for _, pair := range takeResultOf(&result).Pairs {
			sim.checker.checkAttemptWasBegun(i, request.Payload, &pair)
			sim.jobAttempts = append(sim.jobAttempts, jobAttempt{pair.Key, pair.Version})
		}
	}
}

// takeResultOf returns the part of a result that may have taken jobs.
func takeResultOf(r *wire.Result) *wire.Result {
	if n := len(r.Results); n > 0 {
		return &r.Results[n-1]
	}
	return r
}

// checkJobsOnDisk compares the jobs of an idle replica with the model.
func (sim *simulator) checkJobsOnDisk(i int) {
	var keys []string
	jobs := state.Scan{Space: epaxos.SpaceState, From: jobQueue + "/", To: wire.PrefixEnd(jobQueue + "/")}
	_, _ = sim.hosts[i].node.State().Scan(jobs, func(key string, _ []byte) bool { // a memory store does not fail
		keys = append(keys, key)
		return true
	})
	if want := slices.Sorted(maps.Keys(sim.checker.jobs.byKey)); !slices.Equal(keys, want) {
		sim.failf("durability", "r%d has the jobs %q, instead of %q", replicaOf(i), keys, want)
	}
}

// jobOfIndexKey returns the key of the job that has an entry of the index (rule X19).
func jobOfIndexKey(entry string) string {
	const folder, rankBytes = jobQueue + wire.JobsWaiting, 8
	return folder + strings.TrimPrefix(entry, folder)[rankBytes:]
}
