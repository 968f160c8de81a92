package sessions

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// The result of a write with an idempotency key is recorded for an hour, and no client can delete it. So this file
// limits these records for each user, and plans the sweeps: commands that delete the old ones. The records are divided
// into 256 shards, and a round of sweeps goes through one after the other (rules O13 and O14).

const (
	// KeyLifetime is how long an idempotency key counts. A longer time would lower the rate of writes that fits into
	// RecordedResultBytesMax, which is about 300 per second.
	KeyLifetime = time.Hour
	// KeyLifetime divided by roundsPerLifetime is the pause between two rounds of sweeps: five minutes. It is also how
	// long a request is allowed to take from being dated to being executed.
	roundsPerLifetime = 12
	// sweepsPerLifetime keeps sweeps 150 ms apart, because all replicas delete their records on the event loop. A round
	// then takes about 80 s for each user at the limit.
	sweepsPerLifetime = 24_000
	// futureFloorTimeout is how long the floor of a shard must lie in the future before we take it for wrong. It is longer
	// than a reading of the clocks counts, because after a pause of this machine, its agreed time is behind for that long.
	futureFloorTimeout = 10 * time.Second
)

// ErrTooManyKeyedRecords means that the records of a user's idempotency keys are too large.
var ErrTooManyKeyedRecords = wire.Refuse(wire.CodeQuota,
	"the results of its idempotency keys have reached their limit, and "+
		"each is kept for an hour: repeat this write later with the same key, and use sessions for so many writes")

// admitKeyed is AdmitRecord for a request with an idempotency key.
func (t *Tracker) admitKeyed(r *epaxos.Request) error {
	u, err := t.state.User(r.User)
	if err != nil || t.keyedBytes[r.User] < t.recordBytesMaxOf(u) {
		return err
	}
	if retry, err := t.state.IsRecorded(r); err != nil || retry {
		return err
	}
	return fmt.Errorf("user %q: %w", r.User, ErrTooManyKeyedRecords)
}

func (t *Tracker) addKeyedBytes(user string, bytes int) {
	t.keyedBytes[user] += bytes
	if t.keyedBytes[user] == 0 {
		delete(t.keyedBytes, user)
	}
}

// ExecuteSweep executes a sweep.
func (t *Tracker) ExecuteSweep(sweep *wire.Sweep) error {
	if s := &t.sweeper; *sweep == s.proposedSweep {
		s.nextAt = s.proposedAt + s.keyLifetime/sweepsPerLifetime
	}
	return t.state.Sweep(sweep, func(key string, valueBytes int) {
		user, bytes, _ := state.KeyedRecordOwner(key, valueBytes)
		t.addKeyedBytes(user, -bytes)
	})
}

// sweeper is the progress of this replica in its round through the shards.
type sweeper struct {
	keyLifetime   time.Duration
	pausedAt      time.Duration // the last time at which a round has ended, or could not continue
	shard         uint8
	from          string
	isInRound     bool
	proposedSweep wire.Sweep // only one is in flight, so that they cannot fill the queue of a slow cluster
	proposedAt    time.Duration
	nextAt        time.Duration  // the earliest time for the next one
	floors        [256]seenFloor // by shard
}

// seenFloor is the time up to which the records of a shard are swept, and when this replica first saw that time.
type seenFloor struct {
	unixMillis uint64
	at         time.Duration
}

// isFloorStuckInFuture reports whether the floor of the current shard has lain in the future for futureFloorTimeout.
func (s *sweeper) isFloorStuckInFuture(floor uint64, now, latest time.Duration) bool {
	seen := &s.floors[s.shard]
	if seen.unixMillis != floor {
		*seen = seenFloor{floor, now}
	}
	return floor > uint64(latest.Milliseconds()) && now-seen.at > futureFloorTimeout
}

// PauseSweeps postpones the next sweep. The caller must call it instead of NextSweep while it is not the first live
// voter, or has no recent agreed time. After an outage, clients thus have time to repeat their requests.
func (t *Tracker) PauseSweeps(now time.Duration) {
	t.sweeper.pausedAt, t.sweeper.isInRound = now, false
}

// NextSweep continues the round if it is due, and returns a sweep to propose, or nil. The agreed time is between
// earliest and latest. If a sweep is lost, the next round makes up for it.
func (t *Tracker) NextSweep(now, earliest, latest time.Duration) (*wire.Sweep, error) {
	s := &t.sweeper
	pause := s.keyLifetime / roundsPerLifetime
	s.isInRound = now >= s.pausedAt+pause && earliest > pause
	for until := t.state.Work() + state.TurnWork; s.isInRound && now >= s.nextAt && t.state.Work() < until; {
		sweep := wire.Sweep{
			Shard: s.shard, From: s.from, FloorMillis: uint64((earliest - pause).Milliseconds()),
			LifetimeMillis: uint64(s.keyLifetime.Milliseconds()),
		}
		floor, err := t.state.ShardFloor(s.shard)
		if err != nil {
			return nil, err
		}
		if s.isFloorStuckInFuture(floor, now, latest) {
			sweep.WrongFloorMillis = floor
		}
		deletes, err := t.state.PlanSweep(&sweep)
		s.from = sweep.End
		if s.from == "" {
			s.shard++
			if s.shard == 0 {
				t.PauseSweeps(now)
			}
		}
		if err != nil || deletes || sweep.WrongFloorMillis != 0 {
			s.proposedSweep = sweep
			s.proposedAt = now
			s.nextAt = now + expiryRetryDelay
			return &sweep, err
		}
	}
	return nil, nil
}
