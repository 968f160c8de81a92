package transport

import (
	"encoding/binary"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/verification/longtest"
)

// flow sends numbered bodies from replica 1 to replica 2 in virtual time. It checks that none arrives twice, and that
// no barrier overtakes an earlier body.
type flow struct {
	t        *testing.T
	one, two *replica
	network  *fakeNet

	mu           sync.Mutex
	sent         []sentBody
	arrivedBytes int
	delays       [classCount][]time.Duration
}

type sentBody struct {
	class   Class
	at      time.Time
	arrived bool
}

func startFlow(t *testing.T, link fakeLink) *flow {
	cluster, network := newFakeCluster(t, 2)
	f := &flow{t: t, network: network}
	// The receiver must listen before the sender dials. If it began between the two datagrams of the sender's
	// ClientHello, the link would seem to lose packets at random.
	f.two = cluster.startFake(network, 2, func(c *Config) { c.Receive = f.receive })
	f.one = cluster.startFake(network, 1, nil)
	<-f.one.peerUps
	network.setLink(link)
	return f
}

func (f *flow) send(class Class, bytes int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	body := make([]byte, bytes)
	binary.BigEndian.PutUint32(body, uint32(len(f.sent)))
	f.sent = append(f.sent, sentBody{class: class, at: time.Now()})
	require.True(f.t, f.one.Send(2, Flow{Class: class}, body))
}

func (f *flow) receive(_ epaxos.ReplicaID, body []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	number := binary.BigEndian.Uint32(body)
	b := &f.sent[number]
	if b.arrived {
		f.t.Errorf("body %d arrives twice", number)
	}
	if b.class == Barrier && slices.ContainsFunc(f.sent[:number], func(e sentBody) bool { return !e.arrived && e.class != Bulk }) {
		f.t.Errorf("barrier %d overtakes an earlier body", number)
	}
	b.arrived = true
	f.arrivedBytes += len(body)
	f.delays[b.class] = append(f.delays[b.class], time.Since(b.at))
}

// saturate keeps a backlog in a class, beside a few short bodies of the others. It returns the bytes per second.
func (f *flow) saturate(class Class, duration time.Duration) int {
	f.mu.Lock()
	f.arrivedBytes, f.delays = 0, [classCount][]time.Duration{}
	f.mu.Unlock()
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		for f.one.QueuedBytes(2, Flow{Class: class}) < 512<<10 {
			f.send(class, 100_000)
		}
		f.send(Control, 50)
		f.send(Small, 500)
		f.send(Barrier, 20)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return int(float64(f.arrivedBytes) / duration.Seconds())
}

func (f *flow) medianDelay(class Class) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(slices.Values(f.delays[class]))[len(f.delays[class])/2]
}

func (f *flow) lanes() int { return f.one.status(f.t, 2).Lanes }

func (f *flow) requireAllArrived() {
	f.mu.Lock()
	defer f.mu.Unlock()
	require.Equal(f.t, -1, slices.IndexFunc(f.sent, func(b sentBody) bool { return !b.arrived }), "a lost body")
}

func TestLanesComeAndGoWithoutLosingBodies(t *testing.T) {
	longtest.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startFlow(t, fakeLink{loss: 0.01})
		for range 2 { // the second time, the lane numbers are used again
			f.saturate(Large, 6*time.Second)
			rate := f.saturate(Large, 2*time.Second)
			s := f.one.status(t, 2)
			require.Equal(t, LanesMax, s.Lanes)
			require.Greater(t, rate, 1_500_000, "one lane carries about 200 kB/s")
			require.InDelta(t, 0.01, s.LossRatio, 0.008)
			require.NotZero(t, s.PacketsLost)
			for i := 0; f.lanes() > 1; i++ {
				require.Less(t, i, 600, "unused lanes stay open")
				f.send(Small, 50)
				f.send(Barrier, 20)
				time.Sleep(200 * time.Millisecond)
			}
		}
		time.Sleep(10 * time.Second)
		f.requireAllArrived()
		require.Empty(t, f.one.peerDowns)
	})
}

// A moment of delay ends the slow start of a connection for good, although nothing is lost.
func TestLanesMakeUpForAnEarlyEndOfSlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFlow(t, fakeLink{0, 50e3, 5 * time.Second})
		f.send(Large, 60_000)
		time.Sleep(2 * time.Second)
		f.network.setLink(fakeLink{0, 5e6, 50 * time.Millisecond})
		f.saturate(Large, 3*time.Second)
		require.Greater(t, f.saturate(Large, 2*time.Second), 2_500_000)
	})
}

func TestShortBodiesHardlyWaitOnAFullLink(t *testing.T) {
	for _, class := range []Class{Large, Bulk} {
		synctest.Test(t, func(t *testing.T) {
			link := fakeLink{bytesPerSecond: 1 << 20, queueDelayMax: 50 * time.Millisecond}
			f := startFlow(t, link)
			f.saturate(class, 3*time.Second)
			require.Greater(t, f.saturate(class, 5*time.Second), link.bytesPerSecond*8/10)
			// The backlog in our queue would take 500 ms.
			require.Less(t, f.medianDelay(Control), oneWayDelay+link.queueDelayMax+20*time.Millisecond)
			require.Less(t, f.medianDelay(Small), oneWayDelay+link.queueDelayMax+20*time.Millisecond)
		})
	}
}

func TestLanesAreGivenUpWhenTheLinkIsFull(t *testing.T) {
	longtest.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startFlow(t, fakeLink{loss: 0.01})
		f.saturate(Large, 6*time.Second)
		require.Equal(t, LanesMax, f.lanes())
		f.network.setLink(fakeLink{bytesPerSecond: 200 << 10, queueDelayMax: 200 * time.Millisecond})
		f.saturate(Large, 2*unusedLaneTimeout)
		require.LessOrEqual(t, f.lanes(), 2)
	})
}

func TestAnOutageDropsTheBacklog(t *testing.T) {
	longtest.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startFlow(t, fakeLink{loss: 0.01})
		f.saturate(Bulk, 3*time.Second)
		require.Greater(t, f.lanes(), 1)
		f.network.setLink(fakeLink{loss: 1})
		f.send(Bulk, 4<<20)
		<-f.one.peerDowns
		s := f.one.status(t, 2)
		require.True(t, s.QueueBytes == 0 && s.Lanes == 0 && s.FramesDropped > 0, "%+v", s)
		f.mu.Lock()
		for i := range f.sent {
			f.sent[i].class = Bulk // they may be lost, so barriers need not wait for them
		}
		f.mu.Unlock()
		f.network.setLink(fakeLink{})
		<-f.one.peerUps
		f.saturate(Large, time.Second)
		require.NotZero(t, f.medianDelay(Barrier))
	})
}

// rawGroup is a lane group whose frames a test writes. It is dialed to replica 1 in the name of replica 2.
type rawGroup struct {
	*rawDialer
	cluster *testCluster
	conns   [LanesMax]*quic.Conn
	streams [LanesMax]*quic.Stream
}

func newRawGroup(t *testing.T, cluster *testCluster, network *fakeNet, addr string) *rawGroup {
	d := &rawDialer{t: t, quic: &quic.Transport{Conn: network.listen(addr)}}
	t.Cleanup(func() { d.quic.Close() })
	return &rawGroup{rawDialer: d, cluster: cluster}
}

// greet dials a lane and sends its hello.
func (g *rawGroup) greet(group uint64, lane int) {
	g.conns[lane] = g.dial(g.cluster, 1, g.cluster.identities.Replicas[1], identity.PeerProtocol)
	g.streams[lane] = g.send(g.conns[lane], appendHello(nil, hello{laneGroupID: group, lane: lane, route: g.cluster.route(2, 1)}))
}

func (g *rawGroup) open(group uint64, lanes ...int) {
	for _, lane := range lanes {
		g.greet(group, lane)
		_, err := readHello(newFrameReader(g.streams[lane], helloFrameBytesMax))
		require.NoError(g.t, err)
	}
}

// write sends frames, and lets virtual time pass until they have arrived.
func (g *rawGroup) write(lane int, frames ...[]byte) {
	_, err := g.streams[lane].Write(slices.Concat(frames...))
	require.NoError(g.t, err)
	time.Sleep(4 * oneWayDelay)
}

func dataFrame(body string) []byte { return appendFrame(nil, frameData, []byte(body)) }

func TestBarrierWaitsForOtherLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		g := newRawGroup(t, cluster, network, "192.0.2.1:1")
		g.open(7, 0, 1, 2)
		g.write(0, pieceFrame(1, 0, 4, "ab"), appendBarrier(nil, &laneCounts{1, 1}), dataFrame("barrier"))
		g.write(2, dataFrame("later"))
		g.write(1, pieceFrame(1, 2, 4, "cd"))
		for _, want := range []string{"later", "abcd", "barrier"} {
			require.Equal(t, want, (<-one.received).body)
		}
		g.write(1, appendBarrier(nil, &laneCounts{5: 1}), dataFrame("never"))
		one.Close()
		require.Empty(t, one.received)
	})
}

func TestABrokenLaneEndsItsGroup(t *testing.T) {
	for name, breakLane := range map[string]func(*rawGroup){
		"it is closed":       func(g *rawGroup) { closeConn(g.conns[1], CloseTimeout, "") },
		"it ends in a frame": func(g *rawGroup) { g.write(1, dataFrame("x")[:3]); g.streams[1].Close() },
		"it is opened again": func(g *rawGroup) { g.greet(7, 1) },
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster, network := newFakeCluster(t, 2)
			one := cluster.startFake(network, 1, nil)
			g := newRawGroup(t, cluster, network, "192.0.2.1:1")
			g.open(7, 0, 1, 2)
			g.streams[2].Close()
			require.Equal(t, CloseIdle, g.awaitClose(g.conns[2]).Code)
			g.greet(8, 2)
			require.Equal(t, CloseSuperseded, g.awaitClose(g.conns[2]).Code, "a lane of another group")
			g.write(0, pieceFrame(1, 0, 4, "ab"))
			breakLane(g)
			require.Equal(t, CloseLaneFailed, g.awaitClose(g.conns[0]).Code, name)
			one.Close()
			require.Zero(t, one.peerTable.Load().peers[2].receiver.reassembler.usedBytes, name)
		})
	}
}

// TestHelloCoversAllLanesOfThePreviousProcess checks the order that rule S8 needs.
func TestHelloCoversAllLanesOfThePreviousProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		events, release := make(chan string, 10), make(chan struct{})
		cluster.startFake(network, 1, func(c *Config) {
			c.Hello = func(epaxos.ReplicaID) []byte { events <- "hello"; return []byte("hi") }
			c.Receive = func(_ epaxos.ReplicaID, body []byte) { <-release; events <- string(body) }
		})
		old, restarted := newRawGroup(t, cluster, network, "192.0.2.1:1"), newRawGroup(t, cluster, network, "192.0.2.1:2")
		old.open(7, 0, 3)
		old.write(3, dataFrame("in time"), dataFrame("too late"))
		restarted.greet(8, 0)
		for _, lane := range []int{0, 3} {
			require.Equal(t, CloseSuperseded, old.awaitClose(old.conns[lane]).Code)
		}
		close(release)
		restarted.write(0, dataFrame("new"))
		for _, want := range []string{"hello", "in time", "hello", "new"} {
			require.Equal(t, want, <-events)
		}
	})
}
