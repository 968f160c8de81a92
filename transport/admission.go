package transport

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
)

// errTooManyHandshakes contains the alert for clientproto.HandshakeAborted. Otherwise, crypto/tls could tell the caller
// that its certificate is bad, and it would not try again.
var errTooManyHandshakes = fmt.Errorf("too many handshakes at the same time: %w",
	tls.AlertError(clientproto.HandshakeAborted&0xff))

// handshakeAdmission limits the connections that no other limit counts yet. It prevents strangers from using up our
// memory, and a single address from using up the limit for all.
type handshakeAdmission struct {
	mu                   sync.Mutex
	verifiedHandshakes   handshakeCounter
	unverifiedHandshakes handshakeCounter
	largeHandshakes      handshakeCounter // each of these also counts as verified or unverified
	refusedCount         uint64

	startSemaphore    chan struct{} // a semaphore for the handshake that starts next; it guards nextKeyExchangeAt
	nextKeyExchangeAt time.Time
	yield             func() // runtime.Gosched, except in tests

	// These are semaphores for the handshakes whose certificates are being verified, with and without intermediates.
	chainVerifySemaphore, leafVerifySemaphore chan struct{}
}

// handshakeCounter counts the handshakes in progress.
type handshakeCounter struct {
	limit    int
	total    int
	bySource map[netip.Addr]sourceHandshakes
}

type sourceHandshakes struct {
	count int
	// A handshake takes one of these semaphores before that of the same name in handshakeAdmission. So only one handshake
	// of each source waits there.
	startSemaphore, chainVerifySemaphore, leafVerifySemaphore chan struct{}
}

// hasRoom reports whether a source is allowed to start another handshake. It must have fewer handshakes than there are
// free slots. Since each of its own also takes a slot, a single source can use at most half of the limit.
func (h *handshakeCounter) hasRoom(source netip.Addr) bool {
	return h.bySource[source].count < h.limit-h.total
}

// handshakeSlot is the share of one handshake in the limit. The connection keeps it until it ends, or until another
// limit has admitted it. Refusing the connection does not free the slot, because the caller can delay the end of a
// connection that we close.
type handshakeSlot struct {
	release func() // it may be called repeatedly
	source  sourceHandshakes
}

type slotKey struct{}

// newHandshakeAdmission gives a fifth of the handshakes to callers whose address has not been verified. Further ones
// must verify it first, which takes a round trip. Thus the limit for verified callers cannot be used up with forged
// addresses.
func newHandshakeAdmission(handshakesMax int) *handshakeAdmission {
	unverified := handshakesMax / 5
	return &handshakeAdmission{
		verifiedHandshakes: handshakeCounter{
			limit: handshakesMax - unverified, bySource: make(map[netip.Addr]sourceHandshakes),
		},
		unverifiedHandshakes: handshakeCounter{limit: unverified, bySource: make(map[netip.Addr]sourceHandshakes)},
		largeHandshakes:      handshakeCounter{limit: largeHandshakesMax, bySource: make(map[netip.Addr]sourceHandshakes)},
		startSemaphore:       make(chan struct{}, 1),
		chainVerifySemaphore: make(chan struct{}, 1),
		leafVerifySemaphore:  make(chan struct{}, 1),
		yield:                runtime.Gosched,
	}
}

// admit takes a handshake slot for a new connection, or fails if its source has no room. The returned context contains
// the slot and the guard of the connection.
func (a *handshakeAdmission) admit(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	source, kind := sourceOf(info.RemoteAddr), &a.unverifiedHandshakes
	if info.AddrVerified {
		kind = &a.verifiedHandshakes
	}
	own, ok := a.take(kind, source)
	if !ok {
		return nil, errTooManyHandshakes
	}
	admitted, release := context.WithCancel(ctx)
	releaseOwn := sync.OnceFunc(func() { a.release(kind, source) })
	context.AfterFunc(admitted, releaseOwn)
	s := &handshakeSlot{release: func() { release(); releaseOwn() }, source: own}
	return withGuard(context.WithValue(ctx, slotKey{}, s), func() bool {
		_, ok := a.take(&a.largeHandshakes, source)
		if ok {
			context.AfterFunc(admitted, func() { a.release(&a.largeHandshakes, source) })
		}
		return ok
	}), nil
}

// take counts a handshake if its source has room, and returns the entry of the source.
func (a *handshakeAdmission) take(kind *handshakeCounter, source netip.Addr) (own sourceHandshakes, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !kind.hasRoom(source) {
		a.refusedCount++
		return own, false
	}
	kind.total++
	own = kind.bySource[source]
	own.count++
	if own.count == 1 {
		own.startSemaphore = make(chan struct{}, 1)
		own.chainVerifySemaphore, own.leafVerifySemaphore = make(chan struct{}, 1), make(chan struct{}, 1)
	}
	kind.bySource[source] = own
	return own, true
}

func (a *handshakeAdmission) release(kind *handshakeCounter, source netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	kind.total--
	own := kind.bySource[source]
	own.count--
	kind.bySource[source] = own
	if own.count == 0 {
		delete(kind.bySource, source)
	}
}

// mustVerifySource reports whether a caller must verify its address first.
func (a *handshakeAdmission) mustVerifySource(addr net.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.unverifiedHandshakes.hasRoom(sourceOf(addr))
}

// ReleaseHandshakeSlot stops counting a connection from Host.AcceptClient for Config.HandshakesMax. The caller must
// count it for a limit of its own until it has ended. It is safe for concurrent use.
func ReleaseHandshakeSlot(conn *quic.Conn) {
	if s, ok := conn.Context().Value(slotKey{}).(*handshakeSlot); ok {
		s.release()
	}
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
