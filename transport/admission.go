package transport

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/framemeter"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/timeslice"
)

const (
	// DefaultHandshakesMax is the default for Config.HandshakesMax.
	DefaultHandshakesMax = 1280
	// HandshakeBytes is about the most that a caller can make a handshake allocate. While one waits, quic-go queues
	// 256 packets for it, even if they are invalid. After the handshake, it has fewer, and about quicFrameBytesMax. If
	// garbage surrounds these objects, their pages can take several times as much (docs/limits.md).
	HandshakeBytes = 400 << 10
)

const (
	// handshakeInterval is the least mean time between key exchanges. Each takes about a millisecond of processor time.
	handshakeInterval = 2500 * time.Microsecond
	// slowHandshakeInterval is a further wait for the handshakes that may be those of Config.PausedUser.
	slowHandshakeInterval = 9 * handshakeInterval
	// handshakeBackoffMax limits the time that awaitTurn adds to handshakeInterval if the processors are busy. Without a
	// limit, a pause of the whole process would delay the next handshake by as much again.
	handshakeBackoffMax = 100 * time.Millisecond
	// largeHandshakesMax limits the handshakes with large certificates, all of which may be parsed at the same moment.
	largeHandshakesMax = 48
	// handshakeWaitMax is how long a handshake may wait for one step. Its caller is about to give up by then.
	handshakeWaitMax = handshakeIdleTimeout / 2
)

// errTooManyHandshakes contains the alert for clientproto.HandshakeAborted. Otherwise, crypto/tls could tell the caller
// that its certificate is bad, and it would not try again.
var errTooManyHandshakes = fmt.Errorf("too many handshakes at the same time: %w",
	tls.AlertError(clientproto.HandshakeAborted&0xff))

// admission limits the connections that no other limit counts yet. It prevents strangers from using up our memory, and
// a single address from using up the limit for all.
type admission struct {
	mu                   sync.Mutex
	verifiedHandshakes   handshakeCounter
	unverifiedHandshakes handshakeCounter
	largeHandshakes      handshakeCounter // these also count for one of the others
	refusedCount         uint64

	turn       chan struct{} // a semaphore for the handshake that starts next; it guards nextTurnAt
	nextTurnAt time.Time
	yield      func()        // runtime.Gosched, except in tests
	pausedUser func() string // see Config.PausedUser; may be nil
	slowTurn   chan struct{} // a semaphore for the handshake that waits for slowHandshakeInterval

	// These are semaphores for the handshakes whose certificates are being verified, with and without intermediates.
	verifyingChain, verifyingLeaf chan struct{}
	closing                       chan struct{} // a semaphore, see awaitClosingTurn
}

// handshakeCounter counts the handshakes in progress.
type handshakeCounter struct {
	limit    int
	total    int
	bySource map[netip.Addr]sourceHandshakes
}

type sourceHandshakes struct {
	count int
	// These semaphores let only one handshake of the source wait for each of those in admission.
	turn, verifyingChain, verifyingLeaf chan struct{}

	timeSlice  *timeslice.Slice               // their connections keep it until they are served
	lastCaller *atomic.Pointer[identity.Name] // of the last one that has completed, if any
}

// hasRoom reports whether a source is allowed to start another handshake. It must have fewer handshakes than there are
// free slots. Since each of its own also takes a slot, a single source can use at most half of the limit.
func (h *handshakeCounter) hasRoom(source netip.Addr) bool {
	return h.bySource[source].count < h.limit-h.total
}

// handshakeSlot is the share of one handshake in the limit. The connection keeps it until it ends, or until another
// limit has admitted it. A refusal is not enough, because the caller can delay the end of a connection that we close.
type handshakeSlot struct {
	release  func() // it may be called repeatedly
	endTLS   func() // closes framemeter.HandshakeHooks.TLSEnded
	source   sourceHandshakes
	closing  chan struct{} // that of the admission
	waitTime atomic.Int64  // nanoseconds in awaitTurn
}

type slotKey struct{}

// newAdmission gives a fifth of the handshakes to callers whose address has not been verified. Further ones must verify
// it first, which takes a round trip. Thus the limit for verified callers cannot be used up with forged addresses.
func newAdmission(handshakesMax int, pausedUser func() string) *admission {
	unverified := handshakesMax / 5
	return &admission{
		verifiedHandshakes: handshakeCounter{
			limit: handshakesMax - unverified, bySource: make(map[netip.Addr]sourceHandshakes),
		},
		unverifiedHandshakes: handshakeCounter{limit: unverified, bySource: make(map[netip.Addr]sourceHandshakes)},
		largeHandshakes:      handshakeCounter{limit: largeHandshakesMax, bySource: make(map[netip.Addr]sourceHandshakes)},
		turn:                 make(chan struct{}, 1),
		verifyingChain:       make(chan struct{}, 1),
		verifyingLeaf:        make(chan struct{}, 1),
		yield:                runtime.Gosched,
		pausedUser:           pausedUser,
		closing:              make(chan struct{}, 1),
		slowTurn:             make(chan struct{}, 1),
	}
}

// admit takes a handshake slot for a new connection, or fails if its source has no room. The returned context contains
// the slot.
func (a *admission) admit(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	source, kind := sourceOf(info.RemoteAddr), &a.unverifiedHandshakes
	if info.AddrVerified {
		kind = &a.verifiedHandshakes
	}
	own, ok := a.take(kind, source)
	if !ok {
		return nil, errTooManyHandshakes
	}
	held, release := context.WithCancel(ctx)
	releaseOwn := sync.OnceFunc(func() { a.release(kind, source) })
	context.AfterFunc(held, releaseOwn)
	tlsEnded, endTLS := context.WithCancel(context.WithoutCancel(ctx))
	s := &handshakeSlot{release: func() { release(); releaseOwn() }, endTLS: endTLS, source: own, closing: a.closing}
	ctx, abort := context.WithCancel(context.WithValue(ctx, slotKey{}, s)) // an aborted handshake keeps its slot
	hooks := framemeter.HandshakeHooks{Abort: abort, TLSEnded: tlsEnded.Done(), TimeSlice: own.timeSlice}
	hooks.AdmitLarge = func() bool {
		_, ok := a.take(&a.largeHandshakes, source)
		if ok {
			context.AfterFunc(held, func() { a.release(&a.largeHandshakes, source) })
		}
		return ok
	}
	return framemeter.WithHandshakeHooks(ctx, hooks), nil
}

// take counts a handshake if its source has room, and returns the entry of the source.
func (a *admission) take(kind *handshakeCounter, source netip.Addr) (own sourceHandshakes, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !kind.hasRoom(source) {
		a.refusedCount++
		return own, false
	}
	kind.total++
	own = kind.bySource[source]
	if own.count++; own.count == 1 {
		own.turn, own.timeSlice = make(chan struct{}, 1), timeslice.New(runtime.Gosched)
		own.verifyingChain, own.verifyingLeaf = make(chan struct{}, 1), make(chan struct{}, 1)
		own.lastCaller = new(atomic.Pointer[identity.Name])
	}
	kind.bySource[source] = own
	return own, true
}

func (a *admission) release(kind *handshakeCounter, source netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	kind.total--
	own := kind.bySource[source]
	own.count--
	if kind.bySource[source] = own; own.count == 0 {
		delete(kind.bySource, source)
	}
}

// paceHandshakes makes config wait before each expensive step of a handshake, because a caller can choose when they
// happen. Go divides the processors evenly between goroutines, so hundreds of steps at once would leave almost no time
// for the event loop. A handshake that waits too long, or until ctx ends, fails with errTooManyHandshakes.
// config must come from identity.Credential.ServerConfig.
func (a *admission) paceHandshakes(ctx context.Context, config *tls.Config) *tls.Config {
	next := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		s, ok := hello.Context().Value(slotKey{}).(*handshakeSlot)
		if !ok {
			return next(hello)
		}
		context.AfterFunc(hello.Context(), s.endTLS)
		if err := a.awaitTurn(ctx, s); err != nil {
			return nil, err
		}
		own, err := next(hello)
		if err == nil {
			a.paceLaterSteps(ctx, s, own)
		}
		return own, err
	}
	return config
}

// paceLaterSteps changes the configuration of one handshake.
func (a *admission) paceLaterSteps(ctx context.Context, s *handshakeSlot, config *tls.Config) {
	// The key exchange for a second hello comes before any callback, so we only offer cheap ones.
	config.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768, tls.X25519, tls.CurveP256}
	getCertificate, verify := config.GetCertificate, config.VerifyConnection
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.HelloRetryRequest { // our signature follows
			if err := a.awaitTurn(ctx, s); err != nil {
				return nil, err
			}
		}
		return getCertificate(hello)
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if identity.CheckChainSize(state.PeerCertificates) != nil {
			return verify(state) // it fails at once, and must not stay in memory
		}
		source, common := s.source.verifyingLeaf, a.verifyingLeaf
		if len(state.PeerCertificates) > 1 { // the caller chooses the keys, and can make this take 30 ms
			source, common = s.source.verifyingChain, a.verifyingChain
		}
		return runInTurn(ctx, func(context.Context) error { return verify(state) }, source, common)
	}
}

// awaitTurn waits until a handshake may start its key exchange.
func (a *admission) awaitTurn(ctx context.Context, s *handshakeSlot) error {
	began := time.Now()
	defer func() { s.waitTime.Add(int64(time.Since(began))) }()
	return runInTurn(ctx, func(ctx context.Context) error {
		if a.mayBePaused(s.source) {
			sleep := func(context.Context) error { time.Sleep(slowHandshakeInterval); return nil }
			if err := runInTurn(ctx, sleep, a.slowTurn); err != nil {
				return err
			}
		}
		return runInTurn(ctx, func(context.Context) error { a.awaitInterval(); return nil }, a.turn)
	}, s.source.turn)
}

// awaitInterval limits the rate of key exchanges. The caller must hold a.turn.
func (a *admission) awaitInterval() {
	wait := time.Until(a.nextTurnAt)
	time.Sleep(wait)
	late := time.Duration(0) // a late timer must not lower the rate
	if wait > 0 {
		late = min(time.Since(a.nextTurnAt), handshakeInterval)
	}
	// No fixed rate suits all machines, so we measure the load. The busier the processors are, the longer yield takes,
	// and we delay the next handshake by that time.
	yieldedAt := time.Now()
	a.yield()
	a.nextTurnAt = time.Now().Add(handshakeInterval - late + min(time.Since(yieldedAt), handshakeBackoffMax))
}

// mayBePaused reports whether a user is paused, and the source has not shown that it is somebody else.
func (a *admission) mayBePaused(source sourceHandshakes) bool {
	if a.pausedUser == nil {
		return false
	}
	paused, caller := a.pausedUser(), source.lastCaller.Load()
	return paused != "" && (caller == nil || caller.Client == paused)
}

// runInTurn calls step while it holds semaphores. Callers take one of the source before a common one, so that a source
// with many handshakes cannot keep other sources waiting. It returns errTooManyHandshakes after handshakeWaitMax, or if
// ctx ends. The context of step has the same deadline.
func runInTurn(ctx context.Context, step func(context.Context) error, semaphores ...chan struct{}) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeWaitMax)
	defer cancel()
	for _, turn := range semaphores {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return errTooManyHandshakes
		}
	}
	return step(ctx)
}

// mustVerifySource reports whether a caller must verify its address first.
func (a *admission) mustVerifySource(addr net.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.unverifiedHandshakes.hasRoom(sourceOf(addr))
}

// noteCaller records who has completed a handshake from the source of a connection.
func noteCaller(conn *quic.Conn) {
	if s, ok := conn.Context().Value(slotKey{}).(*handshakeSlot); ok {
		caller, _ := identity.NameOf(conn.ConnectionState().TLS.PeerCertificates[0]) // the handshake has checked it
		s.source.lastCaller.Store(&caller)
	}
}

// ReleaseHandshakeSlot stops counting a connection from Host.AcceptClient for Config.HandshakesMax. The caller must
// count it for a limit of its own until it has ended. It is safe for concurrent use.
func ReleaseHandshakeSlot(conn *quic.Conn) {
	if s, ok := conn.Context().Value(slotKey{}).(*handshakeSlot); ok {
		s.release()
	}
}

// awaitClosingTurn blocks until no other connection that has exceeded quicFrameBytesMax is handling its last packets,
// or ctx ends. quic-go handles up to 32 before it notices a close, and their frames can far exceed HandshakeBytes.
func awaitClosingTurn(ctx context.Context, conn *quic.Conn) {
	if s, ok := conn.Context().Value(slotKey{}).(*handshakeSlot); ok {
		select {
		case s.closing <- struct{}{}:
			context.AfterFunc(conn.Context(), func() { <-s.closing })
		case <-ctx.Done():
		}
	}
}

// HandshakeWait returns how long a connection from Host.AcceptClient has waited for the turn of its key exchange.
// Round trips do not count.
func HandshakeWait(conn *quic.Conn) time.Duration {
	if s, ok := conn.Context().Value(slotKey{}).(*handshakeSlot); ok {
		return time.Duration(s.waitTime.Load())
	}
	return 0
}

// sourceOf returns the address for counting handshakes. An IPv6 /64 network is treated as one source, because it often
// belongs to a single host.
func sourceOf(addr net.Addr) netip.Addr {
	udp, ok := addr.(*net.UDPAddr)
	if !ok {
		return netip.Addr{}
	}
	ip := udp.AddrPort().Addr().Unmap().WithZone("")
	if ip.Is6() {
		if prefix, err := ip.Prefix(64); err == nil {
			return prefix.Addr()
		}
	}
	return ip
}
