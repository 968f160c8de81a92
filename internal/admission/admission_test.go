package admission_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/admission"
)

// replica runs a queue in virtual time. A request ends a round trip after its start, and is measured then.
type replica struct {
	now       time.Duration
	allowance *admission.Allowance
	queue     *admission.Queue[*request]
	inFlight  []*request
	pressure  func() []admission.PressureReport
	users     []*user
}

type user struct {
	name      string
	lane      admission.Lane
	cost      int
	measured  time.Duration // for each request
	perSecond int           // 0 keeps the queue full
	waiting   int

	done    int
	longest time.Duration // in the queue
}

type request struct {
	admission.Ticket
	user                 *user
	arrivedAt, startedAt time.Duration
}

const roundTrip = 70 * time.Millisecond

func newReplica(users ...*user) *replica {
	r := &replica{users: users, pressure: reports()}
	r.allowance = admission.NewAllowance(func(user string) bool { return user != "admin" })
	r.queue = admission.NewQueue[*request](r.allowance)
	return r
}

func reports(all ...admission.PressureReport) func() []admission.PressureReport {
	return func() []admission.PressureReport { return all }
}

// run advances the time. The users' results only cover this call.
func (r *replica) run(d time.Duration) {
	for _, u := range r.users {
		u.done, u.longest = 0, 0
	}
	const tick = 10 * time.Millisecond
	for end := r.now + d; r.now < end; r.now += tick {
		for len(r.inFlight) > 0 && r.now-r.inFlight[0].startedAt >= roundTrip {
			q := r.inFlight[0]
			q.Release()
			r.allowance.Charge(q.User, q.user.measured)
			q.user.done++
			r.inFlight = r.inFlight[1:]
		}
		r.allowance.AdaptAndGrantIfDue(r.now, 1, r.pressure)
		for _, u := range r.users {
			arrivals := u.perSecond / int(time.Second/tick)
			if u.perSecond == 0 {
				arrivals = admission.InFlightCostMax/u.cost + 1 - u.waiting
			}
			for range arrivals {
				q := &request{User: u.name, Lane: u.lane, Cost: u.cost, user: u, arrivedAt: r.now}
				r.queue.Push(&q.Ticket, q)
				u.waiting++
			}
		}
		for q, ok := r.queue.Pop(); ok; q, ok = r.queue.Pop() {
			q.startedAt, q.user.longest = r.now, max(q.user.longest, r.now-q.arrivedAt)
			q.user.waiting--
			r.inFlight = append(r.inFlight, q)
		}
	}
}

var backlog = admission.PressureReport{Voter: 1, Cause: admission.ExecutionBacklog, IsSelf: true}

func TestWithoutPressureOnlyTheWindowLimitsAUser(t *testing.T) {
	admin, tenant := &user{name: "admin", cost: 100}, &user{name: "tenant", cost: 100, measured: time.Second}
	newReplica(admin, tenant).run(5 * time.Second)
	require.Equal(t, admin.done, tenant.done)
	require.InEpsilon(t, 5*time.Second/roundTrip*admission.InFlightCostMax/100, admin.done, 0.05)
}

func TestPressureOnlySlowsDownHeavyRestrictedUsers(t *testing.T) {
	heavy, admin := &user{name: "heavy", cost: 100}, &user{name: "admin", cost: 100}
	light := &user{name: "light", cost: 2, measured: 100 * time.Microsecond, perSecond: 300}
	keepAlives := &user{name: "heavy", lane: admission.LaneKeepAlive, cost: 1, perSecond: 100}
	r := newReplica(heavy, admin, light, keepAlives)
	r.run(time.Second)
	unlimited := heavy.done

	r.pressure = reports(backlog)
	r.run(5 * time.Second)
	r.run(10 * time.Second)
	require.InEpsilon(t, 10*unlimited, admin.done, 0.1)
	require.Less(t, heavy.done, admin.done/10)
	require.Greater(t, heavy.done, admin.done/20, "it starves")
	require.Zero(t, light.longest)
	require.Zero(t, keepAlives.longest, "violation of leases: keep-alives wait for the allowance")
	require.Equal(t, []string{"heavy"}, r.allowance.Debtors())

	r.pressure = reports()
	r.run(10 * time.Second)
	require.True(t, r.allowance.IsUnlimited())
	require.Empty(t, r.allowance.Debtors())
}

func TestMeasurementCorrectsAWrongEstimate(t *testing.T) {
	honest := &user{name: "honest", cost: 100, measured: time.Millisecond, perSecond: 100}
	cheap := &user{name: "cheap", cost: 20, measured: 1800 * time.Microsecond, perSecond: 100}
	r := newReplica(honest, cheap)
	r.pressure = reports(backlog)
	r.run(10 * time.Second)
	r.run(20 * time.Second)
	require.InEpsilon(t, honest.done, cheap.done, 0.25)
	require.Less(t, cheap.done, 100*20/2)
}

func TestHugeRequestsStartAndLeaveALimitedDebt(t *testing.T) {
	huge := &user{name: "huge", cost: 100 * admission.InFlightCostMax, measured: time.Minute}
	r := newReplica(huge)
	r.pressure = reports(backlog)
	r.run(5 * time.Second)
	r.run(30 * time.Second)
	require.Greater(t, huge.done, 10)
	require.Less(t, huge.longest, 3*time.Second)
}

func TestLanesOfAUserDoNotWaitForEachOther(t *testing.T) {
	hot := &user{name: "shop", lane: admission.LaneContended, cost: 1}
	others := []*user{{lane: admission.LaneQuorum}, {lane: admission.LaneLocal}, {lane: admission.LaneKeepAlive}}
	for _, u := range others {
		u.name, u.cost, u.perSecond = hot.name, 1, 100
	}
	newReplica(append(others, hot)...).run(time.Second)
	require.NotZero(t, hot.longest)
	for _, u := range others {
		require.Zero(t, u.longest)
	}
}

func TestOnlyAsManySickVotersAreIgnoredAsMayFail(t *testing.T) {
	link := func(voter epaxos.ReplicaID) admission.PressureReport {
		return admission.PressureReport{Voter: voter, Cause: admission.LinkBacklog}
	}
	for name, test := range map[string]struct {
		reports []admission.PressureReport
		ignored bool
	}{
		"one voter":    {[]admission.PressureReport{link(2), {Voter: 3}}, true},
		"two voters":   {[]admission.PressureReport{link(2), link(3)}, false},
		"this replica": {[]admission.PressureReport{backlog}, false},
		"a transfer":   {[]admission.PressureReport{{Voter: 2, Cause: admission.StateTransfer}}, false},
	} {
		r := newReplica()
		r.pressure = reports(test.reports...)
		r.run(5 * time.Second)
		require.Equal(t, admission.AllowanceMin, r.allowance.UnitsPerStep(), name)
		r.run(time.Minute)
		require.Equal(t, test.ignored, r.allowance.IsUnlimited(), "violation of boundedness: %s", name)

		r.pressure = reports()
		r.run(time.Second)
		r.pressure = reports(test.reports...)
		r.run(5 * time.Second)
		require.Equal(t, admission.AllowanceMin, r.allowance.UnitsPerStep(), "%s: a voter that has recovered counts again", name)
	}
}

func TestUserIsAloneAgainAfterTheOtherHasLeft(t *testing.T) {
	r := newReplica(&user{name: "loader", cost: 1000})
	r.run(time.Second)
	require.False(t, r.allowance.HasSeveralUsers())
	r.allowance.Charge("", time.Second)
	require.False(t, r.allowance.HasSeveralUsers(), "the service is no user")
	r.allowance.Charge("admin", time.Microsecond)
	require.True(t, r.allowance.HasSeveralUsers())
	r.run(10 * time.Second)
	require.False(t, r.allowance.HasSeveralUsers())
}

func TestCostFollowsTheWork(t *testing.T) {
	cost := func(payloadBytes int, f ...epaxos.Access) int {
		return admission.SizeOf(make([]byte, payloadBytes), f).Cost()
	}
	key, session := epaxos.Access{Key: "k"}, epaxos.Access{Space: epaxos.SpaceSession, Key: "0123456789abcdef"}
	long := epaxos.Access{Key: string(make([]byte, 4096))}
	require.Equal(t, 1, cost(64, key, session, session))
	require.Equal(t, 3, cost(64, key, key, key))
	require.Greater(t, cost(64, epaxos.Access{Range: true}), cost(64, key, key, key))
	require.Greater(t, cost(4096, long), 2*cost(4096, key), "keys are copied more often than values")
	require.Greater(t, cost(1, epaxos.Access{Mode: epaxos.Everything}), cost(64, epaxos.Access{Range: true}))
	require.Equal(t, 1000, admission.Size{Keys: 1, Operations: 1000}.Cost())
}

func TestRequestAboveTheWindowStartsAlone(t *testing.T) {
	queue := newReplica().queue
	small, large := &request{Cost: 1}, &request{Cost: admission.InFlightCostMax}
	queue.Push(&small.Ticket, small)
	queue.Push(&large.Ticket, large)
	started, _ := queue.Pop()
	require.Same(t, small, started)
	_, ok := queue.Pop()
	require.False(t, ok)
	small.Release()
	started, _ = queue.Pop()
	require.Same(t, large, started)
}
