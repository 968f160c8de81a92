package sim

import (
	"bytes"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A model of the queue in jobs.go. The requests for one key interfere, so it follows them in the order in which any
// replica first executes them. It accepts any choice of a leader, and predicts what the take then does.

// JobCases counts what has happened to the choices of leaders.
type JobCases struct {
	Attempts   int // that takes have begun
	GivenUp    int // jobs that takes have moved to the failed ones
	LostJobs   int // chosen jobs that another command had changed first, such as the take of another leader
	AfterNoOp  int // takes that have got a second choice in their epoch
	AfterEpoch int // takes that have got another choice in a later epoch
	SharedAcks int // acknowledgements with a take that have shared an instance
}

func (c *JobCases) add(o JobCases) {
	c.Attempts += o.Attempts
	c.GivenUp += o.GivenUp
	c.LostJobs += o.LostJobs
	c.AfterNoOp += o.AfterNoOp
	c.AfterEpoch += o.AfterEpoch
	c.SharedAcks += o.SharedAcks
}

type jobModel struct {
	byKey     map[string]modelJob
	takenBy   map[jobAttemptID]string      // the payload of the request that has begun each attempt
	namedKeys map[string]bool              // the keys that clients have named themselves
	chosenIn  map[string]epaxos.InstanceID // by payload: the last instance that has chosen jobs for a take
}

type modelJob struct {
	payload   string
	dueMillis uint64
	version   uint64 // only for an attempt
}

type jobAttemptID struct {
	key     string
	version uint64
}

func newJobModel() jobModel {
	return jobModel{
		byKey: map[string]modelJob{}, takenBy: map[jobAttemptID]string{}, namedKeys: map[string]bool{},
		chosenIn: map[string]epaxos.InstanceID{},
	}
}

// onJobProposal checks that a new command writes the keys of its choices, and of no earlier ones (rule I4).
func (c *checker) onJobProposal(id epaxos.InstanceID, command *epaxos.Command) {
	var chosen []string
	for i := range command.Requests {
		if request := &command.Requests[i]; request.Choice != nil {
			chosen = append(chosen, request.Choice.Keys...)
			c.countChoice(id, command, request)
		}
	}
	own := len(command.Footprint) - len(chosen)
	for i, a := range command.Footprint {
		isJob := a.Space == epaxos.SpaceState && strings.HasPrefix(a.Key, jobQueue+"/")
		switch {
		case i >= own && (a.Key != chosen[i-own] || a.Mode != epaxos.Write):
			c.sim.failf("order", "%v has chosen %q, but its footprint is %v", id, chosen, command.Footprint)
		case i < own && isJob && !c.jobs.namedKeys[a.Key]:
			c.sim.failf("boundedness", "%v still writes %q, which was chosen for an earlier instance", id, a.Key)
		}
	}
}

// countChoice only counts second choices for a take without a session, which has no copies.
func (c *checker) countChoice(id epaxos.InstanceID, command *epaxos.Command, request *epaxos.Request) {
	cases := &c.sim.report.Jobs
	if op, _ := wire.DecodeOp(request.Payload); op.Kind == wire.OpTxn && len(command.Requests) > 1 {
		cases.SharedAcks++
	}
	if request.Number != 0 || request.BudgetBytes > 0 {
		return
	}
	switch last := c.jobs.chosenIn[string(request.Payload)]; {
	case last.IsZero() || last == id:
	case last.Epoch == id.Epoch:
		cases.AfterNoOp++
	default:
		cases.AfterEpoch++
	}
	if len(request.Choice.Keys) > 0 {
		c.jobs.chosenIn[string(request.Payload)] = id
	}
}

// onJobRequest checks and applies a request that takes effect, if it is for the queue.
func (c *checker) onJobRequest(at requestPosition, request *epaxos.Request, encodedResult []byte) {
	if !bytes.Contains(request.Payload, []byte(jobQueue+"/")) {
		return
	}
	op, _ := wire.DecodeOp(request.Payload) // the machine has accepted both
	result, _ := wire.DecodeResult(encodedResult)
	jobs := c.jobs.byKey
	switch op.Kind {
	case wire.OpPut:
		name, _ := wire.ParseJobKey(string(op.Key))
		jobs[string(op.Key)] = modelJob{payload: string(op.Value), dueMillis: wire.JobMillis(name.Time)}
	case wire.OpTakeDue:
		c.onTake(at, request, &op, &result)
	case wire.OpExtendJob:
		if job := jobs[string(op.Key)]; c.checkIsCurrent(at, job, op.Job.Version, result.Status == wire.OpOK) {
			job.dueMillis = max(job.dueMillis, op.Job.DueMillis)
			jobs[string(op.Key)] = job
		}
	case wire.OpTxn:
		if key := string(op.Compares[0].Key); c.checkIsCurrent(at, jobs[key], op.Compares[0].Version, result.Succeeded) {
			delete(jobs, key)
			c.onTake(at, request, &op.Then[1], takeResultOf(&result))
		}
	}
}

// checkIsCurrent checks that a step of a worker succeeds if and only if its attempt lasts, and reports whether it does.
func (c *checker) checkIsCurrent(at requestPosition, job modelJob, version uint64, hasSucceeded bool) bool {
	if (job.version == version) != hasSucceeded {
		c.sim.failf("once", "a step of %v with version %d succeeds: %v; its job is %+v", at.id, version, hasSucceeded, job)
	}
	return hasSucceeded
}

// onTake checks that a take gets exactly those of its chosen jobs that are still due (rule I2).
func (c *checker) onTake(at requestPosition, request *epaxos.Request, take *wire.Op, result *wire.Result) {
	jobs, cases := c.jobs.byKey, &c.sim.report.Jobs
	pairs := result.Pairs
	for keys := range slices.Chunk(request.Choice.Keys, 2) {
		job, exists := jobs[keys[0]]
		if _, isOccupied := jobs[keys[1]]; !exists || isOccupied || job.dueMillis > take.Job.DueMillis {
			cases.LostJobs++
			continue
		}
		last, _ := wire.ParseJobKey(keys[0])
		next, _ := wire.ParseJobKey(keys[1])
		job.dueMillis, job.version = wire.JobMillis(next.Time), 0
		switch {
		case next.Folder == wire.JobsFailed && last.Attempts == jobAttemptsMax:
			cases.GivenUp++
		case len(pairs) == 0 || string(pairs[0].Key) != keys[1] || string(pairs[0].Value) != job.payload:
			c.sim.failf("durability", "a take of %v does not return %q, which is due: %+v", at.id, keys, pairs)
		case next.ID != last.ID || next.Attempts != last.Attempts+1 || next.Attempts > jobAttemptsMax:
			c.sim.failf("once", "a take of %v moves %q to %q", at.id, keys[0], keys[1])
		default:
			job.version, pairs = pairs[0].Version, pairs[1:]
			c.jobs.takenBy[jobAttemptID{keys[1], job.version}] = string(request.Payload)
			cases.Attempts++
		}
		delete(jobs, keys[0])
		jobs[keys[1]] = job
	}
	if len(pairs) > 0 || len(result.Pairs) > int(take.Limit) {
		c.sim.failf("once", "a take of %v returns %q, which is not due, or too much", at.id, result.Pairs[0].Key)
	}
}

// checkAttemptWasBegun checks that a client only gets the attempts of its own request, whichever copy has taken effect.
func (c *checker) checkAttemptWasBegun(host int, payload []byte, attempt *wire.Pair) {
	if c.jobs.takenBy[jobAttemptID{string(attempt.Key), attempt.Version}] != string(payload) {
		c.sim.failf("once", "r%d hands out %q, which this request has not taken", replicaOf(host), attempt.Key)
	}
}
