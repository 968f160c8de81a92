package redis

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

const incrementScript = `eval "return redis.call('incr', KEYS[1])" 1 hot`

// startRestricted starts an agent whose user may write the keys that start with "hot", and read those with "ro". It
// also returns the agent of an administrator.
func startRestricted(t *testing.T) (restricted, admin *fixture) {
	profile, options := servertest.StartCluster(t, 1), Options{Timeout: time.Minute}
	shop, _, err := bootstrap.NewUser(filepath.Dir(profile), "shop")
	check(t, err)
	admin = startFixtureWithProfile(t, profile, options)
	user := clients.User{Name: "shop", Write: []string{"redis/0/hot"}, Read: []string{"redis/0/ro"}}
	check(t, admin.users.Default().Client.Admin().SetUser(t.Context(), user))
	return startFixtureWithProfile(t, shop, options), admin
}

// The agent does not know limits.request_keys, so it must split what the cluster refuses.
func TestPipelineAboveTheKeyLimitOfTheCluster(t *testing.T) {
	const limit = 256
	cluster := servertest.NewCluster(t, 1)
	cluster.Configure = func(c *server.Config) { c.RequestKeys = limit }
	cluster.StartAll()
	c := startFixtureWithProfile(t, cluster.Profile, Options{Timeout: time.Minute}).dialPipe()
	var pipeline, pairs []string
	for i := range limit + 1 {
		pipeline, pairs = append(pipeline, "incr "+strconv.Itoa(i)), append(pairs, strconv.Itoa(i)+" 7")
	}
	c.send("mset " + strings.Join(pairs, " "))
	require.Contains(t, c.readReplies(1), "ERR")
	c.send(strings.Join(pipeline, ";"))
	for range pipeline {
		require.Equal(t, "1", c.readReplies(1))
	}
}

// startTwoAgents returns an agent, and a connection to another agent of the same cluster.
func startTwoAgents(t *testing.T) (f *fixture, other *client) {
	profile, options := servertest.StartCluster(t, 1), Options{Timeout: time.Minute}
	return startFixtureWithProfile(t, profile, options), startFixtureWithProfile(t, profile, options).dial()
}

// doTogether sends each pipeline on its own connection while a script on the key "hot" is running, so that they form
// the next batch.
func (f *fixture) doTogether(pipelines []string) (replies []string) {
	resume, queues := f.holdRequests(), &f.stateOf(f.users.Default()).queues
	var conns []*client
	for i, pipeline := range append([]string{incrementScript}, pipelines...) {
		conns = append(conns, f.dialPipe())
		conns[i].send(pipeline)
		poll.Until(f.t, "the job to be queued", func() (any, bool) {
			queues.mu.Lock()
			defer queues.mu.Unlock()
			q := queues.byName["redis/0/hot"]
			return nil, q != nil && len(q.waitingJobs) == i
		})
	}
	resume()
	for i, pipeline := range pipelines {
		replies = append(replies, conns[i+1].readReplies(strings.Count(pipeline, ";")+1))
	}
	return replies
}

func TestScriptsOfConnectionsShareACommit(t *testing.T) {
	f := startFixture(t)
	for i, got := range f.doTogether(slices.Repeat([]string{incrementScript}, 30)) {
		require.Equal(t, strconv.Itoa(i+2), got)
	}
	require.EqualValues(t, 4, f.requestCount.Load())
}

func TestWaitingScriptsJoinTheNextAttempt(t *testing.T) {
	f, other := startTwoAgents(t)
	queues, first, second := &f.stateOf(f.users.Default()).queues, f.dial(), f.dial()
	f.beforeRequest.Store(new(func() {
		switch f.requestCount.Load() {
		case 1:
			second.send(incrementScript)
			poll.Until(t, "the job to be queued", func() (any, bool) {
				queues.mu.Lock()
				defer queues.mu.Unlock()
				return nil, len(queues.byName["redis/0/hot"].waitingJobs) == 1
			})
		case 2:
			other.expect("set hot 10", "OK")
		}
	}))
	first.expect(incrementScript, "11")
	require.Equal(t, "12", second.readReply())
	require.EqualValues(t, 3, f.requestCount.Load())
}

func TestBadCommandsDoNotFailTheirBatch(t *testing.T) {
	longtest.Slow(t)
	const write = `eval "redis.call('incrby', KEYS[1], 100) `
	for name, test := range map[string]struct{ pipeline, want string }{
		"forbidden key":    {write + `redis.call('get', 'secret')" 1 hot`, "NOPERM"},
		"forbidden write":  {write + `redis.call('set', 'ro', 1)" 1 hot`, "NOPERM"},
		"in a pipeline":    {"set secret 1; " + `eval "return 1" 1 hot; get hot2`, "NOPERM 1 nil"},
		"endless":          {write + `while true do end" 1 hot`, "ERR"},
		"unsupported":      {write + `cmsgpack.pack(1)" 1 hot`, "ERR"},
		"too large":        {write + `redis.call('set', 'hot2', ('x'):rep(2^20 + 1))" 1 hot`, "ERR"},
		"too many keys":    {write + `for i = 1, 3000 do redis.call('get', 'hot' .. i) end" 1 hot`, "ERR"},
		"slow but correct": {`eval "for i = 1, 1e6 do end return 1" 1 hot`, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, _ := startRestricted(t)
			replies := f.doTogether([]string{incrementScript, test.pipeline, incrementScript, incrementScript})
			require.Equal(t, test.want, replies[1])
			require.ElementsMatch(t, []string{"2", "3", "4"}, slices.Delete(replies, 1, 2))
			f.dial().expect("get hot", "4")
		})
	}
}

// To the agent, a write after the first snapshot is the same as one that the nearest replica had not executed.
func TestNoReplyFromAnUnconfirmedSnapshot(t *testing.T) {
	for _, test := range []struct{ command, want string }{
		{`eval "return redis.call('get', KEYS[1])" 1 k`, "7"},
		{`eval "return redis.call('incr', KEYS[1])" 1 k`, "8"},
		{`eval "while redis.call('get', KEYS[1]) == 'old' do end return 1" 1 k`, "1"},
		{"incrbyfloat k 1", "8"},
	} {
		f, other := startTwoAgents(t)
		other.expect("set k old", "OK")
		f.beforeRequest.Store(new(func() {
			if f.requestCount.Load() == 2 {
				other.expect("set k 7", "OK")
			}
		}))
		f.dial().expect(test.command, test.want)
	}
}

// With the old value, the script needs a right that its user lacks.
func TestNoRefusalFromAnUnconfirmedSnapshot(t *testing.T) {
	const script = `eval "if redis.call('get', KEYS[1]) == 'old' then redis.call('set', KEYS[2], 1) end return 1" 2 hot ro`
	f, admin := startRestricted(t)
	c, other := f.dial(), admin.dial()
	other.expect("set hot old", "OK")
	c.expect(script, "NOPERM") // from now on, the connection runs its own batches, which nothing repeats
	before := f.requestCount.Load()
	f.beforeRequest.Store(new(func() {
		if f.requestCount.Load() == before+2 {
			other.expect("set hot new", "OK")
		}
	}))
	c.expect(script, "1")
}

// The first snapshot of a batch must not serve a script that arrives later.
func TestQueuedReadSeesEarlierWrites(t *testing.T) {
	f, other := startTwoAgents(t)
	interpreters := f.stateOf(f.users.Default()).interpreterSlots
	first, second := f.dial(), f.dial()
	read := "evalsha " + first.do(`script load "return redis.call('get', KEYS[1])"`) + " 1 k"
	for range interpretersMax {
		interpreters.acquire(t.Context())
	}
	first.send(read)
	poll.Until(t, "the first read", func() (any, bool) { return nil, f.requestCount.Load() == 1 })
	other.expect("set k new", "OK")
	second.send(read)
	interpreters.release()
	require.Equal(t, "new", second.readReply())
}

// Between any two requests of the far agent, the near one makes several.
func TestFarAgentGetsItsTurn(t *testing.T) {
	const counter = `eval "local id = redis.call('incr', KEYS[1]) `
	for name, test := range map[string]struct{ near, far string }{
		"scripts":      {incrementScript, incrementScript},
		"plain writes": {"incr hot", incrementScript},
		"only read":    {"incr hot", `eval "return redis.call('incrby', 'copy', redis.call('get', KEYS[1]))" 1 hot`},
		"computed key": {"incr hot", counter + `redis.call('set', 'item' .. id, 1) return id" 1 hot`},
		"no write":     {"incr hot", `eval "return redis.call('exists', 'item' .. redis.call('get', KEYS[1]))" 1 hot`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			profile, options := servertest.StartCluster(t, 1), Options{Timeout: time.Minute}
			near, far := startFixtureWithProfile(t, profile, options), startFixtureWithProfile(t, profile, options)
			var stop atomic.Bool
			var running sync.WaitGroup
			defer running.Wait()
			defer stop.Store(true)
			nearClient := near.dial()
			nearClient.expect("set hot 0", "OK")
			running.Go(func() {
				for !stop.Load() {
					if _, err := strconv.Atoi(nearClient.do(test.near)); err != nil {
						t.Error(err)
					}
				}
			})
			far.beforeRequest.Store(new(func() {
				count := near.requestCount.Load()
				poll.Until(t, "the near agent", func() (any, bool) { return nil, stop.Load() || near.requestCount.Load() > count+3 })
			}))
			_, err := strconv.Atoi(far.dial().do(test.far))
			check(t, err)
			require.LessOrEqual(t, far.requestCount.Load(), int64(8))
			// The near agent continues, so the claim is gone.
			before := far.dial().do("get hot")
			poll.Until(t, "the next write", func() (any, bool) { return nil, far.dial().do("get hot") != before })
		})
	}
}

func TestAbandonedClaimIsReleased(t *testing.T) {
	t.Parallel()
	f := startFixtureWithProfile(t, servertest.StartCluster(t, 1), Options{Timeout: 5 * time.Second})
	c, store := f.dial(), f.users.Default().Client
	c.expect("set k 1", "OK")
	_, err := store.Begin(t.Context(), clients.OpClaim("redis/0/k", 1)).Wait()
	check(t, err)
	c.expect("get k", "1")
	c.expect("setnx k 2", "0")
	result, err := store.Get(t.Context(), "redis/0/k")
	check(t, err)
	require.Zero(t, result.Claim)
}

// Additions ignore claims. They must not keep the rest of a pipeline from succeeding.
func TestPipelineSurvivesIgnoredClaims(t *testing.T) {
	f, admin := startRestricted(t)
	c := f.dialPipe()
	var replied atomic.Bool
	f.beforeRequest.Store(new(func() {
		if !replied.Load() {
			admin.dial().expect("epaxos.add hot 0", "OK")
		}
	}))
	c.send("append hot2 x; " + incrementScript)
	require.Equal(t, "1", c.readReply())
	replied.Store(true)
	require.Equal(t, "1", c.readReply())
}

// A batch claims and guesses keys that its user may not be allowed to write or read.
func TestSpeculationNeedsNoRights(t *testing.T) {
	f, admin := startRestricted(t)
	c, other := f.dial(), admin.dial()
	other.expect("mset hot:name hot:a hot:a 5", "OK")
	c.expect(`eval "return redis.call('get', redis.call('get', 'hot:name') or 'secret')" 0`, "5")
	c.expect(`eval "return redis.call('get', 'hot:a') or redis.call('set', KEYS[1], 1)" 1 ro`, "5")
	f.requestCount.Store(0)
	f.beforeRequest.Store(new(func() {
		if n := f.requestCount.Load(); n <= 2 {
			other.expect(fmt.Sprint("set ro ", n), "OK")
		}
	}))
	c.expect(`eval "return redis.call('incrby', 'hot', redis.call('get', KEYS[1]))" 1 ro`, "2")
}

// A command that the cluster can execute does not conflict, even in a batch with a script.
func TestRemoteKeysAreNotValidated(t *testing.T) {
	f, other := startTwoAgents(t)
	f.beforeRequest.Store(new(func() { other.do("incr a; incr b") }))
	f.dialPipe().expect("get a; "+incrementScript+"; epaxos.add b 1; incr a", "2 1 OK 3")
	require.EqualValues(t, 2, f.requestCount.Load())
}

// The other agent changes the key before the first two commits, so that the second one claims it.
func TestClaimsEndBeforeTheReply(t *testing.T) {
	const atFirst = `if redis.call('get', KEYS[1]) ~= '3' then redis.call('incr', KEYS[2]) end`
	for name, script := range map[string]string{
		"only read":      `redis.call('set', KEYS[3], redis.call('get', KEYS[1]))`,
		"no longer used": atFirst + ` redis.call('incr', KEYS[1])`,
		"no commit":      atFirst,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, other := startTwoAgents(t)
			f.beforeRequest.Store(new(func() {
				if n := f.requestCount.Load(); n <= 3 {
					other.expect(fmt.Sprintf("mset hot %d other 1", n), "OK")
				}
			}))
			f.dial().expect(`eval "`+script+`" 3 hot other copy`, "nil")
			require.EqualValues(t, 4, f.requestCount.Load())
			for _, key := range []string{"redis/0/hot", "redis/0/other"} {
				result, err := f.users.Default().Client.Get(t.Context(), key)
				check(t, err)
				require.Zero(t, result.Claim, key)
			}
		})
	}
}

func TestWrongGuessHasNoEffect(t *testing.T) {
	c := startFixture(t).dialPipe()
	c.expect("set lock mine", "OK")
	c.expect(`incr n; eval "return redis.call('get', 'lock') or redis.call('set', 'a', 1)" 0; mget a n`, "1 mine [nil 1]")
}

// Each script needs the result of the previous one to know its key. The first reply must not wait for the whole chain.
func TestChainOfScriptsCommitsInParts(t *testing.T) {
	const length = 40
	const next = `eval "local n = redis.call('get', KEYS[1]) ` +
		`return redis.call('incrby', KEYS[1], redis.call('get', 'step' .. n) or 0)" 1 head;`
	f := startFixture(t)
	c := f.dialPipe()
	c.expect("mset head 0"+repeatNumbered(" step# 1", length), "OK")
	f.requestCount.Store(0)
	var replied atomic.Bool
	f.beforeRequest.Store(new(func() {
		if f.requestCount.Load() == length {
			poll.Until(t, "the first reply", func() (any, bool) { return nil, replied.Load() })
		}
	}))
	c.send(strings.Repeat(next, length) + "ping")
	for i := range length {
		require.Equal(t, strconv.Itoa(i+1), c.readReply())
		replied.Store(true)
	}
	require.Less(t, f.requestCount.Load(), int64(2*length), "this is slower than one script at a time")
}

// The script cannot finish until the commands before it and those of another connection have their replies.
func TestSlowScriptDoesNotFailItsBatch(t *testing.T) {
	t.Parallel()
	f := startFixtureWithProfile(t, servertest.StartCluster(t, 1), Options{})
	c, interpreters := f.dialPipe(), f.stateOf(f.users.Default()).interpreterSlots
	digest := c.do(`script load "return 7"`)
	for range interpretersMax {
		interpreters.acquire(t.Context())
	}
	c.send("append a x; evalsha " + digest + " 1 hot")
	poll.Until(t, "the first read", func() (any, bool) { return nil, f.requestCount.Load() > 0 })
	f.dial().expect("append hot x", "1")
	require.Equal(t, "1", c.readReply())
	interpreters.release()
	require.Equal(t, "7", c.readReply())
}
