package undo

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/verification/poll"
)

const (
	accounts     = 6
	firstBalance = 100
	shortTTL     = 30 * time.Millisecond
)

type movement struct {
	From, To string
	Amount   int
	IsFinal  bool
}

// moveOf returns the command of one program. Its result says which program has run it.
func moveOf(build string) *commands.Definition[movement, string] {
	return commands.Define("move",
		func(m movement) commands.Keys { return commands.Write(m.From, m.To) },
		func(tx *commands.Tx, m movement) (string, error) {
			from, _ := tx.GetJSON[int](m.From)
			to, _ := tx.GetJSON[int](m.To)
			tx.PutJSON(m.From, from-m.Amount)
			tx.PutJSON(m.To, to+m.Amount)
			if m.IsFinal {
				tx.Final()
			}
			return build, nil
		})
}

var move = moveOf("that of the client")

type payment struct {
	Key, Paid string
	Version   uint64
}

// pay acknowledges a job as docs/jobs.md shows it, without a word about undo.
var pay = commands.Define("pay",
	func(p payment) commands.Keys { return commands.Write(p.Key, p.Paid) },
	func(tx *commands.Tx, p payment) (bool, error) {
		if tx.Version(p.Key) != p.Version {
			return false, nil
		}
		tx.Delete(p.Key)
		tx.Put(p.Paid, []byte("paid"))
		return true, nil
	})

// application is one run. It sends one request at a time, and records the parts of each.
type application struct {
	*testing.T
	*cluster
	ctx         context.Context
	rand        *rand.Rand
	app, ledger string // prefixes; an undo never selects by the second
	parts       []*part
	count       int
	keepsJobs   bool // whether its undos use clients.KeepJobs

	user    *user    // of the current request
	request *request // the current one
	queue   *recipes.JobQueue
	running []*recipes.Job
	jobIDs  []string // that no worker has taken
	locks
}

func newApplication(t *testing.T, c *cluster, seed uint64) *application {
	a := &application{
		T: t, cluster: c, ctx: t.Context(), rand: rand.New(rand.NewPCG(seed, 0)),
		app: fmt.Sprintf("%s%d/", appPrefix, seed), ledger: fmt.Sprintf("%s%d/", ledgerPrefix, seed),
	}
	a.keepsJobs = seed%3 == 0
	a.queue = recipes.NewJobQueue(a.app + "jobs")
	a.perform(c.admin(), func(a *application) {
		writes := []write{putOf(a.app+"hits", "0")}
		for i := range accounts {
			name := a.unique()
			writes = append(writes, putOf(a.account(i), fmt.Sprint(firstBalance)), putOf(a.setting(i), a.unique()),
				putOf(fmt.Sprint(a.app, "user/", i), name), putOf(a.app+"name/"+name, fmt.Sprint(i)))
		}
		a.commit(writes...)
	})
	return a
}

func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		require.NoError(t, err)
		return value
	}
}

// account returns a key. Half of them are outside the prefix of any undo.
func (a *application) account(i int) string {
	return fmt.Sprint([]string{a.app + "account/", a.ledger}[i%2], i)
}

func (a *application) setting(i int) string { return fmt.Sprint(a.app, "setting/", i) }

func (a *application) jobPrefix() string { return a.app + "jobs/" }

// keyOfJob returns the key that a job has among some keys, or "". The payload of a job is its ID.
func (a *application) keyOfJob(keys map[string]value, id string) string {
	for key, v := range keys {
		if strings.HasPrefix(key, a.jobPrefix()) && v.text == id {
			return key
		}
	}
	return ""
}

func (a *application) unique() string {
	a.count++
	return fmt.Sprint("v", a.count)
}

func (a *application) get(key string) clients.Result { return must(a.user.Get(a.ctx, key))(a) }

// operations lists what the application does. Those that are there several times are more likely.
var operations = []func(*application){
	(*application).transfer, (*application).transfer, (*application).transferByCommand, (*application).transferByCommand,
	(*application).rename, (*application).rename, (*application).addToCounter, (*application).addToCounter,
	(*application).changeSetting, (*application).changeSetting, (*application).changeSetting, (*application).batch,
	(*application).deleteRange, (*application).order, (*application).order, (*application).work, (*application).work,
	(*application).useMutex, (*application).useElection, (*application).useConsul, (*application).useRedis,
}

// run performs random operations, and waits until the short TTLs have ended.
func (a *application) run(count int) {
	for range count {
		a.perform(&a.users[a.rand.IntN(len(a.users))], operations[a.rand.IntN(len(operations))])
	}
	a.awaitShortTTLs()
}

func (a *application) perform(u *user, operation func(*application)) {
	a.user, a.request = u, &request{user: u.name, command: "txn", began: time.Now(), hasOwnID: true}
	operation(a)
	a.request.ended = time.Now()
}

func (a *application) awaitShortTTLs() {
	poll.Until(a, "the short TTLs have ended", func() (any, bool) {
		page := must(a.admin().Range(a.ctx, clients.Prefix(a.app+"setting/")))(a)
		return page, !slices.ContainsFunc(page.Pairs, func(p clients.Pair) bool { return string(p.Value) == shortLived })
	})
}

// record adds a part of the current request.
func (a *application) record(writes ...write) *part {
	p := &part{request: a.request, writes: writes}
	if a.keepsJobs {
		isJob := func(w write) bool { return strings.HasPrefix(w.key, a.jobPrefix()) }
		p.keptWrites = slices.DeleteFunc(slices.Clone(writes), func(w write) bool { return !isJob(w) })
		p.writes = slices.DeleteFunc(writes, isJob)
	}
	a.parts = append(a.parts, p)
	return p
}

// writeContext returns the context for the only write of the current request. Some have an idempotency key.
func (a *application) writeContext() context.Context {
	a.request.isKeyed = a.rand.IntN(3) == 0
	if a.request.isKeyed {
		return clients.WithIdempotencyKey(a.ctx, a.app+a.unique())
	}
	return a.ctx
}

// commit sends puts and deletes as a transaction.
func (a *application) commit(writes ...write) {
	txn := a.user.Txn(a.writeContext())
	for _, w := range writes {
		if w.kind == del {
			txn.Then(clients.OpDelete(w.key))
		} else {
			txn.Then(clients.OpPut(w.key, []byte(w.value.text)))
		}
	}
	must(txn.Commit())(a)
	a.record(writes...)
}

// chooseMovement returns a transfer that its account covers, and what it writes.
func (a *application) chooseMovement() (movement, []write) {
	i := a.rand.IntN(accounts)
	m := movement{From: a.account(i), To: a.account((i + 1 + a.rand.IntN(accounts-1)) % accounts)}
	from, to := int(must(a.get(m.From).Int())(a)), int(must(a.get(m.To).Int())(a))
	m.Amount, m.IsFinal = a.rand.IntN(from+1), a.rand.IntN(12) == 0
	return m, []write{putOf(m.From, strconv.Itoa(from-m.Amount)), putOf(m.To, strconv.Itoa(to+m.Amount))}
}

func (a *application) transfer() {
	m, writes := a.chooseMovement()
	txn := a.user.Txn(a.writeContext()).Then(
		clients.OpIncrement(m.From, -int64(m.Amount)), clients.OpIncrement(m.To, int64(m.Amount)), clients.OpAdd(a.app+"hits", 1))
	if m.IsFinal {
		txn.Final()
	}
	if a.rand.IntN(4) == 0 { // its undo is a transaction of its own, for which the earlier ones must wait
		for i := range 200 {
			w := putOf(fmt.Sprint(a.ledger, "copy/", i), a.unique())
			txn.Then(clients.OpPut(w.key, []byte(w.value.text)))
			writes = append(writes, w)
		}
	}
	must(txn.Commit())(a)
	a.record(append(writes, write{key: a.app + "hits", kind: add, delta: 1})...).isFinal = m.IsFinal
}

func (a *application) transferByCommand() {
	m, writes := a.chooseMovement()
	a.request.build = must(move.Call(a.writeContext(), a.user.Client, m))(a)
	a.request.command = "move"
	a.record(writes...).isFinal = m.IsFinal
}

// rename renames a user of the application, or removes or creates one. An index has its name.
func (a *application) rename() {
	i := a.rand.IntN(accounts)
	key := fmt.Sprint(a.app, "user/", i)
	var writes []write
	old := a.get(key)
	if old.Found {
		writes = append(writes, write{key: a.app + "name/" + string(old.Value), kind: del}, write{key: key, kind: del})
	}
	if name := a.unique(); !old.Found || a.rand.IntN(3) > 0 {
		writes = append(writes, putOf(a.app+"name/"+name, fmt.Sprint(i)), putOf(key, name))
	}
	a.commit(writes...)
}

// addToCounter adds to a counter that exists, to one that an add creates, or to one that it also gives a TTL.
func (a *application) addToCounter() {
	name := []string{"hits", "visits", "rate"}[a.rand.IntN(3)]
	w := write{key: a.app + name, kind: add, delta: int64(1 + a.rand.IntN(9))}
	if name == "rate" && !a.get(w.key).Found {
		w.kind = addWithTTL
		must(a.user.AddWithTTL(a.ctx, w.key, w.delta, time.Hour))(a)
	} else {
		must(a.user.Add(a.ctx, w.key, w.delta))(a)
	}
	a.request.command = "add"
	a.record(w)
}

func (a *application) changeSetting() {
	w := putOf(a.setting(a.rand.IntN(accounts)), a.unique())
	a.request.command = "put"
	switch a.rand.IntN(5) {
	case 0:
		a.request.command, w.kind = "del", del
		if !must(a.user.Delete(a.ctx, w.key))(a).Found {
			return
		}
	case 1:
		w.value.hasTTL = true
		must(a.user.Put(a.ctx, w.key, []byte(w.value.text), clients.WithTTL(time.Hour)))(a)
	case 2:
		w.value.text = shortLived
		must(a.user.Put(a.ctx, w.key, []byte(w.value.text), clients.WithTTL(shortTTL)))(a)
	default:
		must(a.user.Put(a.ctx, w.key, []byte(w.value.text)))(a)
	}
	a.record(w)
}

// batch puts all settings, or so many other keys that an undo needs several transactions.
func (a *application) batch() {
	batch, key, count := a.user.Batch(a.ctx), a.setting, accounts
	if a.rand.IntN(3) == 0 {
		key, count = func(i int) string { return fmt.Sprint(a.app, "bulk/", i) }, 210
		a.request.hasOwnID = false
	}
	for i := range count {
		w := putOf(key(i), a.unique())
		batch.Add(clients.OpPut(w.key, []byte(w.value.text)))
		a.record(w)
	}
	must(batch.Do())(a)
}

func (a *application) deleteRange() {
	a.awaitShortTTLs()
	prefix := a.app + []string{"setting/", "jobs/"}[a.rand.IntN(2)]
	for key := range replay(a.parts) {
		if strings.HasPrefix(key, prefix) {
			a.record(write{key: key, kind: del})
		}
	}
	a.request.command = "del-range"
	must(a.user.DeleteRange(a.ctx, clients.Prefix(prefix)))(a)
}

// order writes a key together with its job, which an earlier order may have enqueued already.
func (a *application) order() {
	name := a.unique()
	key, id := a.app+"order/"+name, name
	if len(a.jobIDs) > 0 && a.rand.IntN(2) == 0 {
		id = a.jobIDs[a.rand.IntN(len(a.jobIDs))]
	} else {
		a.jobIDs = append(a.jobIDs, id)
	}
	must(a.user.Txn(a.writeContext()).Then(clients.OpPut(key, []byte(id)), a.queue.OpEnqueue(id, time.Time{}, []byte(id))).Commit())(a)
	a.record(putOf(key, id), putOf(a.queue.Key(id, time.Time{}), id))
}

// work takes a job, or ends an attempt.
func (a *application) work() {
	a.request.hasOwnID = false
	if len(a.running) == 0 || a.rand.IntN(3) == 0 {
		job, err := a.queue.TakeWithin(a.ctx, a.user.Client, recipes.JobLimits{Timeout: time.Hour}, 0)
		if !errors.Is(err, recipes.ErrEmpty) {
			a.running = append(a.running, must(job, err)(a))
			require.Contains(a, a.jobIDs, job.ID, "violation of undo: a job is repeated")
			a.jobIDs = slices.DeleteFunc(a.jobIDs, func(id string) bool { return id == job.ID })
			a.record(putOf(job.Key, job.ID), write{key: a.queue.Key(job.ID, time.Time{}), kind: del}).isFinal = true
		}
		return
	}
	job := a.running[0]
	a.running = a.running[1:]
	key, paid := job.Key, a.app+"paid/"+job.ID
	next := putOf(paid, "paid")
	var err error
	switch a.rand.IntN(3) {
	case 0:
		err = job.Ack(a.ctx, a.user.Client, clients.OpPut(paid, []byte("paid")))
	case 1:
		if !must(pay.Call(a.ctx, a.user.Client, payment{key, paid, job.Version}))(a) {
			err = recipes.ErrStaleJob
		}
	default:
		err = job.Retry(a.ctx, a.user.Client, 2*time.Hour)
		next = putOf(a.keyOfJob(a.keys(), job.ID), job.ID)
	}
	if !errors.Is(err, recipes.ErrStaleJob) { // its key was deleted
		require.NoError(a, err)
		a.record(write{key: key, kind: del}, next).isFinal = true
	}
}
