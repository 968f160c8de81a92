package undo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/server/servertest"
)

// What an undo meets after a bad deploy: groups, jobs, builds and senders.

// planOf returns a line for each key, such as "conflict k good".
func planOf(t *testing.T, undo *clients.Undo) (lines []string, reasons map[string]string) {
	reasons = map[string]string{}
	for k, err := range undo.Keys() {
		require.NoError(t, err)
		line := fmt.Sprint(k.Action, " ", k.Key)
		if k.Earlier != nil {
			line += " " + string(k.Earlier.Value)
		}
		if k.IsHalfUndone {
			line += " (half undone)"
		}
		lines, reasons[k.Key] = append(lines, line), k.Reason
	}
	slices.Sort(lines)
	return lines, reasons
}

func putAll(t *testing.T, c *clients.Client, value string, keys ...string) {
	txn := c.Txn(t.Context())
	for _, key := range keys {
		txn.Then(clients.OpPut(key, []byte(value)))
	}
	must(txn.Commit())(t)
}

func TestKeyThatKeepsASelectedChangeStaysAsItIs(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	putAll(t, client, "good", "flag", "near", "far", "other")
	selection := clients.Selection{Since: time.Now(), Command: "txn"}
	putAll(t, client, "garbage", "flag")
	must(client.Append(ctx, "flag", []byte(",off")))(t)
	putAll(t, client, "healed", "flag", "near")
	putAll(t, client, "later", "near", "far")
	putAll(t, client, "garbage", "other")

	undo := undoAll(t, client, "", selection)
	require.Equal(t, "healed later later good", valuesOf(t, client, "flag", "near", "far", "other"),
		"violation of undo: it stops between two selected changes of a key")
	lines, reasons := planOf(t, undo)
	require.Equal(t, []string{"conflict far good", "conflict flag good", "conflict near good", "done other"}, lines)
	require.Regexp(t, `^admin changed it again at \S+, with append$`, reasons["flag"])
	require.Equal(t, `blocked by "flag": `+reasons["flag"], reasons["far"])
}

// The second request is so large that it has a transaction of its own, after which another client writes.
func TestGroupThatIsStoppedHalfwayIsReported(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	putAll(t, client, "good", "a", "b")
	selection := clients.Selection{Since: time.Now()}
	putAll(t, client, "garbage", "a", "b")
	many := []string{"a"}
	for i := range 200 {
		many = append(many, fmt.Sprint("many/", i))
	}
	putAll(t, client, "healed", many...)

	undo := must(client.PlanUndo(ctx, clients.Span{}, selection))(t)
	defer undo.Close()
	require.NoError(t, undo.Apply(ctx, func(int) { putAll(t, client, "new", "b") }))
	lines, _ := planOf(t, undo)
	require.Equal(t, []string{"conflict a good (half undone)", "conflict b good"}, lines[:2], "violation of undo: it hides a wrong value")
	require.Equal(t, "garbage new", valuesOf(t, client, "a", "b"))
}

func TestRequestThatStaysKeepsItsJob(t *testing.T) {
	t.Parallel()
	ctx, client, queue := t.Context(), servertest.Start(t), recipes.NewJobQueue("ship")
	for _, order := range []string{"order/wrong", "order/right"} {
		must(client.Txn(ctx).Then(clients.OpPut(order, nil), queue.OpEnqueue("7", time.Time{}, nil)).Commit())(t)
	}
	require.Equal(t, actions{"conflict": 2}, actionsOf(undoAll(t, client, "order/wrong", clients.Selection{})))
	undo := undoAll(t, client, "order/wrong", clients.Selection{}, clients.KeepJobs())
	require.Equal(t, actions{"done": 1, "keep": 1}, actionsOf(undo))
	require.Equal(t, "7", must(queue.TakeWithin(ctx, client, recipes.JobLimits{}, 0))(t).ID, "violation of undo: a job is lost")
}

func TestKeepJobs(t *testing.T) {
	t.Parallel()
	ctx, client, queue := t.Context(), servertest.Start(t), recipes.NewJobQueue("hooks")
	putAll(t, client, "good", "plan", "song/repeats/1")
	selection := clients.Selection{Since: time.Now()}
	must(client.Txn(ctx).Then(clients.OpPut("plan", []byte("garbage")), clients.OpPut("song/repeats/1", nil),
		queue.OpEnqueue("1", time.Time{}, nil)).Commit())(t)
	job := must(queue.TakeWithin(ctx, client, recipes.JobLimits{}, 0))(t)
	require.NoError(t, job.Ack(ctx, client, clients.OpPut("sent", []byte("yes"))))
	repeat := func() {
		_, _, err := queue.EnqueueForPeriod(ctx, client, "digest", 365*24*time.Hour, nil)
		require.NoError(t, err)
	}
	repeat()
	jobs := must(client.Range(ctx, clients.Prefix("hooks/")))(t).Pairs

	_, reasons := planOf(t, undoAll(t, client, "plan", selection))
	require.Contains(t, reasons["plan"], "it is a job, which admin has taken")

	undo := undoAll(t, client, "", selection, clients.KeepJobs())
	require.Equal(t, actions{"done": 2, "keep": 3, "skip": 4}, actionsOf(undo))
	require.Equal(t, "good good yes", valuesOf(t, client, "plan", "song/repeats/1", "sent"))
	repeat()
	require.Equal(t, jobs, must(client.Range(ctx, clients.Prefix("hooks/")))(t).Pairs, "violation of undo: a job is lost or repeated")
}

func TestCallWithoutABuildIsNotSelectedSilently(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), servertest.NewCluster(t, 1)
	cluster.Machine = commands.Machine(move)
	cluster.Configure = adaptNode(func(c *replica.Config) { c.Build = "" }) // it cannot read its program
	cluster.StartAll()
	client := cluster.Dial(ctx)
	must(move.Call(ctx, client, movement{From: "a", To: "b", Amount: 1}))(t)
	_, err := client.PlanUndo(ctx, clients.Span{}, clients.Selection{Build: builds[0]})
	require.ErrorContains(t, err, "has no build", "violation of undo: it misses a request silently")
}

func TestUndoOfASessionReportsIdempotencyKeys(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), startReplica(t, func(*replica.Config) {})
	client := cluster.Dial(ctx)
	keyed := func(key string) context.Context { return clients.WithIdempotencyKey(ctx, key) }
	must(client.Put(ctx, "k/a", []byte("wrong")))(t)
	must(client.Put(keyed("1"), "k/b", []byte("wrong")))(t)
	must(dialUser(t, cluster, client, "ann", "k/").Put(keyed("2"), "k/c", []byte("right")))(t)
	var senders []string
	for change, err := range client.History(ctx, clients.Prefix("k/"), time.Time{}) {
		require.NoError(t, err)
		senders = append(senders, change.Sender)
	}
	session, _, _ := strings.Cut(senders[0], "/")
	require.Regexp(t, `^\w{16}/key$`, senders[1])

	undo := undoAll(t, client, "k/", clients.Selection{Sender: session})
	require.Equal(t, actions{"done": 1, "conflict": 1}, actionsOf(undo), "violation of undo: it misses a request silently")
	require.Contains(t, undo.Steps()[0].Reason, "and 1 may be from the same program")
	require.Equal(t, actions{"done": 2}, actionsOf(undoAll(t, client, "k/", clients.Selection{Sender: session + "," + senders[1]})))
	require.Equal(t, "- - right", valuesOf(t, client, "k/a", "k/b", "k/c"))
}
