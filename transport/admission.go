package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
)

const (
	// handshakesMax limits the handshakes of callers whose address has been verified.
	handshakesMax = 1024
	// unverifiedHandshakesMax limits the other handshakes. If it is exceeded, callers must verify their address first,
	// which takes a round trip. Thus the limit for verified callers cannot be used up with forged addresses.
	unverifiedHandshakesMax = 256
	// handshakeSlotTimeout is longer than the longest handshake in QUIC (twice handshakeIdleTimeout).
	handshakeSlotTimeout = 12 * time.Second
	// handshakeInterval is the time between the handshakes of a flood. Each takes about a millisecond of processor time.
	handshakeInterval = 5 * time.Millisecond
	// handshakeBurst is the number of concurrent handshakes that start without a delay.
	handshakeBurst = 8
)

var errTooManyHandshakes = errors.New("too many handshakes at the same time")

// admission limits the connections without a completed handshake. It prevents strangers from using up our memory, and
// a single address from using up the limit for all.
type admission struct {
	mu           sync.Mutex
	verified     handshakeCounter
	unverified   handshakeCounter
	refusedCount uint64
}

// handshakeCounter counts the handshakes in progress.
type handshakeCounter struct {
	limit    int
	total    int
	bySource map[netip.Addr]int
}

// hasRoom reports whether a source is allowed to start another handshake. It can have as many handshakes as there are
// free slots, so a single source can use at most half of the limit.
func (h *handshakeCounter) hasRoom(source netip.Addr) bool {
	return h.bySource[source] < h.limit-h.total
}

// delay returns how long the newest handshake of a source must wait. This is its place in a round-robin queue of the
// sources, so a flood delays other sources by at most handshakeInterval for each address that it uses.
func (h *handshakeCounter) delay(source netip.Addr) time.Duration {
	place := min(h.bySource[source]*len(h.bySource), h.total)
	return min(time.Duration(max(place-handshakeBurst, 0))*handshakeInterval, handshakeIdleTimeout/2)
}

// handshakeSlot is the share of one handshake in the limit. It is released when the handshake ends, but no later than
// after handshakeSlotTimeout.
type handshakeSlot struct {
	release func()
	startAt time.Time // when the key exchange may start
}

type slotKey struct{}

func newAdmission() *admission {
	return &admission{
		verified:   handshakeCounter{limit: handshakesMax, bySource: make(map[netip.Addr]int)},
		unverified: handshakeCounter{limit: unverifiedHandshakesMax, bySource: make(map[netip.Addr]int)},
	}
}

// admit takes a handshake slot for a new connection, or fails if its source has no room. The returned context contains
// the slot.
func (a *admission) admit(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	source, kind := sourceOf(info.RemoteAddr), &a.unverified
	if info.AddrVerified {
		kind = &a.verified
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !kind.hasRoom(source) {
		a.refusedCount++
		return nil, errTooManyHandshakes
	}
	kind.total++
	kind.bySource[source]++
	s := &handshakeSlot{
		release: sync.OnceFunc(func() { a.release(kind, source) }),
		startAt: time.Now().Add(kind.delay(source)),
	}
	timer := time.AfterFunc(handshakeSlotTimeout, s.release)
	context.AfterFunc(ctx, func() {
		timer.Stop()
		s.release()
	})
	return context.WithValue(ctx, slotKey{}, s), nil
}

func (a *admission) release(kind *handshakeCounter, source netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	kind.total--
	kind.bySource[source]--
	if kind.bySource[source] == 0 {
		delete(kind.bySource, source)
	}
}

// paceHandshakes makes config wait for the start time of each slot before the key exchange. Go divides the processors
// evenly between goroutines, so hundreds of concurrent handshakes would leave almost no time for the event loop.
// Handshakes that wait fail when ctx ends.
func paceHandshakes(ctx context.Context, config *tls.Config) *tls.Config {
	next := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if s, ok := hello.Context().Value(slotKey{}).(*handshakeSlot); ok && time.Now().Before(s.startAt) {
			select {
			case <-time.After(time.Until(s.startAt)):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return next(hello)
	}
	return config
}

// mustVerifySource reports whether a caller must verify its address first.
func (a *admission) mustVerifySource(addr net.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.unverified.hasRoom(sourceOf(addr))
}

// releaseHandshakeSlot releases the slot of a connection whose handshake has completed.
func releaseHandshakeSlot(conn *quic.Conn) {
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
