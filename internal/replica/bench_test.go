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
	"github.com/epaxos/epaxos/storage"
)

// nullStore discards all writes, so that the benchmark does not include the time of a store.
type nullStore struct {
	storage.Store // not used

	lastGroup uint64
	state     map[string][]byte
}

func (s *nullStore) BatchBytesMax() int { return 4 << 20 }
func (s *nullStore) LastGroup() uint64  { return s.lastGroup }
func (s *nullStore) Held() uint64       { return 0 }
func (s *nullStore) Kept() uint64       { return 0 }
func (s *nullStore) StateBytes() uint64 { return 0 }

func (s *nullStore) Staged() ([]byte, error) { return nil, nil }

// benchCluster is a cluster whose messages are delivered immediately.
type benchCluster struct {
	nodes        []*replica.Node
	lastProposal epaxos.ProposalID
	answerCount  int
}

func newBenchCluster(tb testing.TB, replicas int) *benchCluster {
	var ids []epaxos.ReplicaID
	for i := range replicas {
		ids = append(ids, epaxos.ReplicaID(i+1))
	}
	p := &benchCluster{}
	for _, id := range ids {
		config := configOf(id, &nullStore{state: map[string][]byte{}}, replicas)
		config.WriteBackDelay = 100 * time.Millisecond
		n, err := replica.New(config)
		require.NoError(tb, err)
		p.nodes = append(p.nodes, n)
	}
	for i, a := range p.nodes {
		for j, b := range p.nodes {
			if i != j {
				require.NoError(tb, b.HandleHello(0, a.Hello(ids[j])))
			}
		}
	}
	return p
}

// runPutRound proposes a batch of puts at each node and runs turns until all of them have a result.
func (p *benchCluster) runPutRound(tb testing.TB, now time.Duration, batch int, value []byte) {
	want := p.answerCount + batch*len(p.nodes)
	for i, n := range p.nodes {
		for j := range batch {
			payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "c%d-%d", i, j), Value: value})
			footprint, err := kv.Machine{}.Footprint(payload)
			require.NoError(tb, err)
			p.lastProposal++
			require.NoError(tb, n.Propose(now, newRequest(p.lastProposal, epaxos.Request{Payload: payload}, footprint)))
		}
	}
	for p.answerCount < want {
		p.turn(tb, now)
	}
}

// turn runs one turn of each node and delivers its messages, using the same encoding as on the network.
func (p *benchCluster) turn(tb testing.TB, now time.Duration) {
	for i, n := range p.nodes {
		messages, err := n.Save(now)
		require.NoError(tb, err)
		frames := make([][]byte, len(p.nodes))
		for _, e := range messages {
			frames[e.To-1] = wire.AppendMessage(frames[e.To-1], e.Message)
		}
		answers, err := n.Execute(now)
		require.NoError(tb, err)
		p.answerCount += len(answers)
		for to, frame := range frames {
			if frame == nil {
				continue
			}
			header, decoded, err := wire.DecodeFrame(append(wire.AppendFrameHeader(nil, wire.FrameHeader{}), frame...))
			require.NoError(tb, err)
			p.nodes[to].Deliver(now, epaxos.ReplicaID(i+1), header, decoded)
		}
	}
}

// BenchmarkPut measures the CPU time of one put on all replicas together. This includes the protocol, execution,
// state machine and encodings, but no disks, sockets or clients.
func BenchmarkPut(b *testing.B) {
	for _, replicas := range []int{3, 5} {
		b.Run(fmt.Sprintf("replicas=%d", replicas), func(b *testing.B) {
			p := newBenchCluster(b, replicas)
			value := make([]byte, 64)
			now := time.Second
			b.ReportAllocs()
			for p.answerCount < b.N {
				p.runPutRound(b, now, 128, value)
				now += 5 * time.Millisecond
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(p.answerCount), "ns/put")
		})
	}
}

func (s *nullStore) Save(batch storage.Batch) error {
	s.lastGroup++
	for _, w := range batch.Writes {
		s.state[string(w.Key)] = w.Value
	}
	return nil
}

func (s *nullStore) Get(key []byte) ([]byte, bool, error) {
	value, found := s.state[string(key)]
	return value, found, nil
}

func (s *nullStore) Scan(storage.Scan, storage.Visitor) (storage.ScanResult, error) {
	return storage.ScanResult{}, nil
}

func (s *nullStore) Groups(func(uint64, []byte) error) error { return nil }

func (s *nullStore) Head(key []byte) ([]byte, int, bool, error) {
	value, found := s.state[string(key)]
	return value, len(value), found, nil
}
