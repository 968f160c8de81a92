package server

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	testCapacity = 64_000
	testRate     = testCapacity / 4 // the guaranteed bytes in a commandLifetime
)

// flood starts commands of this size until one must wait, and returns their total.
func (r *recentCommands) flood(now time.Duration, user string, bytes int) (total int) {
	for r.expire(now); r.tryAdmit(now, user, bytes); total += bytes {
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
				require.True(t, r.tryAdmit(now, "victim", bytes), "violation of progress: seed %d waits at %v", seed, now)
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

// The writes are a little above the guaranteed rate, so they need minutes to empty the bucket.
func TestSteadyWritesDoNotStarveALargeRead(t *testing.T) {
	const step, writeBytes = commandLifetime / 100, testRate/100 + 2
	for readAt := time.Duration(0); readAt < 240*commandLifetime; readAt += 20 * commandLifetime {
		r := newRecentCommands(testCapacity)
		r.bytes.SetScarce(true)
		for now := time.Duration(0); ; now += step {
			if r.expire(now); now >= readAt && r.tryAdmit(now, "user", testRate) {
				break
			}
			require.Less(t, now-readAt, commandLifetime, "violation of progress: the read at %v starves", readAt)
			if r.tryAdmit(now, "user", writeBytes) {
				r.chargeStarted(now, "user", writeBytes)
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
