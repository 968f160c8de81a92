package wan

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeClock is a clock and an alarm that a test can control.
type fakeClock struct {
	mu     sync.Mutex
	now    time.Time
	dueAt  time.Time // zero if it is not set
	wakes  chan struct{}
	closed chan struct{}
}

func newFakeClock() *fakeClock {
	return &fakeClock{now: time.Unix(1000, 0), wakes: make(chan struct{}, 1), closed: make(chan struct{})}
}

func (m *fakeClock) time() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.now
}

func (m *fakeClock) set(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dueAt = m.now.Add(d)
	m.fire()
}

func (m *fakeClock) advance(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.now = m.now.Add(d)
	m.fire()
}

func (m *fakeClock) fire() {
	if !m.dueAt.IsZero() && !m.dueAt.After(m.now) {
		m.dueAt = time.Time{}
		select {
		case m.wakes <- struct{}{}:
		default:
		}
	}
}

func (m *fakeClock) wait() bool {
	select {
	case <-m.wakes:
		return true
	case <-m.closed:
		return false
	}
}

func (m *fakeClock) close() error {
	close(m.closed)
	return nil
}

// listenWithFakeClock is like Listen, with a manual clock.
func listenWithFakeClock(t *testing.T, em *Emulator, site int) (*Conn, *fakeClock) {
	t.Helper()
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	clock := newFakeClock()
	c := newConn(em, site, socket, clock)
	c.now = clock.time
	require.NoError(t, em.Register(c.localAddr, site))
	go c.deliverLoop()
	t.Cleanup(func() { c.Close() })
	return c, clock
}

func newEmulator(t testing.TB) *Emulator {
	t.Helper()
	p, err := Named("wan5")
	require.NoError(t, err)
	em, err := New(p, 1)
	require.NoError(t, err)
	return em
}

func write(t testing.TB, from *Conn, to net.PacketConn, text string) {
	t.Helper()
	if n, err := from.WriteTo([]byte(text), to.LocalAddr()); err != nil || n != len(text) {
		t.Fatalf("wrote %d bytes: %v", n, err)
	}
}

func read(t testing.TB, at net.PacketConn) string {
	t.Helper()
	require.NoError(t, at.SetReadDeadline(time.Now().Add(20*time.Second)))
	b := make([]byte, 2048)
	n, _, err := at.ReadFrom(b)
	require.NoError(t, err)
	return string(b[:n])
}

func (c *Conn) inFlight() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.queue.packets)
}

func TestDatagramsArriveAfterHalfOfTheRoundTrip(t *testing.T) {
	em := newEmulator(t)
	va, clock := listenWithFakeClock(t, em, 0)
	ca, _ := listenWithFakeClock(t, em, 1)
	jp, _ := listenWithFakeClock(t, em, 3)
	write(t, va, jp, "to JP") // 76.2 ms
	write(t, va, ca, "to CA") // 29.95 ms, so it overtakes
	clock.advance(29_949 * time.Microsecond)
	if got := va.inFlight(); got != 2 {
		t.Fatalf("%d datagrams in flight before any is due", got)
	}
	clock.advance(time.Microsecond)
	if got := read(t, ca); got != "to CA" {
		t.Fatalf("CA received %q", got)
	}
	if got := va.inFlight(); got != 1 {
		t.Fatalf("%d datagrams in flight when one is due", got)
	}
	clock.advance(46_250 * time.Microsecond)
	if got := read(t, jp); got != "to JP" {
		t.Fatalf("JP received %q", got)
	}
}

func TestALinkKeepsOrderWithoutJitter(t *testing.T) {
	em := newEmulator(t)
	va, clock := listenWithFakeClock(t, em, 0)
	eu, _ := listenWithFakeClock(t, em, 4)
	for i := range 50 {
		write(t, va, eu, fmt.Sprint(i))
	}
	clock.advance(time.Second)
	for i := range 50 {
		if got := read(t, eu); got != fmt.Sprint(i) {
			t.Fatalf("datagram %d is %q", i, got)
		}
	}
}

func TestUnknownAddressesAndSameSiteAreNotDelayed(t *testing.T) {
	em := newEmulator(t)
	va, _ := listenWithFakeClock(t, em, 0)
	neighbour, _ := listenWithFakeClock(t, em, 0)
	stranger, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	defer stranger.Close()
	write(t, va, stranger, "hello stranger")
	write(t, va, neighbour, "hello neighbour")
	if got := read(t, stranger) + "," + read(t, neighbour); got != "hello stranger,hello neighbour" {
		t.Fatal(got)
	}
}

func TestCutDropsWhatIsInFlight(t *testing.T) {
	em := newEmulator(t)
	va, clock := listenWithFakeClock(t, em, 0)
	ca, _ := listenWithFakeClock(t, em, 1)
	must := func(err error) {
		t.Helper()
		require.NoError(t, err)
	}
	write(t, va, ca, "in flight")
	must(em.Cut(0, 1, true))
	write(t, va, ca, "after the cut")
	clock.advance(time.Second)
	for em.Stats().Cut < 2 {
		time.Sleep(time.Millisecond)
	}
	must(em.Cut(0, 1, false))
	must(em.SetDown(1, true))
	write(t, va, ca, "to a site that is down")
	must(em.SetDown(1, false))
	write(t, va, ca, "whole again")
	clock.advance(time.Second)
	if got := read(t, ca); got != "whole again" {
		t.Fatalf("CA received %q", got)
	}
	if got := em.Stats(); got != (Stats{Sent: 4, Cut: 3}) {
		t.Fatalf("stats %+v", got)
	}
}

func TestACutOneWayLetsTheOtherPass(t *testing.T) {
	em := newEmulator(t)
	va, there := listenWithFakeClock(t, em, 0)
	ca, back := listenWithFakeClock(t, em, 1)
	require.NoError(t, em.CutOneWay(0, 1, true))
	write(t, va, ca, "cut")
	write(t, ca, va, "answer")
	back.advance(time.Second)
	if got := read(t, va); got != "answer" {
		t.Fatalf("VA received %q", got)
	}
	require.NoError(t, em.CutOneWay(0, 1, false))
	write(t, va, ca, "whole again")
	there.advance(time.Second)
	if got := read(t, ca); got != "whole again" {
		t.Fatalf("CA received %q", got)
	}
	if got := em.Stats(); got != (Stats{Sent: 3, Cut: 1}) {
		t.Fatalf("stats %+v", got)
	}
}

func TestADuplicateArrivesTwice(t *testing.T) {
	em := newEmulator(t)
	va, clock := listenWithFakeClock(t, em, 0)
	ca, _ := listenWithFakeClock(t, em, 1)
	require.NoError(t, em.SetLink(0, 1, Link{Duplicate: 1}))
	write(t, va, ca, "twice")
	clock.advance(time.Second)
	if first, second := read(t, ca), read(t, ca); first != "twice" || second != "twice" {
		t.Fatalf("CA received %q and %q", first, second)
	}
	if got := em.Stats(); got != (Stats{Sent: 1, Duplicated: 1}) {
		t.Fatalf("stats %+v", got)
	}
}

func TestTheSeedDeterminesLossAndJitter(t *testing.T) {
	p, err := Named("wan3")
	require.NoError(t, err)
	addr := netip.MustParseAddrPort("127.0.0.1:1000")
	draws := func(seed uint64) (all []time.Duration, lost int) {
		em, err := New(p, seed)
		require.NoError(t, err)
		require.NoError(t, em.SetLinks(Link{Loss: 0.1, Jitter: 5 * time.Millisecond}))
		require.NoError(t, em.Register(addr, 2))
		for range 2000 {
			_, f := em.route(0, addr, 1, time.Time{})
			delay := f.delays[0]
			if f.copyCount == 0 {
				lost++
			} else if extra := delay - p.OneWay(0, 2); extra < 0 || extra >= 5*time.Millisecond {
				t.Fatalf("jitter of %v", extra)
			}
			all = append(all, delay)
		}
		return all, lost
	}
	first, lost := draws(7)
	again, _ := draws(7)
	other, _ := draws(8)
	if fmt.Sprint(first) != fmt.Sprint(again) {
		t.Error("the same seed gave different results")
	}
	if fmt.Sprint(first) == fmt.Sprint(other) {
		t.Error("different seeds gave the same result")
	}
	if lost < 140 || lost > 260 {
		t.Errorf("lost %d of 2000 at 10 %%", lost)
	}
}

func TestBandwidthIsLimited(t *testing.T) {
	em := newEmulator(t)
	addr, now := netip.MustParseAddrPort("127.0.0.1:1000"), time.Unix(1000, 0)
	require.NoError(t, em.Register(addr, 1))
	require.NoError(t, em.SetLinks(Link{BitsPerSecond: 8_000_000}))
	profile := em.Profile()
	for wait := time.Millisecond; wait <= BufferTime+time.Millisecond; wait += time.Millisecond {
		_, d := em.route(0, addr, 1000, now)
		require.Equal(t, delivery{1, [2]time.Duration{profile.OneWay(0, 1) + wait}}, d)
	}
	_, d := em.route(0, addr, 1000, now)
	require.Zero(t, d.copyCount, "the buffer is full")
	_, d = em.route(0, addr, 1000, now.Add(time.Millisecond))
	require.Equal(t, 1, d.copyCount)
	require.EqualValues(t, 53_000, em.BytesSent())
}

func TestQueueIsBounded(t *testing.T) {
	var q queue
	full := make([]byte, QueueBytesMax/4)
	for i := range 4 {
		if _, ok := q.push(packet{payload: full}); !ok {
			t.Fatalf("packet %d does not fit", i)
		}
	}
	if _, ok := q.push(packet{payload: []byte{1}}); ok {
		t.Fatal("a full queue accepted another packet")
	}
	if _, ok := q.popDue(time.Unix(0, 0)); !ok {
		t.Fatal("the queue is empty")
	}
	if _, ok := q.push(packet{payload: []byte{1}}); !ok {
		t.Fatal("no room after taking a packet")
	}
}

func TestInvalidArguments(t *testing.T) {
	em := newEmulator(t)
	for name, err := range map[string]error{
		"unknown site":          em.SetDown(5, true),
		"negative site":         em.Cut(0, -1, true),
		"loss above one":        em.SetLink(0, 1, Link{Loss: 1.1}),
		"negative probability":  em.SetLink(0, 1, Link{Duplicate: -0.1}),
		"unknown site of a cut": em.CutOneWay(0, 5, true),
		"negative jitter":       em.SetLink(0, 1, Link{Jitter: -1}),
	} {
		if err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := em.Listen(0, "udp", "0.0.0.0:0"); err == nil {
		t.Error("listened on an unspecified address")
	}
	c, err := em.Listen(0, "udp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, c.Close())
	if _, err := c.WriteTo([]byte("x"), c.LocalAddr()); err == nil {
		t.Error("no error from writing to a closed connection")
	}
	if err := c.Close(); err == nil {
		t.Error("no error from closing twice")
	}
	if _, found := em.sites[c.localAddr]; found {
		t.Error("the address of a closed connection is still known")
	}
}

// BenchmarkLateness measures how late datagrams arrive if we use the system's own timers and a round trip of 60 ms.
func BenchmarkLateness(b *testing.B) {
	em := newEmulator(b)
	var ends [2]*Conn
	for site := range ends {
		c, err := em.Listen(site, "udp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		defer c.Close()
		ends[site] = c
	}
	payload := bytes.Repeat([]byte{1}, 1200)
	buffer := make([]byte, 2048)
	var late time.Duration
	count := 0
	for b.Loop() {
		start := time.Now()
		if _, err := ends[0].WriteTo(payload, ends[1].LocalAddr()); err != nil {
			b.Fatal(err)
		}
		if _, _, err := ends[1].ReadFrom(buffer); err != nil {
			b.Fatal(err)
		}
		late += time.Since(start) - em.profile.OneWay(0, 1)
		count++
	}
	b.ReportMetric(float64(late.Microseconds())/float64(count), "us-late")
}
