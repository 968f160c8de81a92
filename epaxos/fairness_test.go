package epaxos_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
)

// admissionFixture is a single replica. The test executes its commands. Only one command can be in flight per key.
type admissionFixture struct {
	t            *testing.T
	replica      *epaxos.Replica
	lastProposal epaxos.ProposalID
	inFlight     []epaxos.InstanceID
	led          map[epaxos.ProposalID]bool
}

func newAdmissionFixture(t *testing.T) *admissionFixture {
	limits := epaxos.DefaultLimits()
	limits.InFlightPerKey, limits.Gather, limits.Pack = 1, 1, 1
	return newAdmissionFixtureWith(t, limits)
}

func newAdmissionFixtureWith(t *testing.T, limits epaxos.Limits) *admissionFixture {
	r, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: epaxos.NewMembership(1, 1), Index: deps.New(1), Limits: limits, Timing: epaxos.DefaultTiming(),
		Rand: rand.New(rand.NewPCG(1, 1)),
	})
	require.NoError(t, err)
	return &admissionFixture{t: t, replica: r, led: map[epaxos.ProposalID]bool{}}
}

func (b *admissionFixture) propose(footprint ...epaxos.Access) epaxos.ProposalID {
	return b.proposeAs("", footprint...)
}

func (b *admissionFixture) proposeAs(user string, footprint ...epaxos.Access) epaxos.ProposalID {
	return b.proposeRequest(epaxos.Request{Payload: []byte("x"), User: user}, footprint...)
}

func (b *admissionFixture) proposeRequest(request epaxos.Request, footprint ...epaxos.Access) epaxos.ProposalID {
	b.lastProposal++
	require.NoError(b.t, b.replica.Propose(0, b.lastProposal, request, footprint))
	b.processReady()
	return b.lastProposal
}

func (b *admissionFixture) processReady() {
	for b.replica.HasReady() {
		for _, l := range b.replica.Ready().Led {
			b.inFlight = append(b.inFlight, l.ID)
			for _, p := range l.Proposals {
				b.led[p] = true
			}
		}
	}
}

func (b *admissionFixture) execute() {
	id := b.inFlight[0]
	b.inFlight = b.inFlight[1:]
	b.replica.Executed(0, []epaxos.InstanceID{id})
	b.processReady()
}

// A command with one key and many leases is wide, and can be combined while it already has its place at the key.
func TestCombinedWideCommandsReleaseTheirWindows(t *testing.T) {
	limits := epaxos.DefaultLimits()
	b := newAdmissionFixtureWith(t, limits)
	key := epaxos.Access{Mode: epaxos.Write, Key: "k"}
	wide := epaxos.Footprint{key}
	for i := range 255 {
		wide = append(wide, epaxos.Access{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: fmt.Sprintf("%016d", i)})
	}
	for range limits.InFlightPerKey {
		b.propose(epaxos.Access{Mode: epaxos.Write, Range: true, Key: "r", End: "s"})
	}
	for range limits.InFlightPerKey {
		b.propose(wide...)
	}
	for len(b.inFlight) > 0 {
		b.execute()
	}
	for i := range limits.InFlightPerKey {
		b.propose(key, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(i)})
	}
	require.Len(t, b.inFlight, limits.InFlightPerKey, "the window of the key has shrunk")
}

func TestReadyKeepsNoOldCommands(t *testing.T) {
	b := newAdmissionFixture(t)
	b.propose(epaxos.Access{Mode: epaxos.Write, Key: "k"})
	for range 2 { // there are two sets of buffers
		ready := b.replica.Ready()
		for _, old := range ready.Records[:cap(ready.Records)] {
			require.Zero(t, old)
		}
	}
}

// Rule L5: waiting commands must get their keys in the order of arrival, even if new commands keep arriving.
func TestL5NoCommandStarves(t *testing.T) {
	access := func(mode epaxos.Mode, key string) epaxos.Access { return epaxos.Access{Mode: mode, Key: key} }
	span := epaxos.Access{Mode: epaxos.Write, Key: "m", End: "p", Range: true}
	for _, test := range []struct {
		name   string
		others []epaxos.Footprint // new commands that keep arriving
		one    epaxos.Footprint
	}{
		{"two keys", []epaxos.Footprint{{access(epaxos.Write, "a")}, {access(epaxos.Write, "b")}},
			epaxos.Footprint{access(epaxos.Write, "b"), access(epaxos.Write, "a")}},
		{"a key and a range", []epaxos.Footprint{{access(epaxos.Write, "a")}, {span}},
			epaxos.Footprint{access(epaxos.Write, "a"), span}},
		{"a write among reads", []epaxos.Footprint{{access(epaxos.Read, "a")}, {access(epaxos.Read, "a")}},
			epaxos.Footprint{access(epaxos.Write, "a")}},
		{"a read among adds", []epaxos.Footprint{{access(epaxos.Add, "a")}, {access(epaxos.Add, "a")}},
			epaxos.Footprint{access(epaxos.Read, "a")}},
	} {
		t.Run(test.name, func(t *testing.T) {
			b := newAdmissionFixture(t)
			proposeOthers := func() {
				for _, f := range test.others {
					b.propose(f...)
				}
			}
			proposeOthers()
			proposeOthers()
			one := b.propose(test.one...)
			for range 20 {
				proposeOthers()
				b.execute()
				b.execute()
			}
			if !b.led[one] {
				t.Errorf("violation of progress: %d commands came later and were led first", len(b.led))
			}
		})
	}
}

// Rule L5: two commands with the same keys in a different order must not wait for each other, and a cancelled command
// must release its keys.
func TestL5WindowsDoNotDeadlock(t *testing.T) {
	b := newAdmissionFixture(t)
	a, c := epaxos.Access{Mode: epaxos.Write, Key: "a"}, epaxos.Access{Mode: epaxos.Write, Key: "c"}
	b.propose(a)
	b.propose(c)
	first, second := b.propose(a, c), b.propose(c, a)
	third := b.propose(a)
	b.execute()
	if b.led[first] || !b.replica.Cancel(first) {
		t.Fatal("the first cannot be taken back")
	}
	for len(b.inFlight) > 0 {
		b.execute()
	}
	if !b.led[second] || !b.led[third] || b.led[first] {
		t.Errorf("violation of progress: led are %v", b.led)
	}
}

// Rule L5: if the replica is at its limit, users must take turns.
func TestL5UsersTakeTurns(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlight, limits.Pack = 1, 1
	b := newAdmissionFixtureWith(t, limits)
	b.propose(epaxos.Access{Mode: epaxos.Write, Key: "first"})
	flood := func(n int) {
		for range n {
			b.proposeAs("greedy", epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(b.lastProposal)})
		}
	}
	flood(100)
	one := b.proposeAs("modest", epaxos.Access{Mode: epaxos.Write, Key: "one"})
	two := b.proposeAs("modest", epaxos.Access{Mode: epaxos.Write, Key: "two"})
	flood(100)
	for range 4 {
		b.execute()
	}
	if !b.led[one] || !b.led[two] {
		t.Errorf("violation of progress: %d commands of another user were led first", len(b.led)-1)
	}
	if !b.replica.Cancel(b.lastProposal) {
		t.Error("the last command cannot be taken back")
	}
	for len(b.inFlight) > 0 {
		b.execute()
	}
	if len(b.led) != int(b.lastProposal)-1 {
		t.Errorf("%d commands were led, want %d", len(b.led), b.lastProposal-1)
	}
}

// Rules L5 and L10: each user has its own window at a key, and for wide commands.
func TestL5UsersShareNoWindow(t *testing.T) {
	for _, access := range []epaxos.Access{{Mode: epaxos.Write, Key: "k"}, {Mode: epaxos.Write, Range: true}} {
		b := newAdmissionFixture(t)
		for range 100 {
			b.proposeAs("greedy", access)
		}
		one := b.proposeAs("modest", access)
		if !b.led[one] {
			t.Errorf("violation of progress: %+v waits for the backlog of another user", access)
		}
	}
}

// Rule L16: a held request gets no instance, not even if its window becomes free.
func TestHeldRequestsCanBeCancelled(t *testing.T) {
	b := newAdmissionFixture(t)
	write := epaxos.Access{Mode: epaxos.Write, Key: "a"}
	b.propose(write)
	waiting := b.propose(write)
	b.replica.HoldProposals(0, true)
	later := b.propose(epaxos.Access{Mode: epaxos.Write, Key: "b"})
	b.execute()
	require.Equal(t, []epaxos.ProposalID{waiting, later}, b.replica.Cancellable())
	require.True(t, b.replica.Cancel(waiting))
	b.replica.HoldProposals(0, false)
	b.processReady()
	require.False(t, b.led[waiting])
	require.True(t, b.led[later])
}

// Rules L5 and L10: the commands of one user may never execute, and those of another are still proposed.
func TestL5OneUserCannotUseUpALimit(t *testing.T) {
	limits := epaxos.DefaultLimits()
	for name, access := range map[string]func(i int) epaxos.Access{
		"instances": func(i int) epaxos.Access { return epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint("a", i)} },
		"bytes": func(i int) epaxos.Access {
			return epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint("a", i, strings.Repeat("x", 4000))}
		},
		"wide": func(int) epaxos.Access { return epaxos.Access{Mode: epaxos.Write, Range: true, Key: "a", End: "b"} },
	} {
		b := newAdmissionFixture(t)
		var last epaxos.ProposalID
		for i := range limits.InFlight {
			last = b.proposeAs("greedy", access(i))
		}
		modest := b.proposeAs("modest", epaxos.Access{Mode: epaxos.Write, Range: true, Key: "m", End: "n"})
		require.False(t, b.led[last], "violation of boundedness: %s", name)
		require.True(t, b.led[modest], "violation of progress: %s", name)
	}
}

// A user chooses when its leases expire, so their expiries must not take the instances that it has to leave.
func TestL5UserAndItsExpiriesLeaveInstances(t *testing.T) {
	own, expiry := epaxos.Request{User: "greedy"}, epaxos.Request{OnBehalfOf: "greedy"}
	for _, order := range [][]epaxos.Request{{own, expiry}, {expiry, own}} {
		b := newAdmissionFixture(t)
		for k, request := range order {
			first := b.proposeRequest(request, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(k)})
			require.True(t, b.led[first], "violation of progress: %s", request.Account())
			for i := range epaxos.DefaultLimits().InFlight {
				b.proposeRequest(request, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(k, "/", i)})
			}
		}
		for i := range 192 { // as in docs/limits.md; each takes a round trip, so they limit the rate
			modest := b.proposeAs("modest", epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint("m", i)})
			require.True(t, b.led[modest], "violation of progress: another user only gets %d instances", i)
		}
	}
}

// Rule U15: no client holds a share for the requests of the service, so the queue must limit them for each user.
func TestQueueOnBehalfOfAUserIsLimited(t *testing.T) {
	limits := epaxos.DefaultLimits()
	for keyBytes, want := range map[int]int{1: limits.Queue / 16, 64 << 10: limits.InFlightBytes >> 16} {
		b, key := newAdmissionFixture(t), epaxos.Access{Mode: epaxos.Write, Key: strings.Repeat("k", keyBytes)}
		propose := func(user string) error {
			b.lastProposal++
			defer b.processReady()
			request := epaxos.Request{OnBehalfOf: user, Session: epaxos.SessionID{1}}
			return b.replica.Propose(0, b.lastProposal, request, epaxos.Footprint{key})
		}
		for propose("greedy") == nil {
		}
		require.InDelta(t, want, b.replica.Stats().Queued, 1, "violation of boundedness")
		require.NoError(t, propose("modest"), "violation of progress")
		overdue := b.proposeRequest(epaxos.Request{OnBehalfOf: "greedy"}, epaxos.Access{Mode: epaxos.Write, Key: "overdue"})
		require.True(t, b.led[overdue], "violation of progress: an overdue key is not deleted")
		require.True(t, b.replica.Cancel(2))
		require.NoError(t, propose("greedy"), "violation of progress after Cancel")
		for range 3 {
			b.execute()
		}
		require.NoError(t, propose("greedy"), "violation of progress after an execution")
	}
}

// Limits count the length of a footprint, so its array must not be much larger.
func TestCombinedFootprintKeepsNoLargeArray(t *testing.T) {
	r := newAdmissionFixtureWith(t, epaxos.DefaultLimits()).replica
	reads := epaxos.Footprint{{Mode: epaxos.Read, Key: "a"}, {Mode: epaxos.Read, Key: "b"}}
	for id := range epaxos.ProposalID(16) {
		require.NoError(t, r.Propose(0, id+1, epaxos.Request{Payload: []byte("x")}, reads))
	}
	command := r.Ready().Records[0].Command
	require.Len(t, command.Requests, 16)
	require.LessOrEqual(t, cap(command.Footprint), 2*len(reads))
}

func TestL5ReserveOfBytes(t *testing.T) {
	b := newAdmissionFixture(t)
	write := func(key string, kib int) epaxos.Access {
		return epaxos.Access{Mode: epaxos.Write, Key: key + strings.Repeat("x", kib<<10)}
	}
	b.proposeAs("", write("expiry", 1024))
	b.proposeAs("greedy", write("a", 4096))
	small, large, last := b.proposeAs("modest", write("b", 300)), b.proposeAs("modest", write("c", 600)),
		b.proposeAs("third", write("d", 300))
	require.True(t, b.led[small] && b.led[large] && b.led[last], "violation of progress")
	for _, user := range []string{"greedy", "modest", "third", "fourth"} {
		id := b.proposeAs(user, write("e", 300))
		require.False(t, b.led[id], "violation of boundedness: %s", user)
	}
}

// Rule L5: the bytes in flight limit the rate of a user, so one other user must not reduce them.
func TestL5BytesIgnoreTheLargestOtherUser(t *testing.T) {
	own, expiry := epaxos.Request{User: "greedy"}, epaxos.Request{OnBehalfOf: "greedy"}
	for _, requests := range [][]epaxos.Request{{own}, {expiry}, {own, expiry}, {expiry, own}} {
		b := newAdmissionFixture(t)
		flood := func(r epaxos.Request, count int) (ledCount int) {
			for range count {
				key := fmt.Sprint(b.lastProposal, strings.Repeat("x", 64<<10))
				if id := b.proposeRequest(r, epaxos.Access{Mode: epaxos.Write, Key: key}); b.led[id] {
					ledCount++
				}
			}
			return ledCount
		}
		for _, r := range requests {
			require.LessOrEqual(t, flood(r, 40), 32, "violation of boundedness: a user ignores its own bytes")
		}
		require.Equal(t, 32, flood(epaxos.Request{User: "modest"}, 32), "violation of progress: it gets less than alone")
		require.Zero(t, flood(epaxos.Request{User: "modest"}, 1), "violation of boundedness: it gets more than alone")
		require.LessOrEqual(t, flood(epaxos.Request{User: "third"}, 40), 8, "violation of boundedness: two users are ignored")
	}
}

// A program that embeds a replica proposes without a user.
func TestL5LargeCommandWithoutAUserIsAdmitted(t *testing.T) {
	b := newAdmissionFixture(t)
	b.proposeAs("greedy", epaxos.Access{Mode: epaxos.Write, Key: strings.Repeat("a", 2<<20)})
	id := b.proposeAs("", epaxos.Access{Mode: epaxos.Write, Key: strings.Repeat("b", 600<<10)})
	require.True(t, b.led[id], "violation of progress")
}

func TestL5ShortCommandsPassALargeOneOfTheirUser(t *testing.T) {
	b := newAdmissionFixture(t)
	b.proposeAs("", epaxos.Access{Mode: epaxos.Write, Key: strings.Repeat("a", 4<<20)})
	b.proposeAs("modest", epaxos.Access{Mode: epaxos.Write, Key: strings.Repeat("b", 600<<10)})
	for i := 1; i <= 64; i++ {
		id := b.proposeAs("modest", epaxos.Access{Mode: epaxos.Write, Key: strings.Repeat("c", i)})
		require.Equal(t, i < 64, b.led[id], "command %d", i)
	}
}

// Rule X17: a lease must not end because its keep-alive was paused.
func TestKeepAlivesGoFirstAfterAPause(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlight = 1
	b, lease := newAdmissionFixtureWith(t, limits), epaxos.SessionID{1}
	access := epaxos.Access{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: lease.Key()}
	b.replica.PauseUsers(0, []string{"bob"})
	expiry := b.proposeRequest(epaxos.Request{OnBehalfOf: "bob", Session: lease}, access)
	keepAlive := b.proposeRequest(epaxos.Request{User: "bob", Session: lease}, access)
	require.Empty(t, b.led)
	b.replica.PauseUsers(0, nil)
	b.processReady()
	require.True(t, b.led[keepAlive] && !b.led[expiry], "violation of progress: the expiry overtakes")
}
