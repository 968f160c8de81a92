package state

import (
	"bytes"
	"cmp"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Turns the result of a request into the record that its session keeps, and back into a result when a copy of the
// request arrives (rule O2). Failures are recorded as well. Otherwise, a later copy could succeed after the client has
// received the failure.

// The result of a request that was not applied begins with one of these marks. It is empty if the request was forbidden
// or settled.
const (
	overBudgetMark = "B" // it has exceeded the largest budget
	failedMark     = "F" // it has failed, and its refusal follows
	undoneMark     = "U" // the state machine has undone it, and its result follows
)

func newRecord(m *Machine, payload []byte, r *Result) wire.SessionRecord {
	var record wire.SessionRecord
	switch {
	case r.Status == OverBudget:
		return wire.SessionRecord{Result: []byte(overBudgetMark)}
	case r.Status == Failed:
		record.Result = []byte(failedMark + r.Failure.Refusal)
	case r.Status != Executed:
		return record
	case r.Undone:
		record.Result = append([]byte(undoneMark), r.Value...)
	default:
		record.Executed, record.Result = true, r.Value
	}
	record.Checksum = m.checksum(payload)
	return record
}

// recordedResult returns the result of a further copy of a request.
func recordedResult(m *Machine, payload []byte, record *wire.SessionRecord) Result {
	switch {
	case !record.Executed && len(record.Result) == 0:
		return Result{Status: NeverApplied}
	case !record.Executed && string(record.Result) == overBudgetMark:
		return Result{Status: OverBudget}
	case record.Checksum != m.checksum(payload):
		return Result{Status: RequestIDReused}
	case record.IsPurged:
		return Result{Status: ResultPurged}
	case record.Executed:
		return Result{Value: record.Result}
	}
	if value, undone := bytes.CutPrefix(record.Result, []byte(undoneMark)); undone {
		return Result{Value: value, Undone: true}
	}
	refusal := string(record.Result[len(failedMark):])
	text := cmp.Or(refusal, "an earlier copy has failed: its replica logs the cause")
	return Result{Status: Failed, Failure: (&Failure{execution.Refusal(refusal), text}).withCommandName(m, payload)}
}
