package replica_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// recordingStore is a store that remembers its batches, which allows a test to restore an older copy.
type recordingStore struct {
	*memstore.Store
	batches []storage.Batch
}

func (c *recordingStore) Save(batch storage.Batch) error {
	if err := c.Store.Save(batch); err != nil {
		return fmt.Errorf("save in memory: %w", err)
	}
	batch.Group = append([]byte(nil), batch.Group...)
	c.batches = append(c.batches, batch)
	return nil
}

func newRecordingStore(t *testing.T, batches []storage.Batch) *recordingStore {
	t.Helper()
	c := &recordingStore{Store: memstore.New(memstore.Options{})}
	for _, b := range batches {
		require.NoError(t, c.Save(b))
	}
	return c
}

// If a replica is started with an old copy of its disk, it may have lost votes and promises. It must not send anything
// until n-f replicas have sent a hello, and must stop as soon as a peer remembers a group that has been lost (rule S8).
func TestReplicaWithLostDataIsSilent(t *testing.T) {
	var nodes []*replica.Node
	var stores []*recordingStore
	for id := epaxos.ReplicaID(1); id <= 3; id++ {
		stores = append(stores, newRecordingStore(t, nil))
		nodes = append(nodes, newNodeOfThree(t, id, stores[id-1]))
	}
	for _, a := range nodes {
		broadcastHello(t, a, nodes)
	}
	writeAtEachNode(t, nodes)
	last := len(stores[1].batches)
	detectable := 0
	for kept := range last {
		for _, peer := range []*replica.Node{nodes[0], nodes[2]} {
			if hello := peer.Hello(2); int(hello.ReceiverLogPosition.Group) > kept {
				detectable++
				checkSilentAfterDataLoss(t, newRecordingStore(t, stores[1].batches[:kept]), hello)
			}
		}
	}
	if detectable < 6 {
		t.Errorf("only %d copies that a peer can tell are old", detectable)
	}
}

func newNodeOfThree(t *testing.T, id epaxos.ReplicaID, store storage.Store) *replica.Node {
	t.Helper()
	n, err := replica.New(configOfThree(t, id, store))
	require.NoError(t, err)
	return n
}

func broadcastHello(t *testing.T, a *replica.Node, nodes []*replica.Node) {
	t.Helper()
	for i, b := range nodes {
		if a != b {
			require.NoError(t, b.HandleHello(0, a.Hello(epaxos.ReplicaID(i+1))))
		}
	}
}

// writeAtEachNode writes one key at each replica and waits until all writes are complete.
func writeAtEachNode(t *testing.T, nodes []*replica.Node) {
	t.Helper()
	now := time.Second
	for i, n := range nodes {
		for j := range 3 {
			payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte("x"), Value: fmt.Appendf(nil, "%d.%d", i, j)})
			footprint, err := kv.Machine{}.Footprint(payload)
			require.NoError(t, err)
			id := epaxos.ProposalID(10*i + j)
			require.NoError(t, n.Propose(now, newRequest(id, epaxos.Request{Payload: payload}, footprint)))
			runUntilQuiet(t, nodes, now)
		}
	}
	for range 20 {
		now += 200 * time.Millisecond
		for _, n := range nodes {
			n.Tick(now)
		}
		runUntilQuiet(t, nodes, now)
	}
}

// runUntilQuiet runs turns of all replicas until there are no more messages.
func runUntilQuiet(t *testing.T, nodes []*replica.Node, now time.Duration) {
	t.Helper()
	for busy := true; busy; {
		busy = false
		for _, n := range nodes {
			for _, e := range runTurn(t, n, now) {
				busy = true
				header := wire.FrameHeader(n.LogPosition())
				nodes[e.To-1].Deliver(now, e.From, header, []epaxos.Message{e.Message})
			}
		}
	}
}

// checkSilentAfterDataLoss restarts replica 2 with a copy of its disk, and then requests votes and promises from it.
func checkSilentAfterDataLoss(t *testing.T, disk *recordingStore, hello wire.Hello) {
	t.Helper()
	n := newNodeOfThree(t, 2, disk)
	ask := func(now time.Duration) ([]epaxos.Envelope, error) {
		for slot := epaxos.Slot(1); slot <= 3; slot++ {
			id := epaxos.InstanceID{Epoch: 1, Replica: hello.Replica, Slot: slot}
			n.Deliver(now, hello.Replica, wire.FrameHeader(hello.LogPosition), []epaxos.Message{
				epaxos.Recover{ID: id, Ballot: epaxos.Ballot{Number: 9, Replica: hello.Replica}},
			})
		}
		n.Tick(now)
		return n.Save(now)
	}
	kept := disk.LastGroup()
	if messages, err := ask(10 * time.Second); err != nil || len(messages) > 0 {
		t.Fatalf("violation of promise: on probation, with %d groups of %d, the replica sends %v, %v",
			kept, hello.ReceiverLogPosition.Group, messages, err)
	}
	if err := n.HandleHello(11*time.Second, hello); err != nil && !errors.Is(err, replica.ErrDataLost) {
		t.Fatal(err)
	}
	messages, err := ask(12 * time.Second)
	if len(messages) > 0 || !errors.Is(err, replica.ErrDataLost) {
		t.Fatalf("violation of promise: with %d groups of the %d that replica %d has heard of, the replica sends %v, %v",
			kept, hello.ReceiverLogPosition.Group, hello.Replica, messages, err)
	}
}

// All replicas lose power, and the last synced write has been lost by one disk. A write must survive if it was
// confirmed earlier than the write-back interval. A newer one that was committed on the fast path must also survive,
// unless the disk belongs to the command leader under the optimised rules, or to another voter under the baseline rules
// (rule S8).
func TestPowerFailureWithLostSync(t *testing.T) {
	for _, e := range []int{0, 1} {
		for faulty := range 3 {
			for _, later := range []time.Duration{0, 200 * time.Millisecond} {
				leads := faulty == 0
				if later == 0 && leads != (e == 0) {
					continue
				}
				t.Run(fmt.Sprintf("e=%d,replica=%d,later=%v", e, faulty+1, later), func(t *testing.T) {
					c := newTestCluster(t, 3)
					c.reconfigure(0, func(m *wire.Members) { m.E = e })
					c.runFor(2 * time.Second)
					kept, last := c.stores[faulty].Clone(), c.stores[faulty].Clone()
					c.drop = func(m epaxos.Envelope) bool {
						if c.stores[faulty].LastGroup() > last.LastGroup() {
							kept, last = last, c.stores[faulty].Clone()
						}
						return e == 1 && m.To == 3
					}
					write := c.put(0, "k", "v")
					c.runFor(later)
					c.mustAnswer(write)
					c.restartWithLostSync(faulty, kept, last)
					read := c.read((faulty+1)%3, "k", wire.Linearizable, wire.ReadToken{})
					c.runFor(10 * time.Second)
					if got := c.resultValue(read); got != "v" {
						t.Errorf("violation of durability: the write is lost, the read shows %q", got)
					}
				})
			}
		}
	}
}

// restartWithLostSync restarts all replicas, one of them without its last group. If its peers notice this, the replica
// stays down.
func (c *testCluster) restartWithLostSync(faulty int, kept, last *memstore.Store) {
	if c.stores[faulty].LastGroup() > last.LastGroup() {
		kept = last
	}
	c.stores[faulty], c.drop = kept, nil
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	if _, err := c.nodes[faulty].Save(c.now); err != nil {
		c.nodes[faulty] = nil
	}
	c.runFor(10 * time.Second)
}
