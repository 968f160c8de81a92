package server

import (
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// turnTarget is the longest turn that pauses nobody. A write takes about six turns at its leader and a voter.
	turnTarget = 30 * time.Millisecond
	// pauseFactor is the pause for each unit of time by which a turn exceeds turnTarget.
	pauseFactor = 8
	// pauseTolerance is the sum of pauses that a user is spared, so that occasional long turns have no effect.
	pauseTolerance = 250 * time.Millisecond
	// windowLimitMin is the smallest limit for the windows of a user who has been paused.
	windowLimitMin = 8
	// These limit a sleep outside the event loop, as a multiple of the work before it and as a time. Keep-alives wait
	// behind the sleeps of the gateway, and long reads keep their place in the queryPool.
	sleepFactorMax = 8
	sleepMax       = 250 * time.Millisecond
	// outsideDivisor reduces the weight of time outside the event loop, of which a user can take several times as much.
	outsideDivisor = runningQueriesMax
	// usageHalfLife is the time after which usage counts half, and the limit for the windows doubles.
	usageHalfLife = 250 * time.Millisecond
	// heavyUsageMin is the usage from which a user answers for busy processors. It is about a tenth of the event loop.
	heavyUsageMin = usageHalfLife / 6
	// One long turn within stallInterval is forgiven, because it may be a stall of the machine or the disk.
	stallInterval = 2 * time.Second
	// saturatedPauseFactor is the pause for each unit of usage while a voter is saturated. Pauses also pass while the
	// replica works, so the heaviest user keeps a quarter of the time.
	saturatedPauseFactor = 4
	// heaviestPauseFactor replaces it for the heaviest user of a voter that is both behind and short of memory. Such a
	// voter spends so much on collections that a quarter can be too much, and each further command makes that worse.
	heaviestPauseFactor = 16
	// peakDecayDivisor halves the earlier usage of that user in about eleven seconds, because it may include a stall.
	peakDecayDivisor = 64
	// saturatedPauseMax limits such a pause. It is short, because another user may have saturated the voter.
	saturatedPauseMax = 300 * time.Millisecond
	// bulkPauseMax limits the pause of a user's bulk commands. It is well below the default timeout of clients.
	bulkPauseMax = 4 * time.Second
	// A slow command is forgiven if its user has had none for slowCommandInterval, because it may be a stall.
	slowCommandInterval = 2 * bulkPauseMax
)

// throttle slows down the users who cause long turns (rule U14). A window only limits the estimated load of one class
// of calls at one replica. The throttle limits the sum, by its measured effect. Since it also sees the commands that
// other replicas lead, all replicas slow down a user at about the same time. It is safe for concurrent use.
type throttle struct {
	processorCount int

	mu             sync.Mutex
	users          map[string]*userThrottle // without those who have been idle for some time
	rights         userTable                // of the last turn
	now            time.Duration            // the start of the current turn
	recentBusyTime time.Duration            // decays like usage, and includes the work that counts for no user
	highestUsage   time.Duration            // of any user
	halvedAt       time.Duration            // when usage was last halved
	pausedUntil    time.Duration            // the end of the last pause of any user
	saturated      bool                     // see setSaturated
	shortOfMemory  bool                     // at this replica
	heaviestUsers  []string                 // see setSaturated
	delayPause     delayPause
}

// userThrottle holds the time that the replica has recently spent for one user (its usage), and the resulting limits.
type userThrottle struct {
	recent          time.Duration
	outsideTime     time.Duration // the time outside the event loop for each processor; it decays like recent
	peak            time.Duration // like recent, but it decays slowly while the user is among heaviestUsers
	whileSaturated  time.Duration // the usage of this turn, if a voter is saturated
	pause           pause         // of all calls
	bulkPause       pause         // see pauseBulk
	slowCommandAt   time.Duration // see slowCommandInterval
	forgivenAt      time.Duration // see stallInterval
	episodeEnd      time.Duration // see beginsEpisode
	readsSleepUntil time.Time     // see paceRead
	readProcessors  semaphore     // see throttle.readProcessors
	windowLimit     int           // limits the size of each window of the user
}

// pause is a period in which calls of a user must not start.
type pause struct {
	turnBefore time.Duration // the start of the last turn before it
	start      time.Duration
	end        time.Duration // it is in the past while pauses are within pauseTolerance
}

func newThrottle() *throttle {
	return &throttle{processorCount: runtime.GOMAXPROCS(0), users: map[string]*userThrottle{}}
}

// Charge implements share.Throttle.
func (t *throttle) Charge(user string, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addUsage(user, took)
}

// pauseBulk pauses the bulk commands of a user after one of its large commands has taken this long. The pause for a
// turn is too short for that, but it cannot be longer, because it stops all calls. It returns beginsEpisode.
func (t *throttle) pauseBulk(user string, now, took time.Duration) (throttled bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.addUsage(user, 0)
	if now-u.slowCommandAt >= slowCommandInterval {
		took = 0
	}
	u.slowCommandAt = now
	// The pause only begins again after a turn in which neither pause has applied. Otherwise, they could alternate.
	unpausedAt := t.now
	if t.now < u.pause.end {
		unpausedAt = u.pause.turnBefore
	}
	excess := float64(max(took-turnTarget, 0)) * u.relativeTo(t.highestUsage)
	u.bulkPause.extend(unpausedAt, now, time.Duration(pauseFactor*excess), bulkPauseMax)
	return now < u.bulkPause.end && u.beginsEpisode(now)
}

// pace records time that a goroutine other than the event loop has spent for a user. The goroutine must then sleep for
// the returned time, which grows as the windows of the user shrink.
func (t *throttle) pace(user string, took time.Duration) (sleep time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.addOutsideUsage(user, took).sleepAfter(took, t.delayPause.remaining(t.now, user))
}

// paceRead is like pace, but the sleeps of a user's concurrent long reads follow each other, up to sleepMax. Otherwise,
// six reads with a ninth of the time each would still take most of a processor.
func (t *throttle) paceRead(user string, now time.Time, took time.Duration) (sleep time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.addOutsideUsage(user, took)
	if sleep = u.sleepAfter(took, t.delayPause.remaining(t.now, user)); sleep > 0 {
		sleep = min(sleep+max(u.readsSleepUntil.Sub(now), 0), sleepMax)
		u.readsSleepUntil = now.Add(sleep)
	}
	return sleep
}

// readProcessors returns the semaphore that the long reads of a user must hold while they compute. It leaves half of
// the processors to others. Yielding is not enough: while each processor has a goroutine to run, Go only looks for
// packets every 10 ms.
func (t *throttle) readProcessors(user string) semaphore {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.mayPause(user) {
		return nil
	}
	u := t.addUsage(user, 0)
	if u.readProcessors == nil {
		u.readProcessors = make(semaphore, max(t.processorCount/2, 1))
	}
	return u.readProcessors
}

// sleepAfter returns the sleep for some work outside the event loop.
func (u *userThrottle) sleepAfter(took, delayPauseLeft time.Duration) time.Duration {
	sleep := took * time.Duration(min(windowMax/u.windowLimit-1, sleepFactorMax))
	withinPause := min(took*sleepFactorMax, delayPauseLeft)
	return min(max(sleep, withinPause), sleepMax)
}

// addOutsideUsage is addUsage for time outside the event loop.
func (t *throttle) addOutsideUsage(user string, took time.Duration) *userThrottle {
	u := t.addUsage(user, took/outsideDivisor)
	perProcessor := took / time.Duration(t.processorCount)
	u.outsideTime, t.delayPause.overloadTime = u.outsideTime+perProcessor, t.delayPause.overloadTime+perProcessor
	return u
}

// addUsage adds to the usage of a user, and returns its entry. mu must be held.
func (t *throttle) addUsage(user string, took time.Duration) *userThrottle {
	u := t.users[user]
	if u == nil {
		none := pause{end: -pauseTolerance}
		u = &userThrottle{
			windowLimit: windowMax, pause: none, bulkPause: none, forgivenAt: -stallInterval,
			slowCommandAt: -slowCommandInterval,
		}
		t.users[user] = u
	}
	u.recent += took
	u.peak = max(u.peak, u.recent)
	t.highestUsage = max(t.highestUsage, u.recent)
	if t.saturated {
		u.whileSaturated += took
	}
	return u
}

// relativeUsage returns the usage of a user as a fraction of the highest one.
func (t *throttle) relativeUsage(user string) float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.users[user].relativeTo(t.highestUsage)
}

// heaviestUser returns the user with the highest usage of those who may be paused, or an empty name. One who is among
// heaviestUsers counts with its earlier usage, up to four times the current one. Otherwise, its own pauses would soon
// make a lighter user the heaviest.
func (t *throttle) heaviestUser() (heaviest string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var highest time.Duration
	for name, u := range t.users {
		usage := min(u.peak, u.recent*heaviestPauseFactor/saturatedPauseFactor)
		if usage > highest && t.mayPause(name) {
			heaviest, highest = name, usage
		}
	}
	return heaviest
}

// relativeTo returns the usage as a fraction of another one. u is nil for an idle user.
func (u *userThrottle) relativeTo(usage time.Duration) float64 {
	if u == nil || usage == 0 {
		return 0
	}
	return float64(u.recent) / float64(usage)
}

// Paused implements share.Throttle.
func (t *throttle) Paused(user string) bool { return !t.allows(user, 0) }

// MayPause implements share.Throttle.
func (t *throttle) MayPause(user string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mayPause(user)
}

// allows reports whether a user may start a call in a window that has this load.
func (t *throttle) allows(user string, load int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.users[user]
	return u == nil || t.now >= u.pause.end && t.delayPause.remaining(t.now, user) <= 0 && load < u.windowLimit
}

// allowsBulk reports whether the pause of a user's bulk commands is over.
func (t *throttle) allowsBulk(user string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	u := t.users[user]
	return u == nil || t.now >= u.bulkPause.end
}

// anyPaused reports whether a user is paused, whose work a later turn must resume.
func (t *throttle) anyPaused() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.now < max(t.pausedUntil, t.delayPause.end)
}

// setSaturated sets whether a voter is saturated. Meanwhile, users only get a part of the time (rule U18), and
// heaviestUsers a smaller one (rule U19).
func (t *throttle) setSaturated(saturated bool, heaviestUsers ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.saturated, t.heaviestUsers = saturated, heaviestUsers
}

// setShortOfMemory sets whether this replica is short of memory (rule U19).
func (t *throttle) setShortOfMemory(short bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.shortOfMemory = short
}

// beginTurn sets the time, lets usage decay, and raises the limits of the users who are not paused.
func (t *throttle) beginTurn(now time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.now = now
	halvings := (now - t.halvedAt) / usageHalfLife
	if halvings == 0 {
		return
	}
	t.halvedAt += halvings * usageHalfLife
	t.recentBusyTime >>= halvings
	t.delayPause.overloadTime >>= halvings
	t.highestUsage >>= halvings
	for name, u := range t.users {
		u.outsideTime >>= halvings
		if u.recent >>= halvings; slices.Contains(t.heaviestUsers, name) {
			u.peak -= u.peak / peakDecayDivisor
		} else {
			u.peak = u.recent
		}
		if now < u.pause.end {
			continue
		}
		u.windowLimit = min(u.windowLimit<<min(halvings, 2), windowMax)
		isIdle := u.recent == 0 && len(u.readProcessors) == 0
		if isIdle && u.windowLimit == windowMax && now-u.slowCommandAt >= slowCommandInterval {
			delete(t.users, name)
		}
	}
}

// endTurn divides the pause for a long turn between the users, in proportion to their usage, and reduces each part by
// relativeUsage. It returns the users who are paused and had no limit before. Those who may not be paused, such as
// the service itself and administrators, still have their part.
//
// While a paused user has most of the usage, the others are spared. Usage is elapsed time, so theirs includes the waits
// for a processor that this user causes.
//
// waitTime is how long the turn has let other goroutines run before it began, such as those for packets, handshakes and
// garbage. It only counts for heavy users, because pausing a light one would free no processor.
func (t *throttle) endTurn(now, busyTime, waitTime time.Duration, users userTable) (throttled []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recentBusyTime, t.rights = t.recentBusyTime+busyTime, users
	if t.saturated {
		throttled = t.pauseForUsage(now)
	}
	if busyTime+waitTime > longTurnThreshold {
		t.delayPause.overloadTime += busyTime + waitTime
	}
	throttled = append(throttled, t.pauseForDelayedUsers(now)...)
	if busyTime+waitTime <= turnTarget {
		return throttled
	}
	var total time.Duration
	for _, u := range t.users {
		total += u.recent
	}
	dominant := t.pausedUserAbove(total / 2)
	total = max(total, t.recentBusyTime)
	for name, u := range t.users {
		if !t.mayPause(name) || dominant != nil && u != dominant {
			continue
		}
		excess := busyTime - turnTarget
		if u.recent >= heavyUsageMin {
			excess += waitTime
		}
		if excess <= 0 {
			continue
		}
		before, part := u.windowLimit, u.relativeTo(total)*u.relativeTo(t.highestUsage)
		u.addPause(t.now, now, time.Duration(float64(pauseFactor*excess)*part))
		t.pausedUntil = max(t.pausedUntil, u.pause.end)
		if before == windowMax && u.windowLimit < before && u.beginsEpisode(now) {
			throttled = append(throttled, name)
		}
	}
	return throttled
}

// pausedUserAbove returns a user who is paused for long turns and has more than this usage, or nil. mu must be held.
func (t *throttle) pausedUserAbove(usage time.Duration) *userThrottle {
	for _, u := range t.users {
		if u.recent > usage && t.now < u.pause.end && u.windowLimit < windowMax {
			return u
		}
	}
	return nil
}

// pauseForUsage pauses the users in proportion to their usage in this turn. Their windows stay as they are, because a
// saturated voter may be slow however little they send. It returns those whose episode begins. mu must be held.
func (t *throttle) pauseForUsage(now time.Duration) (throttled []string) {
	var highest time.Duration
	for name, u := range t.users {
		if u.recent > highest && t.mayPause(name) {
			highest = u.recent
		}
	}
	for name, u := range t.users {
		isSpared := t.delayPause.isFor(now, name) && !slices.Contains(t.heaviestUsers, name)
		if u.whileSaturated > 0 && t.mayPause(name) && !isSpared {
			// Usage is elapsed time, so that of a lighter user includes the waits for a processor that the heaviest causes.
			length := float64(saturatedPauseFactor*u.whileSaturated) * u.relativeTo(highest)
			if slices.Contains(t.heaviestUsers, name) {
				length = float64(heaviestPauseFactor * u.whileSaturated)
			}
			u.pause.extend(t.now, now, time.Duration(length), saturatedPauseMax)
			if now < u.pause.end && u.beginsEpisode(now) {
				throttled = append(throttled, name)
			}
			t.pausedUntil = max(t.pausedUntil, u.pause.end)
		}
		u.whileSaturated = 0
	}
	return throttled
}

// mayPause reports whether a user is restricted, and a pause protects something: the memory of a replica, another
// restricted user or an active administrator. mu must be held.
func (t *throttle) mayPause(user string) bool {
	if u := t.rights[user]; u == nil || u.Admin {
		return false
	}
	if t.shortOfMemory || slices.Contains(t.heaviestUsers, user) {
		return true
	}
	for name, u := range t.rights {
		if name != user && (t.users[name] != nil || !u.Admin) {
			return true
		}
	}
	return false
}

// beginsEpisode notes that the user is slowed down, and reports whether that is news for the operator.
func (u *userThrottle) beginsEpisode(now time.Duration) bool {
	begins := now >= u.episodeEnd
	u.episodeEnd = now + 2*pauseMax
	return begins
}

// addPause begins or extends a pause after a long turn, and shrinks windowLimit.
func (u *userThrottle) addPause(turnBegan, now, length time.Duration) {
	if length > pauseTolerance/2 && u.windowLimit == windowMax && now-u.forgivenAt >= stallInterval {
		length, u.forgivenAt = pauseTolerance/2, now
	}
	if u.windowLimit == windowLimitMin { // smaller windows cannot help any more
		length *= 3
	}
	if u.pause.extend(turnBegan, now, length, pauseMax); now < u.pause.end {
		u.windowLimit = max(u.windowLimit/4, windowLimitMin)
	}
}

// extend begins or extends a pause. It ends after limit even if its cause continues. That may be the user's
// commands at other replicas, and its clients here must not starve.
func (p *pause) extend(turnBegan, now, by, limit time.Duration) {
	if turnBegan >= p.end { // otherwise, the user has had no turn since the last pause
		p.turnBefore, p.start = turnBegan, now
	}
	p.end = min(max(p.end, now-pauseTolerance)+by, max(p.end, p.start+limit))
}

// throttleUsers ends the turn of the throttle, and tells the operator whom it begins to slow down.
func (s *Server) throttleUsers(now, busyTime, waitTime time.Duration) {
	t := s.scheduler.throttle
	throttled := t.endTurn(now, busyTime, waitTime, *s.users.Load())
	if user, took := s.node.TakeSlowCommand(); took > 0 && t.pauseBulk(user, now, took) {
		throttled = append(throttled, user)
	}
	for _, user := range throttled {
		s.instruments.throttles.Inc()
		s.log.Warn("a user is throttled, because its requests make the replica slow for others", "user", user)
	}
}
