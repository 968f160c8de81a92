package server

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	testCapacity = 64_000
	testRate     = testCapacity / 4 // the guaranteed bytes in a commandLifetime
)

// flood starts commands of this size until one must wait, and returns their total.
func (r *recentCommands) flood(now time.Duration, user string, bytes int) (total int) {
	for r.expire(now); r.admits(now, user, bytes); total += bytes {
		r.chargeStarted(now, user, bytes)
	}
	return total
}

// Rule U7.
func TestUserWithinItsGuaranteedRateNeverWaits(t *testing.T) {
	const step = commandLifetime / 100
	for seed := range uint64(50) {
		random, r := rand.New(rand.NewPCG(seed, 0)), newRecentCommands(testCapacity)
		var sent [100]int // by step, within commandLifetime
		held, tokens := 0, 3*testRate
		for i := range 3000 {
			now := time.Duration(i) * step
			r.expire(now)
			held, sent[i%100], tokens = held-sent[i%100], 0, min(tokens+testRate/100, 3*testRate)
			if random.IntN(50) == 0 {
				r.bytes.SetScarce(random.IntN(2) == 0)
			}
			if random.IntN(10) == 0 {
				r.flood(now, "attacker", 100<<random.IntN(12))
			}
			if random.IntN(100) > 0 {
				continue
			}
			// The burst also fits into the share that the user has alone. One byte is left for rounding.
			for left := min(tokens, 3*testRate-held) - 1; left > 0; {
				bytes := 1 + random.IntN(left)
				require.True(t, r.admits(now, "victim", bytes), "violation of progress: seed %d waits at %v", seed, now)
				r.chargeStarted(now, "victim", bytes)
				left, tokens, held, sent[i%100] = left-bytes, tokens-bytes, held+bytes, sent[i%100]+bytes
			}
		}
	}
}

// Large commands can add one more in each commandLifetime, see share.Pool.Admits.
func TestHeavyUserOnlyGetsItsGuaranteedRate(t *testing.T) {
	const lifetimes = 100
	for _, pause := range []time.Duration{commandLifetime / 100, commandLifetime, 3 * commandLifetime / 2, refillTimeMax} {
		r, total := newRecentCommands(testCapacity), 0
		r.bytes.SetScarce(true)
		for now := time.Duration(0); now < lifetimes*commandLifetime; now += pause {
			total += r.flood(now, "user", 100)
			require.LessOrEqual(t, r.bytes.Held("user"), 3*testRate, "violation of boundedness: more than a full share")
		}
		require.LessOrEqual(t, total, (lifetimes+4)*testRate, "violation of boundedness: with pauses of %v", pause)
	}
}

// Rule U7. The victim has a stream of small writes, and one large read at a time. The others take all that they can,
// and their stale reads decide which class the scheduler tries next.
func TestNoCallStarvesForRoom(t *testing.T) {
	const step, voters = commandLifetime / 50, 3
	for seed := range uint64(100) {
		random, s := rand.New(rand.NewPCG(seed, 0)), newSchedulerTest(t, testCapacity*voters)
		s.setSaturated(random.IntN(2) == 0)
		attackers, attackBytes, writes := random.IntN(4), 1+random.IntN(testCapacity), random.IntN(16)
		var read *call
		for now := time.Duration(0); now < 20*commandLifetime; now += step {
			for i := range attackers {
				s.send(1, fmt.Sprint(i), classCommand, cost{bytes: attackBytes})
			}
			s.send(writes, "victim", classCommand, cost{bytes: testRate / 50 / 8})
			if read == nil && random.IntN(50) == 0 {
				read = &call{request: epaxos.Request{User: "victim"}, class: classMultiRead}
				read.cost.bytes, read.progress.arrivedAt = 1+random.IntN(testCapacity), now
				s.push(read)
			}
			for c := s.pop(now, voters); c != nil; c = s.pop(now, voters) {
				s.markStarted(now, voters, c)
				if c.window.load, s.lastClass = 0, classStale; c == read {
					s.recent.setReservation(c, 0)
					read = nil
				}
			}
			if read != nil { // one write may be ahead of it
				require.LessOrEqual(t, now-read.progress.arrivedAt, 2*commandLifetime, "violation of progress: seed %d", seed)
			}
			if queue := s.waiting[classCommand].Items("victim"); len(queue) > 0 && queue[0].progress.arrivedAt == 0 {
				queue[0].progress.arrivedAt = now
			} else if len(queue) > 0 {
				require.LessOrEqual(t, now-queue[0].progress.arrivedAt, 2*commandLifetime, "violation of progress: a write, seed %d", seed)
			}
		}
	}
}

func TestCallThatWaitsForSomethingElseLosesItsTicket(t *testing.T) {
	s := newSchedulerTest(t, testCapacity*3)
	s.send(2, "user", classMultiRead, cost{bytes: testCapacity / 2})
	first := s.wantStarts(0, map[string]int{"user": 1})[0]
	s.recent.setReservation(first, 0)
	first.window.pausedUntil = time.Hour
	s.send(1, "user", classCommand, cost{bytes: testRate})
	s.wantStarts(commandLifetime-1, nil)
	require.NotNil(t, s.pop(commandLifetime, 3), "violation of progress: a paused window holds back the others")
}

// The first command for a stuck key has waited for room. Further ones keep joining it, after they have also waited.
func TestContendedCommandsDoNotKeepATicket(t *testing.T) {
	const step, voters = commandLifetime / 100, 3
	for _, waitedIn := range []callClass{classCommand, classContended} {
		s := newSchedulerTest(t, testCapacity*voters)
		first := &call{request: epaxos.Request{User: "user"}, class: waitedIn, cost: cost{bytes: 1}}
		s.push(first)
		s.markWaitingForRoom(0, first)
		if waitedIn == classCommand {
			s.pushContended(s.pop(0, voters))
		}
		first.window.load = first.window.size
		for now := time.Duration(0); now < 5*commandLifetime; now += step {
			s.send(1, "user", classCommand, cost{bytes: testRate / 200})
			s.send(1, "user", classCommand, cost{bytes: 1}) // for the stuck key
			for c := s.pop(now, voters); c != nil; c = s.pop(now, voters) {
				if c.cost.bytes == 1 {
					s.pushContended(c)
				} else {
					s.markStarted(now, voters, c)
					c.window.load = 0
				}
			}
			if waitedIn == classCommand || now >= commandLifetime {
				require.Empty(t, s.waiting[classCommand].Items("user"), "violation of progress: other keys wait at %v", now)
			}
		}
	}
}

func TestBurstsOfManyUsersAreLimited(t *testing.T) {
	const users = 8
	r := newRecentCommands(testCapacity)
	for i := range users {
		r.flood(0, fmt.Sprint(i), 100)
	}
	limit := testCapacity + 3*testRate + users*r.bytes.MinShare()
	require.LessOrEqual(t, r.bytes.Total(), limit, "violation of boundedness: more than one user is ignored")
}
