package server

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// callClass separates the calls of one user that must not wait for each other.
type callClass uint8

const (
	classCommand    callClass = iota
	classContended            // commands that wait for others on the same keys, perhaps for many round trips
	classKeepAlive            // keep-alives of sessions and leases, see sparedKeepAlivesPerSecond
	classSession              // other operations on sessions without keys
	classCheckpoint           // checkpoints of sessions, which can take long
	classSnapshot             // snapshots of restricted users
	classRead
	classMultiRead // large linearizable reads and those of several keys, which become commands if keys are being written
	classStale     // stale reads, which must work while other reads wait for a quorum
	classPoll      // polls of watches, which cause no messages
	classImmediate // lists and other calls that are answered at once
	classCount
)

func (c callClass) isCommand() bool { return c == classCommand || c == classContended }

func (c callClass) isOftenProposed() bool { return c < classRead || c == classMultiRead }

const (
	// These are the bounds and the initial value of window.size, in units of load. A unit takes each replica about 10 µs.
	// It is one key or bytesPerLoadUnit bytes, and a range has rangeLoad.
	windowMin        = 256
	windowInitial    = 1024
	windowMax        = 4096
	bytesPerLoadUnit = 512
	rangeLoad        = 16
	leaseScanLoad    = 4  // for beginning to read the keys of a lease
	attachLoad       = 2  // for each lease of a write, which it reads and updates
	recordScanLoad   = 8  // for searching the store for the records of a session
	checkpointLoad   = 8  // the least for a checkpoint, which can return a whole window of missing numbers
	instanceLoad     = 16 // the least for a restricted user's command of several keys, which has its own budget (X12)
	// windowQuiescent limits the windows of restricted users before a global command, for which all users wait (rule
	// L17). It is small enough even if the estimates of the load are several times too low.
	windowQuiescent = 512
	// delayTarget is how long the event loop may work between the start of a call and its answer, see window.adjust.
	delayTarget = 100 * time.Millisecond
	// pauseMax limits the pause of a window or a user. That of a window is derived from the busy time during a call,
	// which can be very long if the call has waited for a quorum.
	pauseMax = time.Second
	// accessBytes is the approximate memory for one access of a footprint with a short key.
	accessBytes = 256
	// snapshotInterval is the time between two snapshots of a restricted user. Each forces a
	// save, which adds a version of each changed key to the states that are kept.
	snapshotInterval = 100 * time.Millisecond
	// snapshotBytesPerInterval is the size of a snapshot's footprint that takes a further snapshotInterval.
	snapshotBytesPerInterval = 64 << 10
	// sparedKeepAlivesPerSecond is the rate at which the keep-alives of a user pass the throttle, so that its leases
	// survive. It needs a limit, because each is a command that all replicas must keep and execute.
	sparedKeepAlivesPerSecond = 500
	// sparedKeepAlivesBurst is the time for which a user can save up this rate.
	sparedKeepAlivesBurst = 4 * time.Second
	// keyCopies is about how often a replica holds a key besides the payload: in the footprint, the conflict index, the
	// unsaved writes, and Badger's tables and their indexes. Large values are not copied as often, because they are not
	// stored in Badger.
	keyCopies = 6
)

// cost is the work and memory that a call needs: the keys and ranges that it accesses, and its estimated bytes.
type cost struct{ keyCount, rangeCount, bytes int }

func (c cost) load() int { return max(1, c.keyCount+c.rangeCount*rangeLoad, c.bytes/bytesPerLoadUnit) }

// costOf returns the cost of a payload and its footprint. The budget of a request grows with its payload (rule X12), so
// one with a range also counts the keys that this lets it scan.
func costOf(payload []byte, f epaxos.Footprint) cost {
	c, keyBytes := cost{bytes: len(payload) + leaseBytes(f)}, 0
	for i := range f {
		switch a := &f[i]; {
		case a.Space == epaxos.SpaceSession:
			continue
		case a.Mode == epaxos.Everything: // count it as a whole minimal window, because all later commands wait for it
			c.keyCount += windowMin
		case a.Range:
			c.rangeCount++
		default:
			c.keyCount++
		}
		c.bytes += max(accessBytes, keyCopies*(len(f[i].Key)+len(f[i].End)))
		keyBytes += len(f[i].Key)
	}
	c.bytes += keyCopies * min(len(payload), leaseBytes(f)/accessBytes*keyBytes) // each lease can list each key
	if c.rangeCount > 0 {
		c.keyCount += state.ScanKeysPaidBy(len(payload))
	}
	if len(f) == 0 { // it is never packed, so it takes a whole instance
		c.bytes += 2 * accessBytes
	}
	return c
}

func countSessionAccesses(f epaxos.Footprint) (count int) {
	for i := range f {
		if f[i].Space == epaxos.SpaceSession {
			count++
		}
	}
	return count
}

// footprintBytes returns the memory for a footprint that is not proposed yet.
func footprintBytes(f epaxos.Footprint) (bytes int) {
	for i := range f {
		if a := &f[i]; a.Space != epaxos.SpaceSession {
			bytes += accessBytes + len(a.Key) + len(a.End)
		}
	}
	return bytes + leaseBytes(f)
}

// leaseBytes returns the memory for the leases in a footprint. A few accesses to sessions are part of every request,
// and do not count.
func leaseBytes(f epaxos.Footprint) int {
	const usualAccesses = 3 // the session, the record of the request, and one lease
	return max(countSessionAccesses(f)-usualAccesses, 0) * accessBytes
}

// window limits the calls that one user has in flight in one class. Further calls wait, so they fill neither the queues
// to peers nor those inside the nodes, where they would be ahead of other users.
type window struct {
	size             int
	load             int           // load of the calls in flight; the last one may take it above size
	excessLoad       int           // the part of load for which call.exceedsReserve is set
	pausedUntil      time.Duration // no call starts before this time
	largePausedUntil time.Duration // see pausesLarge
	aboveShareUntil  time.Duration // until then, its calls may be old because one has waited for scheduler.recent
	sparedFrom       time.Duration // the time from which the next keep-alive may pass the throttle

	// These are only used for classRead, see scheduler.chargeProposedRead.
	proposedBytes  int // what its reads have added to scheduler.recent since proposedSince
	proposedSince  time.Duration
	needsRoomUntil time.Duration // until then, a linearizable read only starts if scheduler.recent has room
}

// addLoad counts the load of a call that starts, or its negative when the call ends.
func (w *window) addLoad(c *call, load int) {
	if w.load += load; c.exceedsReserve {
		w.excessLoad += load
	}
}

// adjust adapts the size to the speed of the machine before the load of an answered call is released. busyTime is the
// time for which the event loop has computed since the call started, see busyTimeFor. Waiting for peers or the log does
// not count, because a smaller window would not shorten it. A save of many writes does. As in TCP, the size at most
// doubles or halves in a round trip.
//
// If a single call is too much, the window pauses. Otherwise, expensive calls would follow each other without a gap,
// and another user would wait for one of them in each of the turns that a write takes. The pause is multiplied by the
// voters, because the user can fill it with such calls at the other ones. Small calls cause no pause, and only wait for
// it behind a large one, because another user can make any large call slow. The throttle limits them if they are slow.
func (w *window) adjust(now time.Duration, voters, load int, busyTime time.Duration) {
	switch {
	case busyTime > delayTarget && load >= w.size:
		w.size = windowMin
		w.largePausedUntil = max(w.largePausedUntil, now+min(2*time.Duration(voters)*busyTime, pauseMax))
	case busyTime > delayTarget:
		w.size = max(w.size-(load+1)/2, windowMin)
	case busyTime < delayTarget/2 && w.load > w.size/2 && now >= w.largePausedUntil:
		w.size = min(w.size+load, windowMax)
	}
}

// pausesLarge reports whether a call of this cost must wait for the pause after a slow one, see adjust.
func (w *window) pausesLarge(now time.Duration, c cost) bool {
	return now < w.largePausedUntil && c.load() >= windowMin
}

// pauseAfter pauses the window if a call has kept the event loop busy for more than a turn.
func (w *window) pauseAfter(began, ended time.Duration) {
	const factor = 8 // the write of another user takes several turns, and should not meet a second such call
	if took := ended - began; took > longTurnThreshold {
		w.pausedUntil = ended + min(factor*took, pauseMax)
	}
}

// scheduler decides when the node gets a call (rule U8). Users take turns. A call waits while the window of its user is
// full or the user is throttled, and a command also while the recent commands of its user fill their share of the
// memory. Only the event loop uses it, except for the throttle.
type scheduler struct {
	costOf        func(*call) cost
	isAdmin       func(user string) bool
	waiting       [classCount]share.Queue[*call]
	waitingCount  int
	busyTime      time.Duration // total duration of all turns, without their syncs
	syncTime      time.Duration // duration of the last small save
	lastClass     callClass     // the class that was served last
	windows       map[string]*[classCount]window
	throttle      *throttle
	recent        recentCommands
	holdsLarge    bool   // whether the node holds back commands above reserveBytes
	expectsGlobal bool   // whether windowQuiescent applies
	reserveBytes  int    // see epaxos.Limits.ReserveBytes
	lastArrival   uint64 // the newest call.arrival
}

func newScheduler(recentBytes, reserveBytes int, measure func(*call) cost, isAdmin func(user string) bool) scheduler {
	return scheduler{
		costOf: measure, windows: map[string]*[classCount]window{}, recent: newRecentCommands(recentBytes),
		isAdmin: isAdmin, throttle: newThrottle(), reserveBytes: reserveBytes,
	}
}

// addBusyTime adds the duration of work that includes some saves. Each may have synced both our log and that of Badger.
func (s *scheduler) addBusyTime(took time.Duration, saves uint64) {
	s.busyTime += max(took-2*time.Duration(saves)*s.syncTime, 0)
}

// busyTimeFor returns the part of the busy time since the start of a call for which its user answers. A smaller window
// would not shorten the work for a heavier user, and would only add to the delay.
func (s *scheduler) busyTimeFor(c *call) time.Duration {
	busyTime := s.busyTime - c.startBusyTime
	if busyTime < delayTarget/2 {
		return busyTime // less makes no difference to a window
	}
	part := time.Duration(float64(busyTime) * s.throttle.relativeUsage(c.user()))
	return max(part, delayTarget/2) // no window may grow meanwhile, because some work counts for no user
}

// push queues a call behind the others of its user and class, and sets c.window.
func (s *scheduler) push(c *call) {
	windows := s.windows[c.user()]
	if windows == nil {
		windows = new([classCount]window)
		for i := range windows {
			windows[i].size = windowInitial
		}
		s.windows[c.user()] = windows
	}
	s.lastArrival++
	c.window, c.arrival = &windows[c.class], s.lastArrival
	c.exceedsReserve = len(c.request.Payload)+c.footprint.Size() > s.reserveBytes
	s.waiting[c.class].Push(c.user(), c)
	s.waitingCount++
}

// pushContended queues a command from pop again, in the window for contended keys. It stays ahead of later calls.
func (s *scheduler) pushContended(c *call) {
	arrival, aboveShareUntil := c.arrival, c.window.aboveShareUntil
	c.class = classContended
	s.push(c)
	c.arrival = arrival
	c.window.aboveShareUntil = max(c.window.aboveShareUntil, aboveShareUntil)
}

// pop returns the next call that may start, or nil. We multiply the bytes of a command by the number of voters. The
// user may send as much to each of the other voters, and this replica keeps those commands in memory, too. A read that
// needs room reserves these bytes, because it may become a command. callTable.remove releases them.
func (s *scheduler) pop(now time.Duration, voters int) *call {
	s.recent.expire(now)
	fits := func(c *call) bool { return s.isReady(now, c) && (!c.needsRoom(now) || s.admitRecent(now, voters, c)) }
	for range classCount {
		s.lastClass = (s.lastClass + 1) % classCount
		if c, ok := s.waiting[s.lastClass].Pop(fits); ok {
			s.waitingCount--
			if !c.class.isCommand() && c.needsRoom(now) { // the node may propose it before markStarted
				s.recent.setReservation(c, voters*c.cost.bytes)
			}
			return c
		}
	}
	return nil
}

// isReady reports whether the window and the throttle let a call start. If so, its cost is set.
func (s *scheduler) isReady(now time.Duration, c *call) bool {
	loadAhead := s.loadAhead(c)
	if loadAhead >= c.window.size || now < c.window.pausedUntil {
		return false
	}
	spared := c.class == classKeepAlive && c.window.sparedFrom <= now
	if !spared && !s.throttle.allows(c.user(), loadAhead) {
		return false
	}
	// Only the size of a session can change while a call waits.
	if c.cost == (cost{}) || c.isSessionOp() && s.fitsWindow(now, c) {
		c.cost = s.costOf(c)
	}
	return s.fitsWindow(now, c) && (!c.isBulkCommand() || s.throttle.allowsBulk(c.user()))
}

// loadAhead returns the load in the window of a call that it may have to wait for. The node holds back commands above
// the reserve until a quiescence ends, and smaller ones must not wait for that.
func (s *scheduler) loadAhead(c *call) int {
	if s.holdsLarge && !c.exceedsReserve {
		return c.window.load - c.window.excessLoad
	}
	return c.window.load
}

// fitsWindow reports whether a window that is not full accepts the cost of a call.
func (s *scheduler) fitsWindow(now time.Duration, c *call) bool {
	w, load := c.window, c.cost.load()
	if load > windowMax && w.load > 0 {
		return false // it is too much for any window, so it runs alone
	}
	if counted := w.load - w.excessLoad; s.expectsGlobal && counted > 0 && counted+load > windowQuiescent &&
		c.class.isOftenProposed() && c.user() != "" && !s.isAdmin(c.user()) {
		return false
	}
	return !w.pausesLarge(now, c.cost)
}

// admitRecent reports whether the recent commands let a ready call start, and marks its window if its user lacks room.
// Beyond the least share, the calls of a user get room in the order of their arrival. Otherwise, those in one window
// could keep taking the room for which one in another window waits.
func (s *scheduler) admitRecent(now time.Duration, voters int, c *call) bool {
	if s.recent.fitsMinShare(c.user(), voters*c.cost.bytes) {
		return true
	}
	first := s.firstInNeedOfRoom(now, c)
	if !s.hasRoom(now, c.user(), voters*first.cost.bytes) {
		c.window.aboveShareUntil = now + commandLifetime
		return false
	}
	return first == c
}

// firstInNeedOfRoom returns the oldest ready call that needs room and has the same user as c. This may be c.
func (s *scheduler) firstInNeedOfRoom(now time.Duration, c *call) *call {
	first := c
	for _, class := range [...]callClass{classCommand, classContended, classRead, classMultiRead} { // see call.needsRoom
		queue := s.waiting[class].Items(c.user())
		if len(queue) > 0 && queue[0].arrival < first.arrival && queue[0].needsRoom(now) && s.isReady(now, queue[0]) {
			first = queue[0]
		}
	}
	return first
}

// hasRoom reports whether the recent commands leave room for a user. It only looks up the rights if they matter.
func (s *scheduler) hasRoom(now time.Duration, user string, bytes int) bool {
	return s.recent.fitsMinShare(user, bytes) || s.recent.admits(now, user, bytes) ||
		s.isAdmin(user) && s.recent.bytes.Admits(user, true, bytes)
}

// setSaturated sets whether a voter is saturated, so that restricted users get less time and memory (rule U18).
// heaviestUsers get even less time (rule U19).
func (s *scheduler) setSaturated(saturated bool, heaviestUsers ...string) {
	s.throttle.setSaturated(saturated, heaviestUsers...)
	s.recent.bytes.SetScarce(saturated)
}

// markStarted adds the load of a call to its window, and the bytes of a command to the recent ones. The call must come
// from pop, and the node must have accepted it.
func (s *scheduler) markStarted(now time.Duration, voters int, c *call) {
	if c.class == classPoll || c.class == classImmediate {
		return
	}
	c.load, c.startBusyTime = c.cost.load(), s.busyTime
	c.window.addLoad(c, c.load)
	if c.class == classSnapshot {
		c.window.pausedUntil = now + snapshotInterval*time.Duration(1+c.cost.bytes/snapshotBytesPerInterval)
	}
	if w := c.window; c.class == classKeepAlive && !s.throttle.allows(c.user(), w.load-c.load) {
		w.sparedFrom = max(w.sparedFrom, now-sparedKeepAlivesBurst) + time.Second/sparedKeepAlivesPerSecond
	}
	if c.class.isCommand() {
		s.recent.chargeStarted(now, c.user(), voters*c.cost.bytes)
	}
}

// chargeDeferred adds a further attempt of a deferred request to the recent commands. All replicas do this, because the
// one that admits the next calls of the user may have forwarded the request. The attempt itself never waits for room:
// it would starve behind these calls.
func (s *scheduler) chargeDeferred(now time.Duration, c *epaxos.Command) {
	r := &c.Requests[0]
	s.recent.chargeUnchecked(now, r.Originator(), costOf(r.Payload, c.Footprint).bytes)
}

// chargeProposedRead adds a read that has become a command to the recent ones. If many small reads do this, the next
// ones need room. A few must not have this effect, or the reads of a user would wait for each of its writes.
func (s *scheduler) chargeProposedRead(now time.Duration, voters int, c *call) {
	w, bytes := c.window, voters*c.cost.bytes
	if c.reservedBytes > 0 {
		s.recent.setReservation(c, 0)
		s.recent.chargeStarted(now, c.user(), bytes)
	} else {
		s.recent.chargeUnchecked(now, c.user(), bytes)
	}
	if c.class == classMultiRead {
		return
	}
	if now-w.proposedSince >= commandLifetime {
		w.proposedSince, w.proposedBytes = now, 0
	}
	if w.proposedBytes += bytes; w.proposedBytes > s.recent.bytes.MinShare() {
		w.needsRoomUntil = now + commandLifetime
	}
}

// remove removes and returns the waiting calls that match.
func (s *scheduler) remove(matches func(*call) bool) (removed []*call) {
	for i := range s.waiting {
		s.waiting[i].DeleteFunc(func(c *call) bool {
			if !matches(c) {
				return false
			}
			removed = append(removed, c)
			return true
		})
	}
	s.waitingCount -= len(removed)
	return removed
}

// dispatchCalls adds new calls to the scheduler, and passes calls to the node until none may start or the turn gets
// long.
func (s *Server) dispatchCalls(now time.Duration, arrived []*call) {
	for _, c := range arrived {
		s.calls.open[c.id] = c
		s.scheduler.push(c)
	}
	if s.scheduler.waitingCount == 0 {
		return
	}
	s.scheduler.holdsLarge, s.scheduler.expectsGlobal = s.node.HoldsLargeCommands(), s.node.ExpectsGlobalCommand()
	voters := len(s.publishedMembers.members.Voters)
	began := s.now()
	for until := began + longTurnThreshold; began < until; {
		c := s.scheduler.pop(now, voters)
		if c == nil {
			return
		}
		if c.class == classCommand && s.node.Contended(&c.request, c.footprint) {
			s.scheduler.pushContended(c)
		} else if s.propose(now, c); s.calls.open[c.id] == c {
			s.scheduler.markStarted(now, voters, c)
		}
		ended := s.now()
		s.scheduler.throttle.Charge(c.user(), ended-began)
		began = ended
	}
	s.inbox.wake()
}

// operationCounter is a state machine whose requests can use the same key many times.
type operationCounter interface{ Operations(payload []byte) int }

// operationCount returns the number of operations in a payload, or 0 if the state machine does not tell.
func (s *Server) operationCount(payload []byte) int {
	if m, ok := s.machine.(operationCounter); ok {
		return m.Operations(payload)
	}
	return 0
}

// needsRoom reports whether a call is a command or is likely to become one, so that scheduler.recent must admit it.
func (c *call) needsRoom(now time.Duration) bool {
	return c.class.isCommand() || c.class == classMultiRead ||
		now < c.window.needsRoomUntil && c.read.Consistency == wire.Linearizable
}

// isBulkCommand reports whether a call is a command that fills the smallest window. Its cost must be set.
func (c *call) isBulkCommand() bool {
	return c.class.isCommand() && c.cost.load() >= windowMin
}

// isSessionOp reports whether a call is an operation on a session or a lease.
func (c *call) isSessionOp() bool { return c.request.Number == 0 && !c.request.Session.IsZero() }

// prefixBytes returns the total length of the prefixes that a user may read or write.
func (s *Server) prefixBytes(user string) (bytes int) {
	if u := (*s.users.Load())[user]; u != nil {
		for _, prefix := range slices.Concat(u.Read, u.Write) {
			bytes += len(prefix)
		}
	}
	return bytes
}

func (s *Server) hasRestrictedUser() bool {
	for _, u := range *s.users.Load() {
		if !u.Admin {
			return true
		}
	}
	return false
}

// callCost is like costOf, but also counts repeated operations on one key, the keys of a lease that the call closes or
// inspects, the leases that it uses, the records that it loads or deletes, and the prefixes of a snapshot.
func (s *Server) callCost(c *call) cost {
	footprint, payload := c.footprintAndPayload()
	size := costOf(payload, footprint)
	sessionLoad := attachLoad * c.leaseCount
	if !c.request.Session.IsZero() && s.node.MayLoadRecords(&c.request) {
		sessionLoad += recordScanLoad
	}
	if c.read == nil && size.keyCount > 1 && size.load() < instanceLoad && c.user() != "" && !s.isAdmin(c.user()) {
		size.keyCount = instanceLoad
	}
	size.keyCount = max(size.keyCount, c.opCount-size.rangeCount) + sessionLoad
	if c.class == classSnapshot {
		size.bytes += 2 * s.prefixBytes(c.user()) // the node puts both bounds into the footprint
	}
	if !c.isSessionOp() {
		return size
	}
	if c.class == classCommand {
		keys, bytes := s.node.LeaseSize(c.request.Session) // the node puts these keys into the footprint
		size = cost{keyCount: keys + sessionLoad, bytes: size.bytes + keys*accessBytes + keyCopies*bytes}
		if size.keyCount += recordScanLoad; keys > 0 { // a close always searches the records
			size.keyCount += leaseScanLoad
		}
	}
	// A single checkpoint must not fill its window. The pause after it would stop the writes of its client.
	size.keyCount += min(s.node.RecordsDeletedBy(&c.request), c.window.size/2)
	if c.class == classCheckpoint {
		size.keyCount = max(size.keyCount, checkpointLoad)
	}
	return size
}

func (s *Server) propose(now time.Duration, c *call) {
	var err error
	switch {
	case c.read != nil:
		c.read.Proposal = c.id
		err = s.node.Read(now, *c.read)
	case c.poll != nil:
		s.startPoll(now, c)
	case c.inspect != nil:
		var result []byte
		began := s.now()
		if result, err = c.inspect(); err == nil {
			s.calls.remove(c.id).done(Reply{Outcome: Applied, Result: result}, nil)
		}
		c.window.pauseAfter(began, s.now())
	case !s.node.Forbids(&c.request, c.footprint):
		err = s.node.Propose(now, c.id, c.request, c.footprint)
	case c.rightsConfirmed:
		err = state.Forbidden
	default:
		s.confirmRights(s.calls.remove(c.id))
	}
	if err != nil {
		s.calls.refuse(c.id, err)
	}
}

// confirmRights submits a command once this replica has executed all changes of rights that were acknowledged before
// (rule U2). It reads an arbitrary key, because a change of rights interferes with all of them.
func (s *Server) confirmRights(c *call) {
	s.enqueue(&call{
		request: epaxos.Request{User: c.request.User}, deadline: c.deadline, clientNotReading: c.clientNotReading,
		confirmsFor: c,
		read: &replica.Read{
			CheckAdminOnly: true, Consistency: wire.Linearizable, Footprint: epaxos.Footprint{{Mode: epaxos.Read}},
		},
		done: func(reply Reply, err error) {
			if err != nil {
				c.done(reply, err)
				return
			}
			c.rightsConfirmed = true
			s.enqueueCommand(c)
		},
	})
}

// submitInspection responds to a request with the result of a function, which runs on the event loop.
func (s *Server) submitInspection(r *gateway.Request, done func(Reply, error), inspect func() ([]byte, error)) {
	s.enqueue(&call{
		request: epaxos.Request{User: r.User}, inspect: inspect, deadline: r.Deadline,
		clientNotReading: r.ClientNotReading, done: done,
	})
}
