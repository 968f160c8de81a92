package erasure

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
	"github.com/epaxos/epaxos/verification/ramdisk"
)

const (
	// seedsAtOnce exceeds the number of processors, because a twin mostly waits for its learner and for its restore.
	seedsAtOnce = 4
	// One of seedsPerLargeCluster seeds has three voters. The others have one, which costs half as much.
	seedsPerLargeCluster = 4
)

var seeds = longtest.SeedFlags()

func TestMain(m *testing.M) {
	ramdisk.Use()
	debug.SetGCPercent(400) // the clusters live for seconds
	m.Run()
}

func TestTwins(t *testing.T) {
	var running sync.WaitGroup
	places := make(chan struct{}, seedsAtOnce)
	for _, seed := range seeds(1, 2) {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { runTwins(t, seed) })
		})
	}
	running.Wait()
}

func runTwins(t *testing.T, seed uint64) {
	var purged, control *twin
	var running sync.WaitGroup
	running.Go(func() { t.Run("purged", func(t *testing.T) { purged = runTwin(t, seed, true) }) })
	running.Go(func() { t.Run("control", func(t *testing.T) { control = runTwin(t, seed, false) }) })
	running.Wait()
	if !t.Failed() {
		compare(t, purged.victim, purged.observations, control.observations)
	}
}

// twin is one of the two clusters, with all that it has answered.
type twin struct {
	*testing.T
	*site // the cluster that it has now

	rand     *rand.Rand
	isPurged bool
	// The victim is erased. Some requests of the partner also change keys of the victim, and none of the bystander does.
	victim, partner, bystander *customer

	past         past
	retries      []retry
	phase        string
	observations []observation
	usedPaths    map[string]bool
}

func runTwin(t *testing.T, seed uint64, isPurged bool) *twin {
	w := &twin{T: t, rand: rand.New(rand.NewPCG(seed, 0)), isPurged: isPurged, usedPaths: map[string]bool{}}
	w.victim, w.partner, w.bystander = newCustomer(w.rand), newCustomer(w.rand), newCustomer(w.rand)
	voters := 1
	if seed%seedsPerLargeCluster == 0 {
		voters = 3
	}
	w.site = startSite(t, voters, w.rand.IntN(3))
	w.rememberBeginning()

	w.phase = "before"
	w.takeSteps(w.victim, w.partner, w.bystander)
	w.rememberSnapshots()
	w.converge()
	w.erase()

	w.phase = "afterwards"
	w.probeAll()
	w.takeSteps(w.partner, w.bystander)
	var backup bytes.Buffer
	require.NoError(t, must(w.admin().CreateSnapshot(t.Context(), patience))(t).Save(t.Context(), &backup))

	w.phase = "restored"
	w.site.stop()
	w.site = restoreSite(t, &backup)
	w.probeAll()
	w.checkPathsAreUsed()
	return w
}

// erase deletes all that has the tag of the victim, and purges it in one twin.
func (w *twin) erase() {
	ctx, admin := w.Context(), w.admin()
	must(admin.Put(ctx, sharedKey, []byte("nobody")))(w)
	if !w.isPurged {
		for pair, err := range admin.Scan(ctx, clients.Span{}) {
			require.NoError(w, err)
			if strings.Contains(pair.Key, w.victim.tag) {
				must(admin.Delete(ctx, pair.Key))(w)
			}
		}
		w.rand.IntN(2) // stays in step with the other twin
		return
	}
	w.purgeOthers()
	c := w.victim
	if w.rand.IntN(2) == 0 {
		must(admin.Admin().Erase(ctx,
			clients.PurgeTarget{Name: c.consulKey()}, clients.PurgeTarget{Name: c.prefix(), IsPrefix: true},
			clients.PurgeTarget{Name: redisPrefix + "0/" + c.id(), IsPrefix: true},
			clients.PurgeTarget{Queue: mailQueue, Name: c.id(), IsPrefix: true},
			clients.PurgeTarget{Queue: digestQueue, Name: c.id(), IsPrefix: true}))(w)
	} else {
		output := w.commandLine(adminUser, "purge-history", "--delete", "--yes", c.consulKey(), "--prefix", c.prefix(),
			"--prefix", redisPrefix+"0/"+c.id(), "--queue", mailQueue, "--prefix", c.id(), "--queue", digestQueue, "--prefix", c.id())
		require.Contains(w, output, "exit 0")
	}
	// The purge has returned, so no member may still have the keys. The learner is the slowest, so it comes first.
	for i := len(w.members) - 1; i >= 0; i-- {
		page := must(admin.Range(ctx, clients.Prefix(shopPrefix), clients.Stale, clients.AtReplica(w.members[i].id)))(w)
		require.False(w, c.isIn(fmt.Sprint(page.Pairs)), "violation of privacy: member %d still has the keys", i+1)
	}
}

// purgeOthers purges the key that had the victim in its value, and many customers who have never existed.
func (w *twin) purgeOthers() {
	targets := []clients.PurgeTarget{{Name: sharedKey}}
	for i := range 1100 {
		targets = append(targets, clients.PurgeTarget{Name: fmt.Sprintf("%sc/%d/", shopPrefix, i), IsPrefix: true})
	}
	require.NoError(w, w.admin().Admin().Purge(w.Context(), targets...))
}

// converge waits until all members have all writes so far. Its last write is to endKey of each scope.
func (w *twin) converge() {
	ctx, admin := w.Context(), w.admin()
	must(admin.Admin().Users(ctx))(w) // it interferes with everything, so the puts follow all earlier commands
	w.past.round++
	txn := admin.Txn(ctx)
	for _, s := range w.scopes() {
		txn.Then(clients.OpPut(s.endKey(), w.past.endValue()))
	}
	must(txn.Commit())(w)
	for _, m := range w.members {
		poll.Until(w, "a member to catch up", func() (error, bool) {
			got, err := admin.Get(ctx, w.scopes()[0].endKey(), clients.Stale, clients.AtReplica(m.id))
			return err, bytes.Equal(got.Value, w.past.endValue())
		})
	}
}

func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		require.NoError(t, err)
		return value
	}
}
