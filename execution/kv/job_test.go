package kv

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

func jobKey(queue, folder string, millis int64, attempts int) string {
	return wire.JobKey{Queue: queue, Folder: folder, Time: time.UnixMilli(millis), Attempts: attempts, ID: "7"}.String()
}

var (
	newJob     = jobKey("q", wire.JobsWaiting, 1000, 0)
	runningJob = jobKey("q", wire.JobsWaiting, 2000, 1)
	failedJob  = jobKey("q", wire.JobsFailed, 3000, 1)
)

func jobOp(kind wire.OpKind, key, value string, step wire.JobStep) wire.Op {
	return wire.Op{Kind: kind, Key: []byte(key), Value: []byte(value), Job: &step}
}

func listJobs(queue string) wire.Op {
	op := jobOp(wire.OpListJobs, queue+wire.JobsWaiting, "", wire.JobStep{})
	op.End = []byte(wire.PrefixEnd(string(op.Key)))
	return op
}

// takeNewJob enqueues newJob, and moves it to runningJob. That has version 1.
func (b *kvTest) takeNewJob(t *testing.T) {
	b.do(jobOp(wire.OpEnqueue, newJob, "payload", wire.JobStep{}))
	step := wire.JobStep{Version: 1, DueMillis: 1000, To: []byte(runningJob)}
	require.Equal(t, wire.OpOK, b.do(jobOp(wire.OpTakeJob, newJob, "payload", step)).Status)
}

func TestEnqueueNeverDropsAJob(t *testing.T) {
	b := newKVTest(t)
	enqueue := func(payload string) wire.Op { return jobOp(wire.OpEnqueue, newJob, payload, wire.JobStep{}) }
	require.Equal(t, wire.OpOK, b.do(enqueue("one")).Status)
	require.Equal(t, wire.OpCompareFailed, b.do(enqueue("one")).Status)
	for _, other := range []string{"two", "three"} {
		result := b.do(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{put("order", "shipped"), enqueue(other)}})
		require.Equal(t, wire.OpConflict, result.Status, "violation of durability: the job was dropped")
	}
	require.False(t, b.do(get("order")).Found)
	require.Equal(t, "one", string(b.do(get(newJob)).Value))
}

func TestEnqueueWritesItsJobAgain(t *testing.T) {
	for level, versions := range map[uint32]uint64{wire.FormatOfRepeatedEnqueues - 1: 1, wire.FormatOfRepeatedEnqueues: 2} {
		b := newKVTest(t)
		b.state.SetFormat(level)
		enqueue := jobOp(wire.OpEnqueue, newJob, "payload", wire.JobStep{})
		b.do(enqueue)
		listed := b.do(listJobs("q")).Pairs
		again := b.do(enqueue)
		require.Equal(t, wire.OpCompareFailed, again.Status)
		require.Equal(t, versions, again.Version)
		require.Equal(t, versions, b.do(get(newJob)).Version, "violation of undo: the history lacks the second enqueue")
		require.Equal(t, listed, b.do(listJobs("q")).Pairs, "the job has lost its place")
	}
}

func TestEnqueuesDoNotKeepAJobFromItsWorker(t *testing.T) {
	b := newKVTest(t)
	step := wire.JobStep{Version: 1, DueMillis: 1000, To: []byte(runningJob)}
	take := func() wire.OpStatus { return b.do(jobOp(wire.OpTakeJob, newJob, "one", step)).Status }
	b.do(jobOp(wire.OpEnqueue, newJob, "one", wire.JobStep{}))
	b.do(put(newJob, "two"))
	require.Equal(t, wire.OpCompareFailed, take(), "violation of durability: the take has replaced the payload")
	b.do(put(newJob, "one")) // as a command enqueues
	b.do(jobOp(wire.OpEnqueue, newJob, "one", wire.JobStep{}))
	require.Equal(t, wire.OpOK, take(), "violation of progress: an enqueue since the read fails the take")
	require.Equal(t, wire.OpCompareFailed, take(), "violation of once: two workers have the job")
}

func TestTakeNeedsTheJobAsItWasRead(t *testing.T) {
	b := newKVTest(t)
	b.takeNewJob(t)
	extend := func(millis uint64) wire.Result {
		return b.do(jobOp(wire.OpExtendJob, runningJob, "", wire.JobStep{Version: 1, DueMillis: millis}))
	}
	require.EqualValues(t, 5000, extend(5000).Job.DueMillis)
	require.EqualValues(t, 5000, extend(4000).Job.DueMillis, "a late copy has shortened the attempt")
	require.Len(t, b.do(listJobs("q")).Pairs, 1, "violation of once: the job is also due at its earlier time")
	take := func(version, dueMillis uint64, payload string) wire.OpStatus {
		step := wire.JobStep{Version: version, DueMillis: dueMillis, To: []byte(jobKey("q", wire.JobsWaiting, 9000, 2))}
		return b.do(jobOp(wire.OpTakeJob, runningJob, payload, step)).Status
	}
	require.Equal(t, wire.OpCompareFailed, take(1, 2000, "payload"), "violation of once: it has ignored an extension")
	require.Equal(t, wire.OpCompareFailed, take(2, 5000, "payload"), "violation of once: it has ignored the version")
	require.Equal(t, wire.OpCompareFailed, take(1, 5000, "a longer payload"), "it has added data beyond any quota")
	require.Equal(t, wire.OpOK, take(1, 5000, "payload"))
	require.Equal(t, wire.OpCompareFailed, extend(6000).Status)
}

func TestReasonIsNoPartOfThePayload(t *testing.T) {
	for _, size := range []int{0, 1, 100, wire.JobReasonMax} {
		b, reason := newKVTest(t), strings.Repeat("r", size)
		b.takeNewJob(t)
		b.do(jobOp(wire.OpMoveJob, runningJob, "", wire.JobStep{Version: 1, To: []byte(failedJob), Reason: []byte(reason)}))
		read := b.do(jobOp(wire.OpGetJob, failedJob, "", wire.JobStep{}))
		require.Equal(t, []string{"payload", reason}, []string{string(read.Value), string(read.Job.Reason)})
		require.Equal(t, "payload", string(b.do(readRange("q/", "q0")).Pairs[0].Value))
		hasSize := wire.Compare{Key: []byte(failedJob), Target: wire.CompareSize, Relation: wire.Equal, Version: 7}
		require.True(t, b.do(wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{hasSize}}).Succeeded)

		saved, _, err := b.state.Get(epaxos.SpaceState, failedJob)
		require.NoError(t, err)
		raised, err := Machine{}.RaiseVersion(saved, 100)
		require.NoError(t, err)
		require.Equal(t, saved[versionBytes:], raised[versionBytes:], "a restore has changed the job")
	}
}

func TestOperationsOnJobsOnlyAcceptJobs(t *testing.T) {
	to := func(key string) wire.JobStep { return wire.JobStep{To: []byte(key)} }
	for want, op := range map[string]wire.Op{
		"not the key of a job":     jobOp(wire.OpGetJob, "q/waiting/1", "", wire.JobStep{}),
		"not the key of a new job": jobOp(wire.OpEnqueue, runningJob, "", wire.JobStep{}),
		"does not run":             jobOp(wire.OpExtendJob, failedJob, "", wire.JobStep{}),
		"must keep its queue":      jobOp(wire.OpMoveJob, runningJob, "", to("other"+failedJob)),
		"and its ID":               jobOp(wire.OpTakeJob, newJob, "", to(runningJob+"longer")),
		"not the folder":           jobOp(wire.OpListJobs, "q/waiting/", "", wire.JobStep{}),
	} {
		_, err := Machine{}.Footprint(wire.AppendOp(nil, &op))
		require.ErrorContains(t, err, want)
	}
}

// Replicas of the previous version execute the same puts, and must store the same bytes.
func TestJobsHaveNoStateBelowTheirFormatLevel(t *testing.T) {
	b := newKVTest(t)
	b.state.SetFormat(wire.FormatOfJobs - 1)
	b.do(put(runningJob, "payload"))
	b.do(put("plain", "payload"))
	writes := b.state.TakeWrites()
	require.Len(t, writes, 2)
	require.Equal(t, writes[0].Value, writes[1].Value)

	b.state.SetFormat(wire.FormatOfJobs)
	b.do(jobOp(wire.OpExtendJob, runningJob, "", wire.JobStep{Version: 1, DueMillis: 5000}))
	require.Equal(t, []wire.Pair{{Key: []byte(runningJob), DueMillis: 5000}}, b.do(listJobs("q")).Pairs)
}

// nestedQueues have keys and entries of the index that begin alike.
var nestedQueues = []string{"q", "q/waiting", "q/waiting/\x00"}

func drawJobKey(t *rapid.T, queue string) string {
	folder := rapid.SampledFrom([]string{wire.JobsWaiting, wire.JobsWaiting, wire.JobsFailed}).Draw(t, "folder")
	millis := rapid.SampledFrom([]int64{time.Time{}.UnixMilli(), 1000}).Draw(t, "time")
	return jobKey(queue, folder, millis, rapid.IntRange(0, 1).Draw(t, "attempts"))
}

// drawJobChange draws any operation on the key of a job. It may be invalid.
func drawJobChange(t *rapid.T, b *kvTest) wire.Op {
	queue := rapid.SampledFrom(nestedQueues).Draw(t, "queue")
	key := drawJobKey(t, queue)
	kind := wire.OpKind(rapid.IntRange(int(wire.OpGet), int(wire.OpCheckJob)).Draw(t, "kind"))
	if !kind.IsForJobs() {
		op := drawOp(t)
		if op.Kind == wire.OpDeleteRange {
			return deleteRange(key, "r")
		}
		op.Key = []byte(key)
		return op
	}
	step := wire.JobStep{To: []byte(drawJobKey(t, queue)), Reason: []byte(strings.Repeat("r", 100))}
	current := b.do(jobOp(wire.OpGetJob, key, "", wire.JobStep{}))
	if current.Found {
		step.Version, step.DueMillis = current.Version, current.Job.DueMillis
	}
	if kind == wire.OpExtendJob {
		step.DueMillis = rapid.Uint64Range(1, 3000).Draw(t, "end")
	}
	return jobOp(kind, key, string(current.Value), step)
}

// Rule X19: whatever happens to their keys, the index has exactly the waiting jobs with a state.
func TestIndexAgreesWithTheKeys(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store := newTestStore()
		b := &kvTest{t: t, state: state.New(store)}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			txn := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{drawJobChange(t, b), drawJobChange(t, b)}}
			if _, err := (Machine{}).Footprint(wire.AppendOp(nil, &txn)); err == nil {
				b.do(txn)
			}
			if rapid.Bool().Draw(t, "saves") {
				store.save(b.state.TakeWrites())
				b.state.MarkSaved()
			}
			for _, queue := range nestedQueues {
				checkIndex(t, b, store, queue)
			}
		}
	})
}

func checkIndex(t *rapid.T, b *kvTest, store testStore, queue string) {
	want := slices.DeleteFunc(b.do(readRange("q", "r")).Pairs, func(p wire.Pair) bool {
		name, _ := wire.ParseJobKey(string(p.Key))
		return name.Queue != queue || name.Folder != wire.JobsWaiting || p.DueMillis == 0
	})
	slices.SortStableFunc(want, func(a, b wire.Pair) int { return cmp.Compare(a.DueMillis, b.DueMillis) })
	format := func(pairs []wire.Pair) (text string) {
		for _, p := range pairs {
			text += fmt.Sprintf("%q at %d\n", p.Key, p.DueMillis)
		}
		return text
	}
	require.Equal(t, format(want), format(b.do(listJobs(queue)).Pairs), "violation of durability: the index is wrong")

	// A long read runs beside the event loop, with a copy of the unsaved writes that its footprint needs.
	payload := wire.AppendOp(nil, new(listJobs(queue)))
	footprint, _ := Machine{}.Footprint(payload)
	answer, err := state.Query(store, b.state.UnsavedOf(footprint), state.NewMachine(Machine{}), footprint, wire.Format, payload)
	require.NoError(t, err)
	result, err := wire.DecodeResult(answer)
	require.NoError(t, err)
	require.Equal(t, format(want), format(result.Pairs), "violation of durability: a query misses unsaved entries")
}

// Rule U9.
func TestOnlyAnAcknowledgementMayExceedTheQuota(t *testing.T) {
	hasVersion := func(key string, version uint64) []wire.Compare {
		return []wire.Compare{{Key: []byte(key), Target: wire.CompareVersion, Relation: wire.Equal, Version: version}}
	}
	write, check := put("result", "sent"), jobOp(wire.OpCheckJob, runningJob, "", wire.JobStep{Version: 1})
	writeAndDelete := func(key string) []wire.Op { return []wire.Op{write, {Kind: wire.OpDelete, Key: []byte(key)}} }
	isCurrent, ack := hasVersion(runningJob, 1), writeAndDelete(runningJob)
	for name, test := range map[string]struct {
		txn  wire.Op
		want bool
	}{
		"an acknowledgement":      {wire.Op{Compares: isCurrent, Then: ack, Else: []wire.Op{get("a")}}, true},
		"else within the attempt": {wire.Op{Compares: isCurrent, Then: ack, Else: []wire.Op{write, check}}, true},
		"else without an attempt": {wire.Op{Compares: isCurrent, Then: ack, Else: []wire.Op{write}}, false},
		"no condition":            {wire.Op{Then: ack}, false},
		"a missing key":           {wire.Op{Compares: hasVersion(runningJob, 0), Then: ack}, false},
		"the attempt continues":   {wire.Op{Compares: isCurrent, Then: writeAndDelete(failedJob)}, false},
		"a job without attempts":  {wire.Op{Compares: hasVersion(newJob, 1), Then: writeAndDelete(newJob)}, false},
	} {
		test.txn.Kind = wire.OpTxn
		d, err := Machine{}.Describe(wire.AppendOp(nil, &test.txn))
		require.NoError(t, err)
		require.Equal(t, test.want, d.FinishesWork, "violation of boundedness: %s", name)
	}
}

func TestOnlyAJobWithoutADueTimeStoresTheTime(t *testing.T) {
	undated := jobKey("q", wire.JobsWaiting, time.Time{}.UnixMilli(), 0)
	for key, want := range map[string]bool{undated: true, newJob: false, "plain": false} {
		d, err := Machine{}.Describe(wire.AppendOp(nil, new(put(key, ""))))
		require.NoError(t, err)
		require.Equal(t, want, d.StoresTime, key)
		ofCall := execution.Description{Footprint: d.Footprint}
		Machine{}.DescribeKeys(&ofCall)
		require.Equal(t, want, ofCall.StoresTime, key)
	}
}
