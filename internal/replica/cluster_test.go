package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// testCluster is a cluster in memory. Messages are always delivered in order.
type testCluster struct {
	t            *testing.T
	now          time.Duration
	nodes        []*replica.Node // by replica ID - 1; nil if it is down
	stores       []*memstore.Store
	configs      []replica.Config
	answers      map[epaxos.ProposalID]replica.Answer
	lastProposal epaxos.ProposalID
	drop         func(e epaxos.Envelope) bool // drops a message if it returns true; may be nil
	transfer     replica.TransferConfig
	writes       map[int]func()   // by node; see saveInBackground
	slowDisks    map[int]bool     // nodes whose saves only end by a call of endSave
	clockErrors  [3]time.Duration // see newExpiryCluster
}

func newTestCluster(t *testing.T, replicas int) *testCluster {
	c := &testCluster{t: t, now: time.Second, answers: map[epaxos.ProposalID]replica.Answer{}}
	for i := range replicas {
		store := memstore.New(memstore.Options{})
		config := configOf(epaxos.ReplicaID(i+1), store, replicas)
		config.WriteBackDelay = 100 * time.Millisecond
		c.stores, c.configs, c.nodes = append(c.stores, store), append(c.configs, config), append(c.nodes, nil)
		c.start(i)
	}
	c.exchangeHellos()
	return c
}

// withoutHomes restarts a new cluster so that each replica leads its own commands. None then ends an epoch to become
// the anchor, which the first one otherwise does after two seconds.
func (c *testCluster) withoutHomes() *testCluster {
	limits := epaxos.DefaultLimits()
	limits.Homes = 0
	for i := range c.configs {
		c.configs[i].NewCore = newCoreWith(c.configs[i].ID, limits)
		c.start(i)
	}
	c.exchangeHellos()
	return c
}

func (c *testCluster) start(i int) {
	c.configs[i].Transfer = c.transfer
	n, err := replica.New(c.configs[i])
	require.NoError(c.t, err)
	c.nodes[i] = n
}

// saveInBackground restarts a node with Config.StartWrite, as in production.
func (c *testCluster) saveInBackground(i int) {
	if c.writes == nil {
		c.writes, c.slowDisks = map[int]func(){}, map[int]bool{}
	}
	c.configs[i].StartWrite = func(write func()) { c.writes[i] = write }
	c.start(i)
	c.exchangeHellos()
}

// endSave runs the write of a node, and returns the messages that have waited for it.
func (c *testCluster) endSave(i int) ([]epaxos.Envelope, error) {
	c.writes[i]()
	return c.nodes[i].Saved(c.now)
}

// crash restarts a replica without its unsaved data.
func (c *testCluster) crash(i int) {
	c.stores[i] = c.stores[i].Crash(false)
	c.configs[i].Store = c.stores[i]
	c.start(i)
}

// exchangeHellos exchanges hellos between all replicas. Replicas that don't know each other reject them.
func (c *testCluster) exchangeHellos() {
	for i, a := range c.nodes {
		for j, b := range c.nodes {
			if i != j && a != nil && b != nil {
				_ = b.HandleHello(c.now, a.Hello(epaxos.ReplicaID(j+1)))
			}
		}
	}
}

func (c *testCluster) propose(i int, request epaxos.Request, footprint epaxos.Footprint) epaxos.ProposalID {
	c.t.Helper()
	c.lastProposal++
	if err := c.nodes[i].Propose(c.now, newRequest(c.lastProposal, request, footprint)); err != nil {
		c.t.Fatalf("violation of progress: propose at %d: %v", i+1, err)
	}
	return c.lastProposal
}

func (c *testCluster) put(i int, key, value string) epaxos.ProposalID {
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte(value)})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	return c.propose(i, epaxos.Request{Payload: payload}, footprint)
}

func (c *testCluster) reconfigure(i int, change func(m *wire.Members)) epaxos.ProposalID {
	members, _ := c.nodes[i].Members()
	next := members.Clone()
	next.Epoch++
	change(&next)
	control := wire.Control{Kind: wire.ControlReconfigure, Members: &next}
	return c.propose(i, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint())
}

// turn runs one turn of a node.
func (c *testCluster) turn(i int) (busy bool) {
	c.t.Helper()
	n := c.nodes[i]
	messages, err := n.Save(c.now)
	if err == nil && n.Saving() && !c.slowDisks[i] {
		var rest []epaxos.Envelope
		rest, err = c.endSave(i)
		messages = append(messages, rest...)
	}
	if err != nil {
		c.t.Fatalf("violation of integrity: replica %d: %v", i+1, err)
	}
	answers, err := n.Execute(c.now)
	if err != nil {
		c.t.Fatalf("violation of integrity: replica %d: %v", i+1, err)
	}
	for _, a := range answers {
		if _, twice := c.answers[a.Proposal]; twice {
			c.t.Fatalf("violation of once: proposal %d is answered twice", a.Proposal)
		}
		c.answers[a.Proposal] = a
	}
	c.send(i, messages)
	return len(messages) > 0 || len(answers) > 0
}

func (c *testCluster) send(i int, messages []epaxos.Envelope) {
	for _, e := range messages {
		if to := c.nodes[e.To-1]; to != nil && (c.drop == nil || !c.drop(e)) {
			to.Deliver(c.now, e.From, wire.FrameHeader(c.nodes[i].LogPosition()), []epaxos.Message{e.Message})
		}
	}
}

// runFor advances the time by d in ticks. Before and after each tick, it runs turns until there are no more messages.
func (c *testCluster) runFor(d time.Duration) {
	c.t.Helper()
	for end := c.now + d; ; c.now += 50 * time.Millisecond {
		for busy := true; busy; {
			busy = false
			for i := range c.nodes {
				busy = c.nodes[i] != nil && c.turn(i) || busy
			}
		}
		if c.now >= end {
			return
		}
		for _, n := range c.nodes {
			if n != nil {
				n.Tick(c.now)
			}
		}
	}
}

func (c *testCluster) mustAnswer(id epaxos.ProposalID) replica.Answer {
	c.t.Helper()
	a, answered := c.answers[id]
	if !answered {
		c.t.Fatalf("proposal %d is not answered", id)
	}
	return a
}

func (c *testCluster) epochs() (epochs []epaxos.Epoch) {
	for _, n := range c.nodes {
		if n == nil {
			epochs = append(epochs, 0)
			continue
		}
		m, _ := n.Members()
		epochs = append(epochs, m.Epoch)
	}
	return epochs
}

func (c *testCluster) encodedValue(i int, key string) string {
	c.t.Helper()
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte(key)})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	id := c.propose(i, epaxos.Request{Payload: payload}, footprint)
	c.runFor(2 * time.Second)
	return fmt.Sprintf("%q", c.mustAnswer(id).Result)
}

func (c *testCluster) proposeAtAs(i int, user string, op wire.Op) epaxos.ProposalID {
	payload := wire.AppendOp(nil, &op)
	f, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	return c.propose(i, epaxos.Request{Payload: payload, User: user}, f)
}

func (c *testCluster) proposeAs(user string, op wire.Op) epaxos.ProposalID {
	return c.proposeAtAs(0, user, op)
}

// newRequest returns a request with a given footprint. The key-value machine describes the rest, if it can.
func newRequest(id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint) replica.Request {
	d, _ := kv.Machine{}.Describe(request.Payload)
	d.Footprint = f
	return replica.Request{Proposal: id, Request: request, Description: d}
}
