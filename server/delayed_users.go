package server

import (
	"crypto/x509"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
)

// A flood can make each commit take 80 ms instead of 2, with turns that are too short for the pauses of rule U14. That
// is harmless for one request, but adds up for those that are served in series. So the heaviest user regularly leaves
// the replicas to a lighter one who has waited long (docs/protocol.md, rule U22).

const (
	// A user is delayed while one of its calls is older than delayedAfter and two round trips.
	delayedAfter       = 150 * time.Millisecond
	delayCheckInterval = 50 * time.Millisecond
	// Time without a pause for delayed users is saved up for the next one, which needs delayCreditMin to begin.
	delayCreditMin = 200 * time.Millisecond
	delayCreditMax = 600 * time.Millisecond
	// overloadMin is the delayPause.overloadTime from which a pause helps others. It is about a third of the time.
	overloadMin = usageHalfLife / 2
)

// reportDelayedUsers regularly tells the voters which users are delayed at this replica.
func (s *Server) reportDelayedUsers(now time.Duration) {
	if now < s.calls.nextDelayCheckAt {
		return
	}
	s.calls.nextDelayCheckAt = now + delayCheckInterval
	users := s.calls.usersWaitingSince(now, now-delayedAfter-2*s.longestRoundTrip())
	users = append(users, s.lateHandshakes.usersSince(now-delayedAfter)...)
	slices.Sort(users)
	s.node.SetDelayedUsers(slices.Compact(users))
}

// noteHandshake makes a user count as delayed if its handshake has waited long. We do not know whose handshakes are
// still waiting, so we assume that this user has more. Any goroutine may call it.
func (s *Server) noteHandshake(certificate *x509.Certificate, waitTime time.Duration) {
	if waitTime < delayedAfter {
		return
	}
	name, err := identity.NameOf(certificate)
	if err == nil && s.users.Load().checkCertificate(name.Client, identity.IssuedAt(certificate)) == nil {
		s.lateHandshakes.add(s.now(), name.Client)
	}
}

// lateHandshakes holds the end of each user's last handshake that has waited long. It is safe for concurrent use.
type lateHandshakes struct {
	mu      sync.Mutex
	endedAt map[string]time.Duration
}

func (l *lateHandshakes) add(now time.Duration, user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.endedAt == nil {
		l.endedAt = map[string]time.Duration{}
	}
	l.endedAt[user] = now
}

// usersSince forgets the handshakes before this time, and returns the users of the others.
func (l *lateHandshakes) usersSince(at time.Duration) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.endedAt, func(_ string, end time.Duration) bool { return end < at })
	return slices.Collect(maps.Keys(l.endedAt))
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

// usersWaitingSince returns the sorted names of the users with a call that has arrived before this time. A user
// who sends more than its share has no claim on the time of others, so the calls of that window do not count.
func (c *callTable) usersWaitingSince(now, at time.Duration) []string {
	users := map[string]bool{}
	for _, one := range c.open {
		if one.progress.arrivedAt < at && !one.waitsByDesign() && now >= one.window.aboveShareUntil && one.user() != "" {
			users[one.user()] = true
		}
	}
	return slices.Sorted(maps.Keys(users))
}

// waitsByDesign reports whether a call can wait long on idle replicas, so that pausing others would not help.
func (c *call) waitsByDesign() bool {
	return c.poll != nil || c.class == classSnapshot ||
		c.read != nil && (c.read.Consistency == wire.SessionConsistency || c.read.Consistency == wire.SnapshotConsistency)
}

// delayPause is the state of the pauses for delayed users. They follow gossip, so the voters begin and end them at
// about the same time. Otherwise, a paused user would keep all of them busy through another leader.
type delayPause struct {
	delayedUsers []string      // at any voter
	overloadTime time.Duration // the sum of long turns and of each outsideTime; it decays like usage

	// These describe the current pause, or the last one.
	user         string
	lighterUsers []string // the delayed users for whom it has begun
	end          time.Duration
	creditAtEnd  time.Duration
}

// remaining returns how much longer a user is paused. It is not positive for one who is not.
func (p *delayPause) remaining(now time.Duration, user string) time.Duration {
	if user != p.user {
		return 0
	}
	return p.end - now
}

// isFor reports whether another user is paused for this one. Its suspended commands can saturate a voter (rule U18).
func (p *delayPause) isFor(now time.Duration, user string) bool {
	return now < p.end && slices.Contains(p.lighterUsers, user)
}

// endBy shortens the pause, and keeps the rest as credit.
func (p *delayPause) endBy(at time.Duration) {
	if at < p.end {
		p.end, p.creditAtEnd = at, p.creditAtEnd+p.end-at
	}
}

// setDelayedUsers sets the users who are delayed at any voter. It ends a pause that is no longer needed.
func (t *throttle) setDelayedUsers(users []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := &t.delayPause
	p.delayedUsers = users
	if !slices.ContainsFunc(p.lighterUsers, func(user string) bool { return slices.Contains(users, user) }) {
		p.endBy(t.now)
	}
}

// pauseForDelayedUsers pauses the heaviest user of an overloaded replica if a delayed one has less than half of its
// load. Anybody can pretend to be delayed, so it keeps its windows and half of the time. It returns the user if its
// episode begins. mu must be held.
func (t *throttle) pauseForDelayedUsers(now time.Duration) (throttled []string) {
	p := &t.delayPause
	credit := min(p.creditAtEnd+t.now-p.end, delayCreditMax)
	if len(p.delayedUsers) == 0 || p.overloadTime < overloadMin || t.now < p.end || credit < delayCreditMin {
		return nil
	}
	name, u := t.highestLoad()
	if u.load() <= p.overloadTime/3 || !t.mayPause(name) {
		return nil
	}
	isPaused := t.now < u.pause.end
	if t.now < t.pausedUntil && !isPaused {
		return nil // it may only be the heaviest because another one is paused
	}
	isHeavy := func(user string) bool { return t.users[user].load() >= u.load()/2 }
	if p.lighterUsers = slices.DeleteFunc(slices.Clone(p.delayedUsers), isHeavy); len(p.lighterUsers) == 0 {
		return nil
	}
	if p.user, p.end, p.creditAtEnd = name, now+credit, 0; isPaused {
		p.endBy(max(u.pause.start+pauseMax, now)) // it must get a turn between two of its other pauses
	}
	if u.beginsEpisode(now) {
		return []string{name}
	}
	return nil
}

// userInDelayPause returns the user who is paused for delayed ones, or an empty name.
func (t *throttle) userInDelayPause() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.now >= t.delayPause.end {
		return ""
	}
	return t.delayPause.user
}

// highestLoad returns the user with the highest load, or nil. mu must be held.
func (t *throttle) highestLoad() (name string, heaviest *userThrottle) {
	for user, u := range t.users {
		if u.load() > heaviest.load() {
			name, heaviest = user, u
		}
	}
	return name, heaviest
}

// load is the usage, and the part of the processors that the user takes outside the event loop. u may be nil.
func (u *userThrottle) load() time.Duration {
	if u == nil {
		return 0
	}
	return u.recent + u.outsideTime
}
