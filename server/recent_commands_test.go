package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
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

// Rule U7. The victim has a stream of small writes, deferred attempts at another replica, and clients that repeat large
// reads. The others take all that they can, and their stale reads decide which class the scheduler tries next.
func TestNoCallStarvesForRoom(t *testing.T) {
	const step, voters = commandLifetime / 50, 3
	for seed := range uint64(100) {
		random, s := rand.New(rand.NewPCG(seed, 0)), newSchedulerTest(t, testCapacity*voters)
		s.setSaturated(random.IntN(2) == 0)
		attackers, attackBytes, writes := random.IntN(4), 1+random.IntN(testCapacity), random.IntN(16)
		idleReaders, deferredBytes := 1+random.IntN(3), random.IntN(2)*random.IntN(testRate*voters/50)
		var waiting []*call // those of the victim, oldest first
		var firstSince time.Duration
		send := func(class callClass, bytes int) {
			waiting = append(waiting, &call{request: epaxos.Request{User: "victim"}, class: class, cost: cost{bytes: bytes}})
			s.push(waiting[len(waiting)-1])
		}
		for now := time.Duration(0); now < 20*commandLifetime; now += step {
			if len(waiting) == 0 {
				firstSince = now
			}
			for i := range attackers {
				s.send(1, fmt.Sprint(i), classCommand, cost{bytes: attackBytes})
			}
			s.recent.chargeUnchecked(now, "victim", deferredBytes)
			for range writes {
				send(classCommand, testRate/50/8)
			}
			for ; idleReaders > 0 && random.IntN(10) == 0; idleReaders-- {
				send(classMultiRead, 1+random.IntN(testCapacity))
			}
			for c := s.pop(now, voters); c != nil; c = s.pop(now, voters) {
				s.markStarted(now, voters, c)
				if c.window.load, s.lastClass = 0, classStale; c.class == classMultiRead {
					s.recent.setReservation(c, 0)
					idleReaders++
				}
				switch at := slices.Index(waiting, c); {
				case at == 0:
					waiting, firstSince = waiting[1:], now
				case at > 0:
					require.LessOrEqual(t, voters*c.cost.bytes, s.recent.bytes.MinShare(), "violation of progress: seed %d overtakes", seed)
					waiting = slices.Delete(waiting, at, at+1)
				}
			}
			require.LessOrEqual(t, now-firstSince, commandLifetime, "violation of progress: the oldest call waits, seed %d", seed)
		}
	}
}

// The older call waits for something else than room.
func TestFullWindowDoesNotHoldBackTheOthers(t *testing.T) {
	s := newSchedulerTest(t, testCapacity*3)
	s.send(2, "user", classMultiRead, cost{bytes: testCapacity / 2})
	first := s.wantStarts(0, map[string]int{"user": 1})[0]
	s.recent.setReservation(first, 0)
	first.window.load = first.window.size
	s.send(1, "user", classCommand, cost{bytes: testRate})
	require.NotNil(t, s.pop(0, 3), "violation of progress: a full window holds back the others")
}

func TestContendedCommandKeepsItsPlace(t *testing.T) {
	s := newSchedulerTest(t, testCapacity*3)
	s.send(2, "user", classCommand, cost{bytes: testCapacity / 2})
	first := s.pop(0, 3)
	s.pushContended(first)
	require.Same(t, first, s.pop(0, 3), "violation of progress: it waits for room again, behind later calls")
}

// If they counted as above their share, their user would not count as delayed (rule U22).
func TestCallsThatOnlyTakeTurnsAreWithinTheirShare(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.recent.chargeStarted(0, "user", s.recent.bytes.MinShare())
	s.send(2, "user", classCommand, cost{bytes: 1})
	s.send(2, "user", classMultiRead, cost{bytes: 1})
	for _, c := range s.wantStarts(0, map[string]int{"user": 4}) {
		require.Zero(t, c.window.aboveShareUntil, "violation of progress: the user would not count as delayed")
	}
}

// Each read becomes a command one step after its start, as if its key were being written all the time.
func TestSmallReadsOfManyUsersAreLimited(t *testing.T) {
	const capacity, users, voters = 32 << 20, 16, 3
	s := newSchedulerTest(t, capacity)
	var started []*call
	for now := time.Duration(0); now < 8*commandLifetime; now += commandLifetime / 100 {
		for _, c := range started {
			s.chargeProposedRead(now, voters, c)
		}
		for i := range users {
			s.send(20, fmt.Sprint(i), classRead, cost{bytes: 6000})
		}
		started = nil
		for c := s.pop(now, voters); c != nil; c = s.pop(now, voters) {
			s.markStarted(now, voters, c)
			started = append(started, c)
		}
		for _, c := range started {
			c.window.load = 0
		}
		limit := capacity + 3*capacity/4 + users*s.recent.bytes.MinShare()
		require.LessOrEqual(t, s.recent.bytes.Total(), limit, "violation of boundedness: reads take too much at %v", now)
	}
}

// The reads have started without room, so they must not count like the calls that were admitted.
func TestSmallReadsDoNotHoldBackAnOlderCommand(t *testing.T) {
	const capacity, voters, late = 32 << 20, 3, commandLifetime * 9 / 10
	s := newSchedulerTest(t, capacity)
	s.recent.chargeStarted(0, "user", capacity/2)
	s.send(1, "user", classCommand, cost{bytes: capacity / 3})
	s.send(80, "user", classRead, cost{bytes: 6000})
	for _, c := range s.wantStarts(late, map[string]int{"user": 80}) {
		s.chargeProposedRead(late, voters, c)
	}
	s.wantStarts(commandLifetime, map[string]int{"user": 1})
}

// Such a read never becomes a command, but can wait for its token until its deadline.
func TestReadWithATokenReservesNothing(t *testing.T) {
	s := newSchedulerTest(t, testCapacity)
	s.send(1, "user", classRead, cost{bytes: testCapacity / 6})
	read := s.waiting[classRead].Items("user")[0]
	read.read.Consistency, read.window.needsRoomUntil = wire.SessionConsistency, commandLifetime
	s.wantStarts(0, map[string]int{"user": 1})
	require.Zero(t, s.recent.bytes.Total())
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
