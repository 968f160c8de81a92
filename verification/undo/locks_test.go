package undo

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/verification/poll"
)

// The locks of the application. The model has none of their keys, because no undo may write any.

// locks is what the application holds.
type locks struct {
	mutex          *recipes.Lock
	leadership     *recipes.Leadership
	consulSession  string // empty unless it holds the lock
	holdsRedisLock bool
}

func (a *application) lockPrefix() string { return a.app + "locks/" }

func (a *application) newSession() *recipes.Session {
	s := must(recipes.NewSession(a.ctx, a.user.Client, time.Hour))(a)
	a.Cleanup(func() { _ = s.Close(context.Background()) })
	return s
}

// useMutex takes the mutex, releases it, or hands it to a waiter.
func (a *application) useMutex() {
	name, held := a.lockPrefix()+"mutex", a.mutex
	a.mutex = nil
	if held != nil && a.rand.IntN(2) == 0 {
		require.NoError(a, held.Unlock(a.ctx))
		return
	}
	mutex, acquired := recipes.NewMutex(a.newSession(), name), make(chan error)
	go func() {
		var err error
		a.mutex, err = mutex.Lock(a.ctx)
		acquired <- err
	}()
	if held != nil {
		poll.Until(a, "the waiter has its place", func() (any, bool) {
			page := must(a.admin().Range(a.ctx, clients.Prefix(name+"/waiters/")))(a)
			return page, len(page.Pairs) > 0
		})
		require.NoError(a, held.Unlock(a.ctx))
	}
	require.NoError(a, <-acquired)
}

func (a *application) useElection() {
	switch value := []byte(a.unique()); {
	case a.leadership == nil:
		a.leadership = must(recipes.NewElection(a.newSession(), a.lockPrefix()+"election").Campaign(a.ctx, value))(a)
	case a.rand.IntN(2) == 0:
		require.NoError(a, a.leadership.Proclaim(a.ctx, value))
	default:
		require.NoError(a, a.leadership.Resign(a.ctx))
		a.leadership = nil
	}
}

func (a *application) useConsul() {
	verb := "release=" + a.consulSession
	if a.consulSession == "" {
		var session struct{ ID string }
		require.NoError(a, json.Unmarshal(a.putAtConsul(a, "session/create", `{"TTL": "1h", "LockDelay": "0s"}`), &session))
		verb, a.consulSession = "acquire="+session.ID, session.ID
	} else {
		a.consulSession = ""
	}
	require.Contains(a, string(a.putAtConsul(a, "kv/"+a.lockPrefix()+"consul?"+verb, a.unique())), "true")
}

// useRedis sends a step of a lock. Unless that is a script, it shares a pipeline with two other commands.
func (a *application) useRedis() {
	conn := must(redis.DialContext(a.ctx, "tcp", a.redisAddr))(a)
	defer conn.Close()
	name := func(key string) string { return strings.TrimPrefix(key, appPrefix) }
	lock := name(a.lockPrefix() + "redis")
	switch step := a.rand.IntN(3); {
	case !a.holdsRedisLock:
		a.holdsRedisLock = true
		conn.Send("SET", lock, a.unique(), "NX", "EX", 3600)
	case step == 0:
		must(conn.Do("EVAL", `return redis.call("expire", KEYS[1], 7200)`, 1, lock))(a)
		return
	case step == 1:
		conn.Send("EXPIRE", lock, 7200)
	default:
		a.holdsRedisLock = false
		conn.Send("DEL", lock)
	}
	single := putOf(a.setting(a.rand.IntN(accounts)), a.unique())
	left, right := putOf(a.app+"left", a.unique()), putOf(a.app+"right", a.unique())
	conn.Send("SET", name(single.key), single.value.text)
	conn.Send("MSET", name(left.key), left.value.text, name(right.key), right.value.text)
	must(conn.Do(""))(a)
	a.request.user, a.request.hasOwnID = a.admin().name, false // that of the agent
	a.request.isOfAgent = true
	a.record(single)
	a.record(left, right)
}
