package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Linearizable reads of a range (rules Q10 and N6).

var (
	listPayload   = wire.AppendOp(nil, &wire.Op{Kind: wire.OpRange, Key: []byte("p/"), End: []byte("p0")})
	listFootprint = epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: "p/", End: "p0"}}
)

// list begins a linearizable read of the prefix p/.
func (c *testCluster) list(i int, user string) epaxos.ProposalID {
	c.t.Helper()
	c.lastProposal++
	require.NoError(c.t, c.nodes[i].Read(c.now, replica.Request{
		Proposal: c.lastProposal, Payload: listPayload, Footprint: listFootprint, User: user, Consistency: wire.Linearizable,
	}))
	return c.lastProposal
}

// listedKeys performs a list on the state in its answer, as the server does.
func (c *testCluster) listedKeys(id epaxos.ProposalID) (keys []string) {
	c.t.Helper()
	a := c.mustAnswer(id)
	require.NotNil(c.t, a.Snapshot, "the answer is %+v", a)
	defer a.Snapshot.Close()
	encoded, err := state.Query(a.Snapshot, a.Unsaved, state.NewMachine(kv.Machine{}), listFootprint, wire.Format, listPayload)
	require.NoError(c.t, err)
	result, err := wire.DecodeResult(encoded)
	require.NoError(c.t, err)
	for _, pair := range result.Pairs {
		keys = append(keys, string(pair.Key))
	}
	return keys
}

// delayReadReplies lists the prefix at replica 1, and delivers the replies to its query after during has run.
func (c *testCluster) delayReadReplies(user string, during func()) epaxos.ProposalID {
	var replies []epaxos.Envelope
	before := c.drop
	c.drop = func(e epaxos.Envelope) bool {
		_, reply := e.Message.(epaxos.ReadReply)
		if reply {
			replies = append(replies, e)
		}
		return reply
	}
	list := c.list(0, user)
	c.runFor(0)
	require.Len(c.t, replies, 2)
	c.drop = before
	during()
	for _, e := range replies {
		c.nodes[0].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{e.Message})
	}
	c.runFor(0)
	return list
}

func TestListOfUnchangedKeysNeedsNoCommand(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(1, "p/a", "v")
	c.runFor(5 * time.Second)
	groups := func() []uint64 {
		return []uint64{c.stores[0].LastGroup(), c.stores[1].LastGroup(), c.stores[2].LastGroup()}
	}
	before, list := groups(), c.list(0, "")
	require.Zero(t, c.complete(list).Led.ID)
	require.Equal(t, []string{"p/a"}, c.listedKeys(list))
	require.Equal(t, before, groups())

	list = c.delayReadReplies("", func() { c.complete(c.put(1, "other", "v")) })
	require.Zero(t, c.mustAnswer(list).Led.ID, "a write of another key makes the list a command")
}

func TestListBecomesCommandIfWriteIsPending(t *testing.T) {
	c := newTestCluster(t, 3)
	hidden := c.hideCommits()
	c.complete(c.put(1, "p/a", "v"))
	list := c.list(0, "")
	clear(hidden)
	c.runFor(2 * time.Second)
	require.NotZero(t, c.mustAnswer(list).Led.ID)
	require.Equal(t, []string{"p/a"}, c.listedKeys(list), "violation of linearizability: the keys")
}

// The keys a and b are written one after the other during the query. The list must not show b without a.
func TestListBecomesCommandIfWriteArrivesDuringQuery(t *testing.T) {
	c := newTestCluster(t, 3)
	hidden := c.hideCommits()
	list := c.delayReadReplies("", func() {
		c.complete(c.put(1, "p/a", "v"))
		c.complete(c.put(0, "p/b", "v"))
	})
	clear(hidden)
	c.runFor(2 * time.Second)
	require.Equal(t, []string{"p/a", "p/b"}, c.listedKeys(list), "violation of linearizability: the keys")
	require.NotZero(t, c.mustAnswer(list).Led.ID)
}

// Rule U2: a user without rights must not be able to delay the writes of a range.
func TestForbiddenListIsNotReplicated(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "eve", Read: []string{"other/"}})
	before := c.list(0, "eve")
	c.runFor(time.Second)
	require.Zero(t, c.mustAnswer(before).Led.ID, "violation of rights: a forbidden list is replicated")
	hidden := c.hideCommits()
	during := c.delayReadReplies("eve", func() { c.complete(c.put(1, "p/a", "v")) })
	after := c.list(0, "eve")
	clear(hidden)
	c.runFor(2 * time.Second)
	for _, list := range []epaxos.ProposalID{during, after} {
		require.Equal(t, state.Forbidden, c.mustAnswer(list).Status, "violation of rights: the list is allowed")
		require.Zero(t, c.mustAnswer(list).Led.ID, "violation of rights: a forbidden list is replicated")
	}
}

// Rule U1: the user loses the right before the command that the list has become is executed.
func TestListThatBecomesCommandKeepsItsUser(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "eve", Read: []string{"p/"}})
	hidden := c.hideCommits()
	control := wire.Control{Kind: wire.ControlUser, User: &wire.User{Name: "eve", Read: []string{"other/"}}}
	c.complete(c.propose(1, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint()))
	list := c.list(0, "eve")
	clear(hidden)
	c.runFor(2 * time.Second)
	require.NotZero(t, c.mustAnswer(list).Led.ID)
	require.Equal(t, state.Forbidden, c.mustAnswer(list).Status, "violation of rights: the list is allowed")
}

// forwardList lists and writes the prefix until it has a home. It returns a list whose Forward has just arrived there.
func (c *testCluster) forwardList() (list epaxos.ProposalID, home int) {
	c.t.Helper()
	for round := range 150 {
		var held []epaxos.Envelope // so that the replicas propose at the same time
		c.drop = func(e epaxos.Envelope) bool { held = append(held, e); return true }
		for i := range c.nodes {
			c.put(i, fmt.Sprint("p/", i), "v")
			c.propose(i, epaxos.Request{Payload: listPayload}, listFootprint)
			c.turn(i)
		}
		c.drop = nil
		for _, e := range held {
			c.send(int(e.From)-1, []epaxos.Envelope{e})
		}
		c.runFor(time.Duration(round%5/4) * 50 * time.Millisecond)
	}
	home = -1
	c.drop = func(e epaxos.Envelope) bool {
		if _, forward := e.Message.(epaxos.Forward); forward {
			home = int(e.To) - 1
		}
		return false
	}
	for i := 0; home < 0; i++ {
		require.Less(c.t, i, len(c.nodes), "no list is forwarded")
		list = c.propose(i, epaxos.Request{Payload: listPayload}, listFootprint)
		c.turn(i)
	}
	return list, home
}

// testCluster fails if a request is answered twice.
func TestForwardedListIsAnsweredOnce(t *testing.T) {
	for name, event := range map[string]func(c *testCluster, home int){
		"the home works":             func(*testCluster, int) {},
		"the home dies":              func(c *testCluster, home int) { c.nodes[home] = nil },
		"the home proposes and dies": func(c *testCluster, home int) { c.turn(home); c.nodes[home] = nil },
		"the epoch ends": func(c *testCluster, home int) {
			c.crash(home) // it loses the Forward
			c.exchangeHellos()
			c.reconfigure(home, func(*wire.Members) {})
			c.runFor(200 * time.Millisecond) // less than the timeout of the Forward
			require.Equal(c.t, []epaxos.Epoch{2, 2, 2}, c.epochs())
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, 3)
			list, home := c.forwardList()
			event(c, home)
			c.runFor(5 * time.Second)
			require.Equal(t, []string{"p/0", "p/1", "p/2"}, c.listedKeys(list))
		})
	}
}
