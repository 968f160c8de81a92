package kv

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// What the machine keeps about a job beside its payload, and how that orders a queue (rule F9 of
// docs/internals/protocol).
//
// A key cannot say when its job is due. A job without a due time has a key that its sender knows in advance, and an
// attempt keeps its key when it is extended. So the saved value has the due time, and an index orders the waiting jobs
// by it. Each put of such a key gives it this state, so it also holds for the puts of commands, imports and undos.

// jobState is the part of a keyState that only jobs have. It is zero for all other keys.
type jobState struct {
	wire.JobState
	reasonSize int // the length of the whole reason, which the head of a value may lack
}

// The state is saved in eight bytes: 48 bits for the due time, one for IsRunning, one for whether eight more bytes with
// the scheduled time follow, and 14 for reasonSize. The reason itself comes right before the payload.
//
// Only a move sets the scheduled time, and it leaves the job without a lease or a TTL. All that could add one drops the
// scheduled time, see afterPayloadChange. So the whole state is in the head of the value.
const (
	jobStateBytes  = 8
	dueShift       = 16
	runningBit     = 1 << 15
	scheduledBit   = 1 << 14
	reasonSizeMask = scheduledBit - 1
)

func (j *jobState) isSet() bool { return j.DueMillis != 0 }

func (j *jobState) append(dst []byte) []byte {
	fields := j.DueMillis<<dueShift | uint64(len(j.Reason))
	if j.IsRunning {
		fields |= runningBit
	}
	if j.ScheduledMillis == 0 {
		return binary.BigEndian.AppendUint64(dst, fields)
	}
	dst = binary.BigEndian.AppendUint64(dst, fields|scheduledBit)
	return binary.BigEndian.AppendUint64(dst, j.ScheduledMillis)
}

// parseJobState is the inverse of append. The result lacks the reason.
func parseJobState(b []byte) (j jobState, rest []byte, ok bool) {
	if len(b) < jobStateBytes {
		return jobState{}, nil, false
	}
	fields := binary.BigEndian.Uint64(b)
	j.DueMillis = fields >> dueShift
	j.IsRunning = fields&runningBit != 0
	j.reasonSize = int(fields & reasonSizeMask)
	rest = b[jobStateBytes:]
	if fields&scheduledBit != 0 {
		if len(rest) < jobStateBytes {
			return jobState{}, nil, false
		}
		j.ScheduledMillis, rest = binary.BigEndian.Uint64(rest), rest[jobStateBytes:]
	}
	return j, rest, j.isSet() && j.reasonSize <= wire.JobReasonMax
}

// cutReason takes the reason from the rest of a saved value, or as much of it as a head has.
func (j *jobState) cutReason(rest []byte) (payload []byte) {
	if j.reasonSize == 0 {
		return rest
	}
	size := min(j.reasonSize, len(rest))
	j.Reason = rest[:size]
	return rest[size:]
}

// missingReasonBytes returns how much of the reason was not in the head.
func (j *jobState) missingReasonBytes() int { return j.reasonSize - len(j.Reason) }

// afterPayloadChange returns the state of a job whose payload has changed. It keeps its place, but its attempt is over.
func (j *jobState) afterPayloadChange() jobState {
	return jobState{JobState: wire.JobState{DueMillis: j.DueMillis}}
}

// jobAfterPut returns the state that an ordinary put gives to a key. It is zero unless the key is a job.
func (e *executor) jobAfterPut(key []byte, before *keyState) jobState {
	if before.job.isSet() {
		return before.job.afterPayloadChange()
	}
	if !bytes.Contains(key, []byte(wire.JobsWaiting)) || e.view.FormatLevel() < wire.FormatOfJobs {
		return jobState{}
	}
	name, isJob := wire.ParseJobKey(string(key))
	if !isJob {
		return jobState{}
	}
	return jobState{JobState: wire.JobState{DueMillis: e.firstDueMillis(name)}}
}

// firstDueMillis returns the due time of a job that gets a new key. A job without one is due from its arrival on. If
// the replicas do not agree on the time, it comes first.
func (e *executor) firstDueMillis(name wire.JobKey) uint64 {
	if !name.Time.IsZero() {
		return wire.JobMillis(name.Time)
	}
	arrival := uint64(e.view.RequestTime().Milliseconds())
	return min(max(arrival, 1), wire.JobMillisMax)
}

// scheduledMillis returns the scheduled time that a job keeps when it leaves a key.
func (e *executor) scheduledMillis(key []byte, rec *keyState) uint64 {
	if rec.job.ScheduledMillis != 0 || e.view.FormatLevel() < wire.FormatOfScheduledTimes {
		return rec.job.ScheduledMillis
	}
	name, _ := wire.ParseJobKey(string(key))
	if !name.IsNew() {
		return 0
	}
	return cmp.Or(rec.job.DueMillis, wire.JobMillis(name.Time))
}

// IndexEntry implements execution.Indexer. The index has the waiting jobs of each queue, by their due times.
func (Machine) IndexEntry(key string, head []byte) (entry execution.IndexEntry, ok bool) {
	rec, err := parseKeyState(head)
	if err != nil || !rec.job.isSet() { // Apply reports damaged values
		return entry, false
	}
	name, _ := wire.ParseJobKey(key)
	if name.Folder != wire.JobsWaiting {
		return entry, false
	}
	folder := key[:len(name.Queue)+len(name.Folder)]
	return execution.IndexEntry{Prefix: folder, Rank: rec.job.DueMillis, Key: key}, true
}
