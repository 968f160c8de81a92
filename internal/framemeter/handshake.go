package framemeter

import (
	"cmp"
	"context"
	"slices"

	"github.com/quic-go/quic-go/qlog"

	"github.com/epaxos/epaxos/internal/timeslice"
)

// largeFlightBytes is the size above which the certificates and the signature of a client are large. crypto/tls parses
// certificates before any callback, which can take 75 times their size in memory, and the client chooses when.
// We only see a packet after quic-go has handled it, so all limits may be exceeded by one.
const largeFlightBytes = 4 << 10

// HandshakeHooks let a Meter limit the handshake of its connection. It calls each function at most once.
type HandshakeHooks struct {
	// Abort must cancel the context that crypto/tls uses, so that it looks at no further packet.
	Abort func()
	// TLSEnded is closed when crypto/tls has given up or finished. A handshake that it has given up does not wait, because
	// it is about to end, and may hold parsed certificates until then.
	TLSEnded <-chan struct{}
	// AdmitLarge reports whether the client may send large certificates. It must not block.
	AdmitLarge func() bool
	// TimeSlice applies until Meter.SetTimeSlice or Meter.Stop. It may be nil.
	TimeSlice *timeslice.Slice
}

type handshakeHooksKey struct{}

// WithHandshakeHooks returns a context for quic.Transport.ConnContext that passes hooks to the Meter.
func WithHandshakeHooks(ctx context.Context, h HandshakeHooks) context.Context {
	return context.WithValue(ctx, handshakeHooksKey{}, h)
}

// admits reports whether the handshake may continue after a packet of the client's second flight.
func (h *HandshakeHooks) admits(frames []qlog.Frame) bool {
	for _, frame := range frames {
		if f, ok := frame.Frame.(*qlog.CryptoFrame); ok && f.Offset+f.Length > largeFlightBytes && h.AdmitLarge != nil {
			admit := h.AdmitLarge
			h.AdmitLarge = nil
			return admit()
		}
	}
	return true
}

// HasLargeHandshake reports whether the client has sent more than 4 KiB for its hello, or for its certificates and
// what is attached to them.
func (m *Meter) HasLargeHandshake() bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cryptoOffset > largeFlightBytes
}

// cryptoFrameTracker tracks which frames for TLS wait in quic-go, because an earlier one is missing.
type cryptoFrameTracker struct {
	readOffset int64
	pending    []qlog.CryptoFrame // those behind a gap, by their offsets
}

// noteCryptoFrames must be called for each packet of the handshake. mu must be held.
func (m *Meter) noteCryptoFrames(e *qlog.PacketReceived) {
	tracker := &m.cryptoFrames[0]
	if e.Header.PacketType == qlog.PacketTypeHandshake {
		tracker = &m.cryptoFrames[1]
	}
	for _, frame := range e.Frames {
		if f, ok := frame.Frame.(*qlog.CryptoFrame); ok && len(tracker.pending) <= pendingCryptoMax {
			tracker.add(*f)
		}
	}
}

func (t *cryptoFrameTracker) add(f qlog.CryptoFrame) {
	covers := func(p qlog.CryptoFrame) bool { return p.Offset <= f.Offset && f.Offset+f.Length <= p.Offset+p.Length }
	if slices.ContainsFunc(t.pending, covers) {
		return
	}
	t.pending = append(t.pending, f)
	slices.SortFunc(t.pending, func(a, b qlog.CryptoFrame) int { return cmp.Compare(a.Offset, b.Offset) })
	for len(t.pending) > 0 && t.pending[0].Offset <= t.readOffset {
		t.readOffset = max(t.readOffset, t.pending[0].Offset+t.pending[0].Length)
		t.pending = slices.Delete(t.pending, 0, 1)
	}
}
