package offers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

const roundTrip = 50 * time.Millisecond

// fixture has one prefix, and clients whose clocks show the time of the replica.
type fixture struct {
	Registry
	now      time.Duration
	keys     []execution.ReadyKey
	isBusy   bool // whether all keys are
	isBehind bool
	searches int
}

func (f *fixture) open(id epaxos.ProposalID, wanted uint64, waits bool) {
	request := wire.OfferRequest{Wanted: wanted, NowMillis: uint64(f.now.Milliseconds()), Waits: waits, Waiter: uint64(id % 100)}
	f.Open(f.now, Poll{ID: id, Prefix: "q/", OfferRequest: request, CanBegin: func() bool { return !f.isBehind }})
}

func (f *fixture) add(key string, sinceMillis uint64) {
	f.keys = append(f.keys, execution.ReadyKey{Key: key, SinceMillis: sinceMillis})
	f.NoteExecuted(epaxos.Footprint{{Mode: epaxos.Write, Key: key}})
}

func (f *fixture) search(_ *Poll, limit int, nowMillis uint64, isWanted func(string) bool) (ready execution.ReadyKeys, _ bool) {
	f.searches++
	for _, key := range f.keys {
		if key.SinceMillis > nowMillis {
			ready.NextMillis = key.SinceMillis
		} else if !f.isBusy && len(ready.Keys) < limit && isWanted(key.Key) {
			ready.Keys = append(ready.Keys, key)
		}
	}
	return ready, f.isBusy
}

// after lets time pass, and returns the answers that are due then.
func (f *fixture) after(d time.Duration) (all []Offer) {
	for f.now += d; f.HasWork(f.now); {
		all = append(all, f.Serve(f.now, roundTrip, f.search, func() bool { return true })...)
	}
	return all
}

func TestEachKeyIsOfferedToOnePollAtATime(t *testing.T) {
	var f fixture
	for id := range epaxos.ProposalID(6) {
		f.open(1+id, 2, true)
	}
	require.Empty(t, f.after(0))
	for _, key := range []string{"q/a", "q/b", "q/c"} {
		f.add(key, 0)
	}
	require.Equal(t, []Offer{{1, 2}, {2, 1}}, f.after(0), "violation of boundedness: a key has woken several clients")
	f.keys = f.keys[2:] // client 2 has crashed
	require.Empty(t, f.after(roundTrip))
	require.Equal(t, []Offer{{6, 1}}, f.after(roundTrip), "violation of progress: the newest client must get the key")
	require.Equal(t, []Offer{{3, 1}}, f.after(2*roundTrip), "violation of progress: the newest client keeps the key")
}

func TestIdlePollsCauseNoSearch(t *testing.T) {
	var f fixture
	f.open(1, 1, true)
	f.add("q/later", 5000)
	f.after(0)
	f.NoteExecuted(epaxos.Footprint{{Mode: epaxos.Write, Key: "q/"}, {Mode: epaxos.Write, Key: "r/a"}, {Mode: epaxos.Read, Key: "q/a"}})
	require.Empty(t, f.after(4999*time.Millisecond))
	require.Equal(t, 1, f.searches)
	require.Equal(t, []Offer{{1, 1}}, f.after(time.Millisecond), "violation of progress: a job that is due is not handed out")
}

func TestKeyThatBecomesFreeIsOffered(t *testing.T) {
	f := fixture{isBusy: true}
	f.open(1, 1, true)
	f.add("q/a", 0)
	require.Empty(t, f.after(0))
	f.isBusy = false // its take has become a no-op
	require.Equal(t, []Offer{{1, 1}}, f.after(2*roundTrip), "violation of progress: a job that is due is not handed out")
}

func TestWriteOfARangeWakesPolls(t *testing.T) {
	var f fixture
	f.open(1, 1, true)
	f.after(0)
	f.keys = []execution.ReadyKey{{Key: "q/a"}}
	f.NoteExecuted(epaxos.Footprint{{Mode: epaxos.Write, Range: true, Key: "a", End: "z"}})
	require.Equal(t, []Offer{{1, 1}}, f.after(0), "violation of progress: a job that is due is not handed out")
}

func TestClientWhoseClockIsAheadHidesNoKey(t *testing.T) {
	var f fixture
	f.open(1, 1, true)
	f.Open(0, Poll{ID: 2, Prefix: "q/", Wanted: 1, NowMillis: 9000, Waits: true})
	f.add("q/later", 5000)
	require.Equal(t, []Offer{{2, 1}}, f.after(0))
	require.Equal(t, []Offer{{1, 1}}, f.after(5*time.Second))
}

func TestWithdrawnPollGetsNoOffer(t *testing.T) {
	var f fixture
	f.open(1, 1, true)
	f.open(2, 1, true)
	f.open(101, 0, false)
	f.add("q/a", 0)
	require.Equal(t, []Offer{{1, 0}, {101, 0}, {2, 1}}, f.after(0), "violation of progress: a job that is due is not handed out")
	require.Zero(t, f.OpenPolls())
}

func TestPollThatDoesNotWaitSeesAllThatItsClientHasWritten(t *testing.T) {
	f := fixture{isBehind: true}
	f.open(1, 1, true)
	f.open(2, 1, false)
	require.Empty(t, f.after(0), "violation of linearizability: the replica is behind the client")
	f.add("q/a", 0)
	require.Equal(t, []Offer{{1, 1}}, f.after(0))
	f.isBehind = false
	require.Equal(t, []Offer{{2, 1}}, f.after(time.Millisecond))
}

func TestOffersAreForgotten(t *testing.T) {
	var f fixture
	f.add("q/a", 0)
	f.open(1, 1, true)
	f.after(0)
	f.open(2, 0, false)
	f.after(time.Minute)
	require.Zero(t, len(f.recent.byKey)+f.recent.bytes+len(f.byPrefix))
}
