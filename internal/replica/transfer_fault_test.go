package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// isolate disconnects a replica from all other replicas.
func (c *testCluster) isolate(id epaxos.ReplicaID) {
	c.drop = func(e epaxos.Envelope) bool { return e.To == id || e.From == id }
}

// newJoiningCluster creates a cluster whose fourth replica is about to join as a voter. It has to receive a large state
// in small chunks.
func newJoiningCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newTestCluster(t, 3)
	c.transfer = replica.TransferConfig{ChunkBytes: 25}
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	c.putKeys(60, "some value that takes a few bytes")
	member := c.addReplica()
	c.isolate(4)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) }))
	c.drop = nil
	return c
}

// checkJoined checks that the fourth replica has become a voter.
func (c *testCluster) checkJoined() {
	c.t.Helper()
	for range 5 {
		c.exchangeHellos()
		c.runFor(4 * time.Second)
	}
	if c.role(3) != replica.Voter || !c.nodes[3].ProbationOver() {
		c.t.Fatalf("violation of progress: it is a %v, admitted: %v; %+v", c.role(3), c.nodes[3].ProbationOver(),
			c.nodes[3].Status().Transfer)
	}
	id := c.put(3, "own", "value")
	c.runFor(2 * time.Second)
	c.mustAnswer(id)
	c.checkSameState(0, 1, 2, 3)
}

var errCrash = errors.New("simulated crash")

// crashingStore crashes a replica before or after one of the steps that change the store.
type crashingStore struct {
	*memstore.Store
	stepsUntilCrash int // steps until the crash
	crashAfterStep  bool
	stepCount       *int
}

func (m *crashingStore) step(change func() error) error {
	*m.stepCount++
	m.stepsUntilCrash--
	if m.stepsUntilCrash == 0 && !m.crashAfterStep {
		return errCrash
	}
	if err := change(); err != nil {
		return err
	}
	if m.stepsUntilCrash == 0 {
		return errCrash
	}
	return nil
}

func (m *crashingStore) Save(b storage.Batch) error {
	return m.step(func() error { return m.Store.Save(b) })
}

func (m *crashingStore) Stage(w []storage.Write, note []byte) error {
	return m.step(func() error { return m.Store.Stage(w, note) })
}

func (m *crashingStore) DropStaged() error { return m.step(m.Store.DropStaged) }

// If a replica crashes at any step of an installation, it must have either the old state or the new one. It must
// continue with the chunks that have already been staged (rule M10).
func TestCrashDuringInstall(t *testing.T) {
	for _, after := range []bool{false, true} {
		crashStep, steps := 1, 0
		for ; ; crashStep++ {
			c := newJoiningCluster(t)
			c.configs[3].Store = &crashingStore{Store: c.stores[3], stepsUntilCrash: crashStep, crashAfterStep: after, stepCount: &steps}
			c.start(3)
			if !c.runUntilCrash(3) {
				break
			}
			c.crash(3)
			checkAtomicInstall(t, c, crashStep)
			c.checkJoined()
			if took := c.nodes[3].Status().Transfer.Keys; crashStep > 8 && took > 45 {
				t.Errorf("killed at step %d, it took %d of 60 keys again", crashStep, took)
			}
		}
		if crashStep < 12 {
			t.Errorf("only %d steps", crashStep)
		}
	}
}

// runUntilCrash advances the time until a replica crashes.
func (c *testCluster) runUntilCrash(i int) (crashed bool) {
	c.t.Helper()
	for range 200 {
		c.exchangeHellos()
		for j, n := range c.nodes {
			if j != i {
				c.turn(j)
			} else if messages, err := n.Save(c.now); errors.Is(err, errCrash) {
				return true
			} else if _, err := n.Execute(c.now); errors.Is(err, errCrash) {
				return true
			} else {
				for _, e := range messages {
					c.nodes[e.To-1].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{e.Message})
				}
			}
			n.Tick(c.now)
		}
		c.now += 50 * time.Millisecond
	}
	return false
}

// checkAtomicInstall checks that the replica has all keys or none.
func checkAtomicInstall(t *testing.T, c *testCluster, step int) {
	t.Helper()
	got := dumpStore(t, c.stores[3])
	want := dumpInitialState(t, c.stores[0])
	if len(got) > 0 && !slices.Equal(got, want) {
		t.Fatalf("violation of durability: killed at step %d, it has %d keys of %d", step, len(got), len(want))
	}
	if (len(got) > 0) != (c.role(3) == replica.Voter) {
		t.Fatalf("violation of durability: killed at step %d, it has %d keys and is a %v", step, len(got), c.role(3))
	}
}

// dumpInitialState returns the state at the beginning of the epoch, from a replica that keeps it.
func dumpInitialState(t *testing.T, s *memstore.Store) (all []string) {
	t.Helper()
	if s.Held() == 0 {
		t.Fatal("violation of durability: the state with which the epoch began is not held")
	}
	err := s.Changes(0, s.Held(), nil, func(w storage.Write) error {
		all = append(all, fmt.Sprintf("%q=%x", w.Key, w.Value))
		return nil
	})
	require.NoError(t, err)
	return all
}

// If chunks are lost, duplicated or corrupted, the receiver must never install a state that differs from the one that
// was sent.
func TestCorruptChunksAreIgnored(t *testing.T) {
	clone := func(c epaxos.StateChunk) epaxos.StateChunk {
		c.Writes = slices.Clone(c.Writes)
		for i := range c.Writes {
			c.Writes[i].Key, c.Writes[i].Value = slices.Clone(c.Writes[i].Key), slices.Clone(c.Writes[i].Value)
		}
		return c
	}
	for name, corrupt := range map[string]func(c *epaxos.StateChunk){
		"a value is changed":  func(c *epaxos.StateChunk) { c.Writes[0].Value = append(c.Writes[0].Value, 1) },
		"a key is changed":    func(c *epaxos.StateChunk) { c.Writes[len(c.Writes)-1].Key[1] ^= 1 },
		"a key is missing":    func(c *epaxos.StateChunk) { c.Writes = c.Writes[:len(c.Writes)-1] },
		"two are exchanged":   func(c *epaxos.StateChunk) { slices.Reverse(c.Writes) },
		"one comes twice":     func(c *epaxos.StateChunk) { c.Writes = append(c.Writes, c.Writes[len(c.Writes)-1]) },
		"it claims to be all": func(c *epaxos.StateChunk) { c.Last = true },
		"it is not the last":  func(c *epaxos.StateChunk) { c.Last = !c.Last },
		"the epoch is later":  func(c *epaxos.StateChunk) { c.Epoch++ },
		"no beginning":        func(c *epaxos.StateChunk) { c.EpochStart = false },
		"of another group":    func(c *epaxos.StateChunk) { c.AtGroup++ },
		"deletes":             func(c *epaxos.StateChunk) { c.Writes[0].Delete = true },
		"another sum":         func(c *epaxos.StateChunk) { c.Checksum++ },
		"behind another key":  func(c *epaxos.StateChunk) { c.AfterKey = append(slices.Clone(c.AfterKey), 7) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newJoiningCluster(t)
			corrupted := 0
			var seen []epaxos.StateChunk
			c.drop = func(e epaxos.Envelope) bool {
				chunk, ok := e.Message.(epaxos.StateChunk)
				if !ok || len(chunk.Writes) == 0 || corrupted >= 40 {
					return false
				}
				seen = append(seen, chunk)
				corrupted++
				bad := clone(chunk)
				corrupt(&bad)
				for _, m := range []epaxos.StateChunk{bad, seen[corrupted/2]} { // and a copy of an older one
					c.nodes[3].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{m})
				}
				return corrupted%2 == 0
			}
			c.checkJoined()
			if corrupted < 10 {
				t.Errorf("only %d were corrupted", corrupted)
			}
		})
	}
}

// The staged state must be verified before it is installed, in case the disk has corrupted it.
func TestStagedStateIsReadBack(t *testing.T) {
	c := newJoiningCluster(t)
	flips := 1
	c.configs[3].Store = &corruptingStore{Store: c.stores[3], flipsLeft: &flips}
	c.start(3)
	c.checkJoined()
	if flips != 0 {
		t.Errorf("%d were not flipped", flips)
	}
}

// corruptingStore is a store that sometimes stages different data.
type corruptingStore struct {
	*memstore.Store
	flipsLeft *int
}

func (f *corruptingStore) Stage(writes []storage.Write, note []byte) error {
	if decoded, err := wire.DecodeStagingProgress(note); err == nil && !decoded.Complete && *f.flipsLeft > 0 && len(writes) > 0 {
		*f.flipsLeft--
		writes = slices.Clone(writes)
		writes[0].Value = append(slices.Clone(writes[0].Value), 'x')
	}
	return f.Store.Stage(writes, note)
}

// If the source crashes during a transfer, it must be replaced with another one.
func TestCrashedSourceIsReplaced(t *testing.T) {
	c := newJoiningCluster(t)
	c.transfer = replica.TransferConfig{ChunkBytes: 300, BytesPerSecond: 1000}
	for i := range 3 {
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	c.exchangeHellos()
	c.runFor(2 * time.Second)
	status := c.nodes[3].Status().Transfer
	if status.Source == 0 || status.Bytes == 0 {
		t.Fatalf("the test shows nothing: %+v", status)
	}
	c.nodes[status.Source-1] = nil
	for range 30 {
		c.exchangeHellos()
		c.runFor(2 * time.Second)
	}
	if c.role(3) != replica.Voter {
		t.Fatalf("violation of progress: a %v; %+v", c.role(3), c.nodes[3].Status().Transfer)
	}
	c.start(int(status.Source) - 1)
	c.checkJoined()
}

// If the source is restarted, the transfer must continue, because the store still holds the state.
func TestTransferResumesAfterSourceRestart(t *testing.T) {
	c := newJoiningCluster(t)
	c.transfer = replica.TransferConfig{ChunkBytes: 300, BytesPerSecond: 2000}
	for range 100 {
		for i := range 3 {
			c.crash(i)
		}
		c.exchangeHellos()
		c.runFor(200 * time.Millisecond)
	}
	if c.role(3) != replica.Voter {
		t.Fatalf("violation of progress: a %v; %+v", c.role(3), c.nodes[3].Status().Transfer)
	}
	c.checkJoined()
}

// A full disk must delay an installation at any step, but have no other effect.
func TestFullDiskDelaysInstall(t *testing.T) {
	c := newJoiningCluster(t)
	for k := range 60 {
		c.stores[3].SetFull(k%3 > 0)
		c.exchangeHellos()
		c.runFor(100 * time.Millisecond)
	}
	c.stores[3].SetFull(false)
	c.checkJoined()
}

// dropChunksAfter returns a filter that counts the chunks in seen, and drops all but the first limit.
func dropChunksAfter(seen *int, limit int) func(e epaxos.Envelope) bool {
	return func(e epaxos.Envelope) bool {
		if _, part := e.Message.(epaxos.StateChunk); part {
			*seen++
			return *seen > limit
		}
		return false
	}
}

// The store can need seconds for a chunk. Meanwhile, the source must serve its clients, and the receiver must wait.
func TestSlowChunksDelayNobodyElse(t *testing.T) {
	c := newTestCluster(t, 3)
	var reads []func()
	c.transfer = replica.TransferConfig{
		ChunkBytes: 1000, InBackground: func(read, done func()) { reads = append(reads, func() { read(); done() }) },
	}
	c.restartAll(0)
	c.putKeys(30, "some value that takes a few bytes")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) }))
	c.exchangeHellos()
	for chunks := 0; c.role(3) != replica.Voter; chunks++ {
		id := c.put(0, "meanwhile", "value")
		c.runFor(time.Minute)
		c.mustAnswer(id)
		require.Len(t, reads, chunks+1, "violation of progress: the transfer has started over, or reads in a turn")
		require.Less(t, chunks, 10)
		reads[chunks]()
		c.runFor(time.Second)
	}
	c.checkJoined()
}

func TestSourceWhoseReadHangsIsReplaced(t *testing.T) {
	c, readCount := newTestCluster(t, 3), 0
	c.transfer.InBackground = func(read, done func()) {
		readCount++
		if readCount > 1 {
			read()
			done()
		}
	}
	c.restartAll(0)
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) }))
	c.exchangeHellos()
	c.runFor(7 * time.Minute)
	c.checkJoined()
}
