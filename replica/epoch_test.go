package replica_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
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
}

func newTestCluster(t *testing.T, replicas int) *testCluster {
	c := &testCluster{t: t, now: time.Second, answers: map[epaxos.ProposalID]replica.Answer{}}
	for i := range replicas {
		store := memstore.New(memstore.Options{})
		config := configOf(epaxos.ReplicaID(i+1), store, replicas)
		config.WriteBack = 100 * time.Millisecond
		c.stores, c.configs, c.nodes = append(c.stores, store), append(c.configs, config), append(c.nodes, nil)
		c.start(i)
	}
	c.exchangeHellos()
	return c
}

func (c *testCluster) start(i int) {
	c.configs[i].Transfer = c.transfer
	n, err := replica.New(c.configs[i])
	if err != nil {
		c.t.Fatal(err)
	}
	c.nodes[i] = n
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
	if err := c.nodes[i].Propose(c.now, c.lastProposal, request, footprint); err != nil {
		c.t.Fatalf("violation of progress: propose at %d: %v", i+1, err)
	}
	return c.lastProposal
}

func (c *testCluster) put(i int, key, value string) epaxos.ProposalID {
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte(value)})
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		c.t.Fatal(err)
	}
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
	early := n.BeforeSave(c.now)
	c.send(i, early)
	messages, err := n.Save(c.now)
	if err != nil {
		c.t.Fatalf("violation of integrity: replica %d: %v", i+1, err)
	}
	messages = slices.Clone(messages)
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
	return len(early) > 0 || len(messages) > 0 || len(answers) > 0
}

func (c *testCluster) send(i int, messages []epaxos.Envelope) {
	for _, e := range messages {
		if to := c.nodes[e.To-1]; to != nil && (c.drop == nil || !c.drop(e)) {
			to.Deliver(c.now, e.From, wire.FrameHeader(c.nodes[i].Position()), []epaxos.Message{e.Message})
		}
	}
}

// runFor runs turns until there are no more messages, and then advances the time.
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
	if err != nil {
		c.t.Fatal(err)
	}
	id := c.propose(i, epaxos.Request{Payload: payload}, footprint)
	c.runFor(2 * time.Second)
	return fmt.Sprintf("%q", c.mustAnswer(id).Result)
}

// A hello must not be changed while another goroutine is sending it.
func TestHelloDoesNotChange(t *testing.T) {
	c := newTestCluster(t, 3)
	hello := c.nodes[0].Hello(2)
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(2 * time.Second)
	if got := c.epochs(); got[0] != 2 || hello.Epoch() != 1 {
		t.Errorf("in epoch %d, a hello from epoch 1 says %d", got[0], hello.Epoch())
	}
}

// All replicas should move to the next epoch with their state, and continue to work.
func TestEpochEnds(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "before")
	c.runFor(time.Second)
	id := c.reconfigure(1, func(m *wire.Members) { m.F, m.E = 0, 0 })
	c.runFor(2 * time.Second)
	result, err := wire.DecodeControlResult(c.mustAnswer(id).Result)
	if err != nil || result.Refused != "" || result.Members.Epoch != 2 {
		t.Fatalf("%+v, %v", result, err)
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
	before := c.encodedValue(0, "a")
	after := c.put(2, "a", "after")
	c.runFor(time.Second)
	c.mustAnswer(after)
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("after a crash of all: epochs %v", got)
	}
	if after := c.encodedValue(1, "a"); after == before {
		t.Errorf("the write of the second epoch is lost: %s", after)
	}
}

// If a command has not been finished at the end of an epoch, it should be proposed again, provided that its leader is
// still a member. Otherwise, it is aborted. It must take effect only once (rule M6).
func TestUnfinishedCommandMovesToNextEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	change := c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 })
	var kept, left []epaxos.ProposalID
	for k := range 5 {
		kept = append(kept, c.put(1, "k", fmt.Sprint(k)))
		left = append(left, c.put(2, "k", fmt.Sprint(10+k)))
	}
	c.runFor(5 * time.Second)
	c.mustAnswer(change)
	aborted := 0
	for i := range kept {
		if c.mustAnswer(kept[i]).Aborted {
			t.Errorf("void at a member")
		}
		if c.mustAnswer(left[i]).Aborted {
			aborted++
		}
	}
	t.Logf("%d void", aborted)
	if _, role := c.nodes[2].Members(); role != replica.Removed {
		t.Errorf("the third is %v", role)
	}
	if err := c.nodes[2].Propose(c.now, 1000, epaxos.Request{}, nil); err == nil {
		t.Error("one that was removed proposes")
	}
}

// If there are two membership changes at the same time, the same one should win on all replicas, and the other should
// be rejected.
func TestRacingReconfigures(t *testing.T) {
	c := newTestCluster(t, 3)
	a := c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 })
	b := c.reconfigure(1, func(m *wire.Members) { m.F, m.E = 0, 0 })
	c.runFor(5 * time.Second)
	won := 0
	for _, id := range []epaxos.ProposalID{a, b} {
		answer := c.mustAnswer(id)
		if answer.Aborted {
			continue
		}
		result, err := wire.DecodeControlResult(answer.Result)
		if err != nil {
			t.Fatal(err)
		}
		if result.Refused == "" {
			won++
		}
	}
	if won != 1 {
		t.Errorf("%d of two won", won)
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
}

// After a membership change has been refused, it should no longer hold back proposals (rule M5), even if all replicas
// are restarted and find it in their logs.
func TestRefusedReconfigureDoesNotBlockProposals(t *testing.T) {
	c := newTestCluster(t, 3)
	refused := c.reconfigure(0, func(m *wire.Members) { m.Epoch++ })
	c.runFor(time.Second)
	if result, err := wire.DecodeControlResult(c.mustAnswer(refused).Result); err != nil || result.Refused == "" {
		t.Fatalf("%+v, %v", result, err)
	}
	for _, restarted := range []bool{false, true} {
		for i := range c.nodes {
			if restarted {
				c.crash(i)
			}
		}
		c.exchangeHellos()
		for i := range c.nodes {
			id := c.put(i, "a", "1")
			c.runFor(time.Second)
			if _, answered := c.answers[id]; !answered {
				t.Errorf("violation of progress: replica %d, restarted: %v, does not answer", i+1, restarted)
			}
		}
	}
}

// If a replica was down at the end of an epoch, it should fetch the decisions from the replicas that still have them.
func TestLaggingReplicaFetchesEndOfEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	c.put(0, "a", "2")
	c.runFor(time.Second)
	change := c.reconfigure(1, func(m *wire.Members) { m.E = 0 })
	c.runFor(time.Second)
	c.mustAnswer(change)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 1}) {
		t.Fatalf("epochs %v", got)
	}
	c.drop = nil
	c.runFor(10 * time.Second)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
	if got := c.encodedValue(2, "a"); got == "" {
		t.Error(got)
	}
}
