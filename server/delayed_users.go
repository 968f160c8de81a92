package server

import (
	"maps"
	"slices"
	"time"
)

// A flood can make each commit take 80 ms instead of 2, with turns that are too short for the pauses of rule U14. That
// is harmless for one request, but adds up for those that are served in series. So the heaviest users regularly leave
// the replicas to a lighter one who has waited long (docs/protocol.md, rule U22).

const (
	// A user is delayed while one of its calls is older than delayedAfter and two round trips.
	delayedAfter       = 150 * time.Millisecond
	delayCheckInterval = 50 * time.Millisecond
	// delayPause is the length of a pause for a delayed user, and the least time between two of them.
	delayPause = 300 * time.Millisecond
	// overloadMin is the throttle.overloadTime from which a pause helps others. It is about a third of the time.
	overloadMin = usageHalfLife / 2
)

// reportDelayedUsers regularly tells the voters which users are delayed at this replica.
func (s *Server) reportDelayedUsers(now time.Duration) {
	if now < s.calls.nextDelayCheckAt {
		return
	}
	s.calls.nextDelayCheckAt = now + delayCheckInterval
	s.node.SetDelayedUsers(s.calls.usersWaitingSince(now - delayedAfter - 2*s.longestRoundTrip()))
}

// longestRoundTrip returns the round trip to the farthest connected voter, without queues.
func (s *Server) longestRoundTrip() (longest time.Duration) {
	if s.outbox.host == nil {
		return 0
	}
	for _, voter := range s.publishedMembers.members.Voters {
		_, least, _ := s.outbox.host.RTT(voter.Replica)
		longest = max(longest, least)
	}
	return longest
}

// usersWaitingSince returns the sorted names of the users with a call that has arrived before this time, except polls.
func (c *callTable) usersWaitingSince(at time.Duration) []string {
	users := map[string]bool{}
	for _, one := range c.open {
		if one.progress.arrivedAt < at && one.poll == nil && one.user() != "" {
			users[one.user()] = true
		}
	}
	return slices.Sorted(maps.Keys(users))
}

// setDelayedUsers sets the users who are delayed at any voter.
func (t *throttle) setDelayedUsers(users []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.delayedUsers = users
}

// pauseForDelayedUsers pauses the heaviest users of an overloaded replica if a delayed one has less than half of their
// load. Anybody can pretend to be delayed, so they keep their windows and half of the time. It returns those whose
// episode begins. mu must be held.
func (t *throttle) pauseForDelayedUsers(now time.Duration) (throttled []string) {
	if len(t.delayedUsers) == 0 || t.overloadTime < overloadMin {
		return nil
	}
	if t.now < max(t.pausedUntil, t.nextDelayPauseAt) {
		return nil // a pause lowers the load of its user, so a lighter one would seem to be the heaviest
	}
	var highest time.Duration
	for _, u := range t.users {
		highest = max(highest, u.load())
	}
	lowest := highest
	for _, name := range t.delayedUsers {
		lowest = min(lowest, t.users[name].load())
	}
	for name, u := range t.users {
		if u.load() > max(t.overloadTime/3, highest/2, 2*lowest) && t.mayPause(name) {
			u.delayPauseEnd, t.pausedUntil, t.nextDelayPauseAt = now+delayPause, now+delayPause, now+2*delayPause
			if u.beginsEpisode(now) {
				throttled = append(throttled, name)
			}
		}
	}
	return throttled
}

// load is the usage, and the part of the processors that the user takes outside the event loop. u may be nil.
func (u *userThrottle) load() time.Duration {
	if u == nil {
		return 0
	}
	return u.recent + u.outsideTime
}
