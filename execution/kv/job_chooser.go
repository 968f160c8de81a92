package kv

import (
	"time"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// How a leader chooses the jobs for the takes of an instance (rule I1 of docs/internals/protocol). It hands out the
// oldest that are due, as job_search.go finds them, and gives each a next key that nothing else has.

// NewChooser returns the execution.Chooser of one replica.
func (Machine) NewChooser() execution.Chooser { return &jobChooser{unindexedFrom: map[string]string{}} }

// jobChooser implements execution.Chooser. A prefix is the name of a queue and a slash.
type jobChooser struct {
	// unindexedFrom has, by the folder of a queue, the key below which there is no job from before format level 4. It is
	// empty if the queue has none at all.
	unindexedFrom map[string]string
}

// Choose implements execution.Chooser.
func (c *jobChooser) Choose(
	view execution.View, prefix string, payloads [][]byte, room execution.ChoiceRoom, isFree func(string) bool,
) ([]execution.Choice, error) {
	takes := make([]*wire.Op, len(payloads))
	wanted, nowMillis := 0, uint64(0)
	for i, payload := range payloads {
		op, err := wire.DecodeOp(payload)
		if take := takeOf(&op); err == nil && take != nil && string(take.Key) == prefix {
			takes[i] = take
			wanted += int(take.Limit)
			nowMillis = max(nowMillis, take.Job.DueMillis)
		}
	}
	ready, err := c.FindReady(view, prefix, wanted+1, nowMillis, isFree) // the last one only shows that there are more
	if err != nil {
		return nil, err
	}
	pool := jobPool{view: view, jobs: ready.Keys, room: room, isFree: isFree, isUsed: map[string]bool{}}
	choices := make([]execution.Choice, len(takes))
	for i, take := range takes {
		if take != nil {
			choices[i] = pool.chooseFor(take)
		}
	}
	for i, take := range takes {
		choices[i].Next = ready.SearchFrom
		if take != nil && pool.hasJobFor(take.Job) {
			choices[i].Next = pool.jobs[0].Key
		}
	}
	return choices, pool.err
}

// jobPool has the jobs that are left for the takes of one instance.
type jobPool struct {
	executor
	jobs   []execution.ReadyKey
	room   execution.ChoiceRoom
	isFree func(key string) bool
	isUsed map[string]bool // the next keys so far
}

func (p *jobPool) hasJobFor(take *wire.JobStep) bool {
	return len(p.jobs) > 0 && p.jobs[0].SinceMillis <= take.DueMillis
}

func (p *jobPool) chooseFor(take *wire.Op) (choice execution.Choice) {
	for range take.Limit {
		if !p.addNextJob(&choice, take.Job) {
			break
		}
	}
	return choice
}

// addNextJob adds the oldest job to the choice for a take. It returns false if there is none, or no room for it.
func (p *jobPool) addNextJob(choice *execution.Choice, take *wire.JobStep) bool {
	if !p.hasJobFor(take) {
		return false
	}
	key := p.jobs[0].Key
	head := p.getHead([]byte(key))
	keyBytes := keysPerTakenJob * len(key) // no next key is longer
	bytes := keyBytes + head.valueSize + head.job.reasonSize + chosenJobOverheadBytes
	fitsResult := len(choice.Keys) == 0 || choice.Bytes+bytes <= takeBytesMax
	if !fitsResult || p.room.Keys < keysPerTakenJob || p.room.KeyBytes < keyBytes || p.room.Bytes <= 0 {
		return false
	}
	next, found := p.findNextKey(key, take)
	if !found {
		return false
	}
	choice.Keys = append(choice.Keys, key, next)
	choice.Bytes += bytes
	p.isUsed[next] = true
	p.jobs = p.jobs[1:]
	p.room.Keys -= keysPerTakenJob
	p.room.KeyBytes -= keyBytes
	p.room.Bytes -= bytes
	return true
}

// findNextKey returns the key of a job's next attempt, or its key among the failed jobs if it has had all attempts. If
// another job with its ID has or gets this key, it tries the next millisecond.
func (p *jobPool) findNextKey(key string, take *wire.JobStep) (next string, found bool) {
	name, _ := wire.ParseJobKey(key) // the search has checked it
	if uint64(name.Attempts) < take.AttemptsMax {
		name.Attempts++
		name.Time = wire.JobTime(take.EndMillis)
	} else {
		name.Folder = wire.JobsFailed
		name.Time = wire.JobTime(take.DueMillis)
	}
	for range nextKeyTriesMax {
		next = name.String()
		if !p.isUsed[next] && p.isFree(next) && !p.getHead([]byte(next)).found {
			return next, true
		}
		name.Time = name.Time.Add(time.Millisecond)
	}
	return "", false
}
