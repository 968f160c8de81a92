package ttl

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// A replica that restarts must know how much of each TTL has passed, and only a wall clock can tell. But one wrong
// clock must not expire keys early. So each voter reads the clocks of the others, and only uses a time on which a
// majority agrees.

const (
	// ClockTolerance is the width of the interval that must contain the wall clocks of a majority. It includes the round
	// trips in which they were read.
	ClockTolerance = 2 * time.Second
	// clockQueryInterval is the time between two readings of a peer's clock.
	clockQueryInterval = time.Second
	// readingLifetime is the time for which a reading counts. It outlasts some lost queries.
	readingLifetime = 5 * time.Second
	// clockSettleTime is how long requests wait for the first agreement. After a start, queries are more frequent for
	// this time.
	clockSettleTime = 2 * time.Second
	// clockStepMin is the smallest change of our wall clock that counts as a step, and not as drift.
	clockStepMin = 100 * time.Millisecond
	// clockDriftDivisor bounds the drift of clocks: they differ by at most this fraction of the time that has passed.
	clockDriftDivisor = 1000
)

// WallClock converts a recent time of the replica's monotonic clock to the time since 1970 on its wall clock.
type WallClock func(now time.Duration) time.Duration

// AgreedClock estimates the time of day from the wall clocks of all voters (rule E6). As in Marzullo's algorithm, a
// reading is an interval, because we don't know at which moment of a round trip the peer has looked at its clock.
type AgreedClock struct {
	wallClock   WallClock     // nil if the replica has none
	processID   uint64        // distinguishes our queries from those before a restart; 0 before the first one
	startedAt   time.Duration // when we sent the first query
	nextQueryAt time.Duration

	ownOffset          time.Duration  // wall clock minus monotonic clock, when we last looked
	readings           []clockReading // the newest one of each peer
	agreedOffsets      offsetRange    // contains the clocks of a majority
	agreementExpiresAt time.Duration  // when the first of their readings stops counting; 0 if agreedOffsets is unusable
	clocksDisagree     bool           // whether we have the readings of a majority, but no agreement
}

// offsetRange bounds the difference between a wall clock, as the time since 1970, and our monotonic clock.
type offsetRange struct{ low, high time.Duration }

type clockReading struct {
	offsetRange
	voter     epaxos.ReplicaID
	expiresAt time.Duration // when it stops counting
}

// NewAgreedClock returns a clock without readings. If wallClock is nil, it sends nothing and never knows the time.
func NewAgreedClock(wallClock WallClock) *AgreedClock { return &AgreedClock{wallClock: wallClock} }

// Bounds returns an interval that contains the wall clocks of a majority of the voters, as times since 1970. While no
// majority replies, it continues the last agreement, and widens it by the drift that clocks may have. ok is false if
// there was no agreement since the clocks last disagreed.
func (c *AgreedClock) Bounds(now time.Duration) (earliest, latest time.Duration, ok bool) {
	if c.wallClock == nil {
		return 0, 0, false
	}
	c.readOwnClock(now)
	if c.agreementExpiresAt == 0 {
		return 0, 0, false
	}
	drift := max(now-c.agreementExpiresAt, 0) / clockDriftDivisor
	return max(now+c.agreedOffsets.low-drift, 0), now + c.agreedOffsets.high + drift, true
}

// Now returns the time since 1970 on our wall clock, or the nearest one within Bounds.
func (c *AgreedClock) Now(now time.Duration) (t time.Duration, ok bool) {
	earliest, latest, ok := c.Bounds(now)
	return min(max(now+c.ownOffset, earliest), latest), ok
}

// TTLStart returns when the TTLs of a request begin, as a time since 1970, or 0 if the clocks do not agree. sentAt is
// the time on the client's clock when it sent the request, or 0.
//
// A machine cannot notice that it was paused, because its clocks stand still, too. So if the client is far ahead of the
// agreed time, that is in doubt until it rests on readings from after the arrival. Meanwhile, start is 0.
func (c *AgreedClock) TTLStart(now, arrivedAt, sentAt time.Duration) (start time.Duration, inDoubt bool) {
	switch _, latest, ok := c.Bounds(now); {
	case !ok:
		return 0, false
	case sentAt <= latest+ClockTolerance:
		return max(latest, sentAt), false
	case c.agreementExpiresAt-readingLifetime >= arrivedAt:
		return latest, false
	default:
		return 0, true
	}
}

// ClientClockCorrection returns what must be added to the times of a client that has sent a request at sentAt on its
// clock. It is 0 unless this clock is wrong.
func (c *AgreedClock) ClientClockCorrection(now, arrivedAt, sentAt time.Duration) time.Duration {
	earliest, latest, ok := c.Bounds(now)
	isPlausible := earliest-(now-arrivedAt)-ClockTolerance <= sentAt && sentAt <= latest+ClockTolerance
	if !ok || sentAt == 0 || isPlausible {
		return 0
	}
	agreed, _ := c.Now(now)
	return agreed - sentAt
}

// QuerySoon makes the next Tick return a query.
func (c *AgreedClock) QuerySoon() { c.nextQueryAt = 0 }

// IsFresh reports whether Bounds rests on readings that still count.
func (c *AgreedClock) IsFresh(now time.Duration) bool {
	_, _, ok := c.Bounds(now)
	return ok && now < c.agreementExpiresAt
}

// AwaitsReadings reports whether this replica has no agreed time only because it has yet to read the clocks of a
// majority.
func (c *AgreedClock) AwaitsReadings(now time.Duration) bool {
	_, _, isAgreed := c.Bounds(now)
	return c.wallClock != nil && !isAgreed && !c.clocksDisagree
}

// Disagree reports whether this replica has read the clocks of a majority, and has found no majority that agrees.
func (c *AgreedClock) Disagree() bool { return c.clocksDisagree }

// readOwnClock updates ownOffset. After a step, it drops all readings, because it may be the monotonic clock that has
// stood still, for example while the machine was suspended.
func (c *AgreedClock) readOwnClock(now time.Duration) {
	offset := c.wallClock(now) - now
	if (offset - c.ownOffset).Abs() >= clockStepMin {
		c.readings = nil
		c.agreementExpiresAt = 0
		c.nextQueryAt = 0
	}
	c.ownOffset = offset
}

// Tick returns a query for all other voters if one is due.
func (c *AgreedClock) Tick(now time.Duration, voters []epaxos.ReplicaID) (query epaxos.ClockQuery, due bool) {
	if c.wallClock == nil || now < c.nextQueryAt {
		return query, false
	}
	c.readOwnClock(now)
	if c.processID == 0 {
		c.processID, c.startedAt = uint64(now+c.ownOffset)|1, now
	}
	c.updateAgreement(now, voters)
	c.nextQueryAt = now + clockQueryInterval
	if c.agreementExpiresAt == 0 && now < c.startedAt+clockSettleTime {
		c.nextQueryAt = now + clockSettleTime/10
	}
	return epaxos.ClockQuery{Process: c.processID, SentAt: now}, true
}

// Answer returns the reply to the query of a peer. ok is false if this replica has no usable wall clock.
func (c *AgreedClock) Answer(now time.Duration, query epaxos.ClockQuery) (reply epaxos.ClockReply, ok bool) {
	if c.wallClock == nil {
		return reply, false
	}
	reply = epaxos.ClockReply{Query: query, Time: c.wallClock(now)}
	return reply, reply.Time > 0 && reply.Time <= epaxos.ClockTimeMax
}

// NoteReply records the reply of a peer. It returns false if this is not a reply to a recent query of this process.
func (c *AgreedClock) NoteReply(now time.Duration, from epaxos.ReplicaID, reply epaxos.ClockReply,
	voters []epaxos.ReplicaID,
) bool {
	sentAt := reply.Query.SentAt
	isOurs := c.processID != 0 && reply.Query.Process == c.processID
	isRecent := sentAt <= now && now-sentAt <= ClockTolerance
	if !isOurs || !isRecent {
		return false
	}
	c.readOwnClock(now)
	c.readings = append(slices.DeleteFunc(c.readings, func(r clockReading) bool { return r.voter == from }),
		clockReading{offsetRange{reply.Time - now, reply.Time - sentAt}, from, sentAt + readingLifetime})
	c.updateAgreement(now, voters)
	return true
}

// updateAgreement finds the narrowest interval that contains the clocks of a majority.
func (c *AgreedClock) updateAgreement(now time.Duration, voters []epaxos.ReplicaID) {
	c.readings = slices.DeleteFunc(c.readings, func(r clockReading) bool {
		return r.expiresAt <= now || !slices.Contains(voters, r.voter)
	})
	own := clockReading{offsetRange: offsetRange{c.ownOffset, c.ownOffset}, expiresAt: now + readingLifetime}
	all := append(slices.Clip(c.readings), own)
	c.clocksDisagree = len(all) > len(voters)/2
	if !c.clocksDisagree {
		return
	}
	c.agreementExpiresAt = 0
	width := ClockTolerance
	for _, lowest := range all {
		for _, highest := range all {
			candidate := offsetRange{lowest.low, highest.high}
			if candidate.low <= -now || candidate.high > epaxos.ClockTimeMax || candidate.high-candidate.low > width {
				continue
			}
			if count, end := candidate.countReadings(all); count > len(voters)/2 {
				c.agreedOffsets = candidate
				c.agreementExpiresAt = end
				c.clocksDisagree = false
				width = candidate.high - candidate.low
			}
		}
	}
}

// countReadings returns the number of readings within the range, and when the first of them stops counting.
func (o offsetRange) countReadings(readings []clockReading) (count int, end time.Duration) {
	end = never
	for _, r := range readings {
		if o.low <= r.low && r.high <= o.high {
			count, end = count+1, min(end, r.expiresAt)
		}
	}
	return count, end
}
