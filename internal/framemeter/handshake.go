package framemeter

import (
	"context"

	"github.com/quic-go/quic-go/qlog"
)

// largeFlightBytes is the size above which the certificates and the signature of a client are large. crypto/tls parses
// certificates before any callback, which can take 75 times their size in memory, and the client chooses when.
// We only see a packet after quic-go has handled it, so all limits may be exceeded by one.
const largeFlightBytes = 4 << 10

// Handshake connects a Meter to the handshake of its connection. The Meter calls each function at most once.
type Handshake struct {
	// Abort must cancel the context that crypto/tls uses, so that it looks at no further packet.
	Abort func()
	// AdmitLarge reports whether the client may send large certificates. It must not block.
	AdmitLarge func() bool
}

type handshakeKey struct{}

// WithHandshake returns a context for quic.Transport.ConnContext that passes a Handshake to the Meter.
func WithHandshake(ctx context.Context, h Handshake) context.Context {
	return context.WithValue(ctx, handshakeKey{}, h)
}

// admits reports whether the handshake may continue after a packet of the client's second flight.
func (h *Handshake) admits(frames []qlog.Frame) bool {
	for _, frame := range frames {
		if f, ok := frame.Frame.(*qlog.CryptoFrame); ok && f.Offset+f.Length > largeFlightBytes && h.AdmitLarge != nil {
			admit := h.AdmitLarge
			h.AdmitLarge = nil
			return admit()
		}
	}
	return true
}
