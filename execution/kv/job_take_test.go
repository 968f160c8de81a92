package kv

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// takeTest chooses and executes the takes of queue "q" in separate steps, as replicas do.
type takeTest struct {
	*kvTest
	*testing.T
	chooser execution.Chooser
	room    execution.ChoiceRoom
	busy    map[string]bool
}

func newTakeTest(t *testing.T) *takeTest {
	return &takeTest{
		kvTest: newKVTest(t), T: t, chooser: Machine{}.NewChooser(), busy: map[string]bool{},
		room: execution.ChoiceRoom{Keys: 1000, KeyBytes: 1 << 20, Bytes: 8 << 20},
	}
}

// takeDue returns a take whose attempts last for a second. A job has two of them.
func takeDue(limit, nowMillis uint64) wire.Op {
	op := jobOp(wire.OpTakeDue, "q/", "", wire.JobStep{DueMillis: nowMillis, EndMillis: nowMillis + 1000, AttemptsMax: 2})
	op.Limit = limit
	return op
}

func (b *takeTest) enqueue(id string, dueMillis int64, payload string) (key string) {
	key = wire.JobKey{Queue: "q", Folder: wire.JobsWaiting, Time: time.UnixMilli(dueMillis), ID: id}.String()
	b.do(put(key, payload))
	return key
}

// choose returns the command that a leader would propose now.
func (b *takeTest) choose(requests ...wire.Op) *epaxos.Command {
	var command epaxos.Command
	var payloads [][]byte
	for _, op := range requests {
		payload := wire.AppendOp(nil, &op)
		d, err := Machine{}.Describe(payload)
		require.NoError(b, err)
		require.Equal(b, epaxos.Access{Mode: epaxos.Write, Key: "q/"}, d.Footprint[0])
		command.Requests = append(command.Requests, epaxos.Request{Payload: payload, Choice: &epaxos.Choice{KeysMax: d.ChoiceKeysMax}})
		command.Footprint, payloads = append(command.Footprint, d.Footprint...), append(payloads, payload)
	}
	var choices []epaxos.Choice
	ok, err := b.state.Search(state.NewMachine(Machine{}), "q/", func(view execution.View) error {
		found, err := b.chooser.Choose(view, "q/", payloads, b.room, func(key string) bool { return !b.busy[key] })
		for _, c := range found {
			choices = append(choices, epaxos.Choice{Keys: c.Keys, Next: c.Next, Bytes: c.Bytes})
		}
		return err
	})
	require.True(b, ok, err)
	return command.WithChoices(choices)
}

func (b *takeTest) execute(c *epaxos.Command) (all []wire.Result) {
	results, err := b.state.Execute(state.NewMachine(Machine{}), &graph.Vertex{Command: c})
	require.NoError(b, err)
	for _, r := range results {
		require.Equal(b, state.Executed, r.Status, "violation of progress: a take has exceeded its first budget")
		result, err := wire.DecodeResult(r.Value)
		require.NoError(b, err)
		all = append(all, result)
	}
	return all
}

func (b *takeTest) take(limit, nowMillis uint64) wire.Result {
	return b.execute(b.choose(takeDue(limit, nowMillis)))[0]
}

// payloadsOf returns the payloads of each result, and a plus sign if it has left jobs.
func payloadsOf(results ...wire.Result) (all []string) {
	for _, r := range results {
		text := ""
		for _, p := range r.Pairs {
			text += string(p.Value)
		}
		if r.NextKey != nil {
			text += "+"
		}
		all = append(all, text)
	}
	return all
}

func TestTakesOfAnInstanceGetTheOldestFreeJobs(t *testing.T) {
	b := newTakeTest(t)
	for i, id := range strings.Fields("f e d c b a") {
		b.busy[b.enqueue(id, int64(10+i), id)] = id == "e"
	}
	results := b.execute(b.choose(takeDue(2, 20), takeDue(1, 5), takeDue(1, 20)))
	require.Equal(t, []string{"fd+", "", "c+"}, payloadsOf(results...))
	require.Equal(t, []string{"b"}, payloadsOf(b.take(9, 14)))
}

// Rule I2.
func TestTakeChecksEachChosenJobAgain(t *testing.T) {
	b := newTakeTest(t)
	key := b.enqueue("a", 10, "a")
	first, second := b.choose(takeDue(1, 20)), b.choose(takeDue(1, 30))
	b.do(jobOp(wire.OpEnqueue, key, "a", wire.JobStep{})) // it gets a new version
	taken := b.execute(first)[0]
	require.Equal(t, []string{"a"}, payloadsOf(taken), "violation of progress: an enqueue has failed a take")
	require.Empty(t, b.execute(second)[0].Pairs, "violation of once: two leaders have handed out one job")

	afterTimeout := b.choose(takeDue(1, 2000))
	require.NotEmpty(t, afterTimeout.Requests[0].Choice.Keys)
	attempt := taken.Pairs[0]
	b.do(jobOp(wire.OpExtendJob, string(attempt.Key), "", wire.JobStep{Version: attempt.Version, DueMillis: 3000}))
	require.Empty(t, b.execute(afterTimeout)[0].Pairs, "violation of once: the take has ignored an extension")
}

func TestJobsWithOneIDAreTakenTogether(t *testing.T) {
	b := newTakeTest(t)
	for i, payload := range strings.Fields("a b c d e") {
		b.enqueue("same", int64(10+i), payload)
	}
	require.Equal(t, []string{"ab+"}, payloadsOf(b.take(2, 20)), "violation of progress: their next keys collide")
	require.Equal(t, []string{"c", "de"}, payloadsOf(b.execute(b.choose(takeDue(1, 20), takeDue(2, 20)))...),
		"violation of progress: their next keys collide")
}

func TestJobKeepsItsScheduledTimeUntilItFails(t *testing.T) {
	b := newTakeTest(t)
	b.enqueue("7", 10, "payload")
	first := b.take(1, 20).Pairs[0]
	saved, _, err := b.state.Get(epaxos.SpaceState, string(first.Key))
	require.NoError(t, err)
	require.Equal(t, "0400000000000001"+"0000000003fcc000"+"000000000000000a", fmt.Sprintf("%x", saved[:24]), "level 5 stores this")
	require.Equal(t, []uint64{10, 10}, []uint64{first.ScheduledMillis, b.take(1, 2000).Pairs[0].ScheduledMillis},
		"violation of durability: the job has lost its scheduled time")
	require.Empty(t, b.take(1, 4000).Pairs)
	failed := b.do(jobOp(wire.OpGetJob, jobKey("q", wire.JobsFailed, 4000, 2), "", wire.JobStep{}))
	require.Equal(t, "payload", string(failed.Value))
	require.Contains(t, string(failed.Job.Reason), "attempt 2 has timed out")
	require.EqualValues(t, 10, failed.Job.ScheduledMillis)
}

// Replicas of the previous version execute the same takes, and must store the same bytes.
func TestJobsHaveNoScheduledTimeBelowItsFormatLevel(t *testing.T) {
	b := newKVTest(t)
	b.state.SetFormat(wire.FormatOfScheduledTimes - 1)
	b.takeNewJob(t)
	require.Zero(t, b.do(jobOp(wire.OpGetJob, runningJob, "", wire.JobStep{})).Job.ScheduledMillis, "violation of order: older replicas store other bytes")
}

// Rule I3.
func TestChoiceKeepsToItsRoom(t *testing.T) {
	ample := newTakeTest(t).room
	for name, test := range map[string]struct {
		room       execution.ChoiceRoom
		payloadKiB int
		jobs       int
	}{
		"the largest payload": {ample, 1024, 1},
		"the result":          {ample, 300, 3},
		"bytes in flight":     {execution.ChoiceRoom{Keys: 99, KeyBytes: 9999, Bytes: 2000}, 1, 2},
		"keys":                {execution.ChoiceRoom{Keys: 5, KeyBytes: 9999, Bytes: 9999}, 1, 2},
		"bytes of keys":       {execution.ChoiceRoom{Keys: 99, KeyBytes: 100, Bytes: 9999}, 1, 1},
	} {
		b := newTakeTest(t)
		b.room = test.room
		for i := range 4 {
			b.enqueue(fmt.Sprint(i), 10, strings.Repeat("x", test.payloadKiB<<10))
		}
		result := b.take(4, 20)
		require.Equal(t, test.jobs, len(result.Pairs), "violation of boundedness: %s", name)
		require.NotNil(t, result.NextKey, name)
	}
}

func TestLeaderFindsJobsWithoutAStateInOnePass(t *testing.T) {
	b := newTakeTest(t)
	b.state.SetFormat(wire.FormatOfJobs - 1)
	b.enqueue("old", 5000, "o")
	b.enqueue("old", 9000, "l")
	b.state.SetFormat(wire.Format)
	b.do(put("q/waiting/1", "no job"))
	for i := range 2 * unindexedPageKeys {
		key := jobKey("q", wire.JobsWaiting, int64(i), 1)
		b.do(jobOp(wire.OpExtendJob, key, "", wire.JobStep{Version: b.do(put(key, "x")).Version, DueMillis: 1e9}))
	}
	require.Equal(t, []string{"+", "+", "o", ""}, payloadsOf(b.take(1, 5000), b.take(1, 5000), b.take(1, 5000), b.take(1, 5000)))
	require.Equal(t, []string{"lo"}, payloadsOf(b.take(2, 9000)))
}

func TestMistakesInTakesAreRefused(t *testing.T) {
	take, noSlash := takeDue(1, 1), takeDue(1, 1)
	noSlash.Key = []byte("queue")
	for _, op := range []wire.Op{
		noSlash, takeDue(0, 1), takeDue(wire.TakeDueJobsMax+1, 1),
		{Kind: wire.OpTxn, Then: []wire.Op{take, take}}, {Kind: wire.OpTxn, Else: []wire.Op{take}},
	} {
		_, err := Machine{}.Describe(wire.AppendOp(nil, &op))
		require.Error(t, err, "%+v", op)
	}
}
