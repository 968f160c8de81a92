package epaxos_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"unsafe"
	"weak"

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
	return b.proposeRequest(epaxos.Request{Payload: []byte("x")}, footprint...)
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
	b.replica.NoteExecuted(0, []epaxos.InstanceID{id})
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

// Rule L16: a held request gets no instance, not even if its window becomes free.
func TestHeldRequestsCanBeCancelled(t *testing.T) {
	b := newAdmissionFixture(t)
	write := epaxos.Access{Mode: epaxos.Write, Key: "a"}
	b.propose(write)
	waiting := b.propose(write)
	b.replica.SuspendProposals(0, true)
	later := b.propose(epaxos.Access{Mode: epaxos.Write, Key: "b"})
	b.execute()
	require.Equal(t, []epaxos.ProposalID{waiting, later}, b.replica.Cancellable())
	require.True(t, b.replica.Cancel(waiting))
	b.replica.SuspendProposals(0, false)
	b.processReady()
	require.False(t, b.led[waiting], "violation of once: a cancelled request is proposed")
	require.True(t, b.led[later])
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

// Rule L5: the last command may exceed the limit of bytes, and all later ones wait, in the order of their arrival.
func TestL5BytesInFlight(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlightBytes = 1000
	b := newAdmissionFixtureWith(t, limits)
	put := func(bytes int) epaxos.ProposalID {
		return b.proposeRequest(epaxos.Request{Payload: make([]byte, bytes)}, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(b.lastProposal)})
	}
	put(10)
	large, secondLarge, small := put(5000), put(5000), put(10)
	require.True(t, b.led[large], "violation of progress")
	b.execute()
	require.Equal(t, []epaxos.ProposalID{secondLarge, small}, b.replica.Cancellable(), "violation of boundedness")
	b.execute()
	require.Equal(t, []epaxos.ProposalID{small}, b.replica.Cancellable())
}

// Rule L5: the room that combined commands leave goes to the oldest one that waits.
func TestL5NewCommandDoesNotOvertakeTheQueue(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlight = 2
	b := newAdmissionFixtureWith(t, limits)
	for b.lastProposal < 3 {
		b.lastProposal++
		require.NoError(t, b.replica.Propose(0, b.lastProposal, epaxos.Request{}, writeFootprint(fmt.Sprint(b.lastProposal))))
	}
	b.processReady()
	late := b.propose(writeFootprint("late")...)
	require.Equal(t, []epaxos.ProposalID{late}, b.replica.Cancellable(), "violation of progress")
}

// A queue that does not move keeps cancelled entries until they are its majority.
func TestCancelledCommandKeepsNoKeys(t *testing.T) {
	b := newAdmissionFixture(t)
	b.replica.SuspendProposals(0, true)
	b.propose(writeFootprint("first")...)
	key := strings.Repeat("k", 4096)
	memory := weak.Make(unsafe.StringData(key))
	require.True(t, b.replica.Cancel(b.propose(writeFootprint(key)...)))
	runtime.GC()
	require.True(t, memory.Value() == nil, "violation of boundedness")
	runtime.KeepAlive(b)
}

func TestL9SmallTransactionsShareInstances(t *testing.T) {
	keys := 0
	puts := func(n int) (f epaxos.Footprint) {
		for range n {
			keys++
			f = append(f, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(keys)})
		}
		return f
	}
	after := func(first epaxos.Access) func() epaxos.Footprint {
		return func() epaxos.Footprint { return append(epaxos.Footprint{first}, puts(2)...) }
	}
	for name, test := range map[string]struct {
		footprint func() epaxos.Footprint
		budget    uint64
		count     int
		instances int
	}{
		"puts":           {func() epaxos.Footprint { return puts(1) }, 0, 65, 2},
		"transactions":   {func() epaxos.Footprint { return puts(4) }, 0, 63, 1},
		"not wide":       {func() epaxos.Footprint { return puts(4) }, 0, 64, 2},
		"large":          {func() epaxos.Footprint { return puts(25) }, 0, 3, 3},
		"deferred":       {func() epaxos.Footprint { return puts(4) }, 1, 3, 3},
		"with a range":   {after(epaxos.Access{Mode: epaxos.Read, Range: true, Key: "r", End: "s"}), 0, 3, 3},
		"with a hot key": {after(epaxos.Access{Mode: epaxos.Read, Key: "hot"}), 0, 3, 3},
		"ends of leases": {after(epaxos.Access{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: "l"}), 0, 3, 3},
	} {
		b := newAdmissionFixtureWith(t, epaxos.DefaultLimits())
		b.propose(epaxos.Access{Mode: epaxos.Write, Key: "hot"})
		for range test.count {
			b.lastProposal++
			require.NoError(t, b.replica.Propose(0, b.lastProposal, epaxos.Request{BudgetBytes: test.budget}, test.footprint()))
		}
		b.processReady()
		require.Len(t, b.inFlight, 1+test.instances, name)
		require.Len(t, b.led, 1+test.count, name)
	}
}

func TestL10OnlyShortScansHaveTheLargerWindow(t *testing.T) {
	const proposed = 300
	limits := epaxos.DefaultLimits()
	for name, test := range map[string]struct {
		rangeMode epaxos.Mode
		keys      int
		budget    uint64
		inFlight  int
	}{
		"a step of a lock":    {epaxos.Read, 2, 0, 256},
		"it writes the range": {epaxos.Write, 2, 0, limits.InFlightPerKey},
		"it has many keys":    {epaxos.Read, 24, 0, limits.InFlightPerKey},
		"it was deferred":     {epaxos.Read, 2, 1, limits.InFlightPerKey},
	} {
		b := newAdmissionFixtureWith(t, limits)
		for i := range proposed {
			f := epaxos.Footprint{{Mode: test.rangeMode, Range: true, Key: fmt.Sprint(i, "/"), End: fmt.Sprint(i, "0")}}
			for key := range test.keys {
				f = append(f, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprint(i, "#", key)})
			}
			b.proposeRequest(epaxos.Request{BudgetBytes: test.budget}, f...)
		}
		require.Len(t, b.led, test.inFlight, "violation of boundedness: %s", name)
		put := b.propose(writeFootprint("other")...)
		require.True(t, b.led[put], "violation of progress: %s", name)
	}
}
