package transport

import (
	"context"
	"crypto/tls"
	"time"

	"github.com/epaxos/epaxos/internal/identity"
)

// paceHandshakes makes config wait before each expensive step of a handshake, because a caller can choose when they
// happen. Go divides the processors evenly between goroutines, so hundreds of steps at once would leave almost no time
// for the event loop. A handshake that waits too long, or until ctx ends, fails with errTooManyHandshakes.
// config must come from identity.Credential.ServerConfig.
func (a *handshakeAdmission) paceHandshakes(ctx context.Context, config *tls.Config) *tls.Config {
	next := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		s, ok := hello.Context().Value(slotKey{}).(*handshakeSlot)
		if !ok {
			return next(hello)
		}
		if err := a.awaitKeyExchangeTurn(ctx, s); err != nil {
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
func (a *handshakeAdmission) paceLaterSteps(ctx context.Context, s *handshakeSlot, config *tls.Config) {
	// The key exchange for a second hello comes before any callback, so we only offer cheap ones.
	config.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768, tls.X25519, tls.CurveP256}
	getCertificate, verify := config.GetCertificate, config.VerifyConnection
	config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.HelloRetryRequest { // we are about to sign, which is expensive
			if err := a.awaitKeyExchangeTurn(ctx, s); err != nil {
				return nil, err
			}
		}
		return getCertificate(hello)
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if identity.CheckChainSize(state.PeerCertificates) != nil {
			return verify(state) // it fails at once, so the oversized chain does not wait in memory
		}
		source, common := s.source.leafVerifySemaphore, a.leafVerifySemaphore
		if len(state.PeerCertificates) > 1 { // the caller chooses the keys, and can make this take 30 ms
			source, common = s.source.chainVerifySemaphore, a.chainVerifySemaphore
		}
		return runInTurn(ctx, func() error { return verify(state) }, source, common)
	}
}

// awaitKeyExchangeTurn waits until a handshake may start its key exchange.
func (a *handshakeAdmission) awaitKeyExchangeTurn(ctx context.Context, s *handshakeSlot) error {
	await := func() error {
		a.awaitHandshakeInterval()
		return nil
	}
	return runInTurn(ctx, await, s.source.startSemaphore, a.startSemaphore)
}

// awaitHandshakeInterval limits the rate of key exchanges. The caller must hold a.startSemaphore.
func (a *handshakeAdmission) awaitHandshakeInterval() {
	wait := time.Until(a.nextKeyExchangeAt)
	time.Sleep(wait)
	late := time.Duration(0) // a late timer must not lower the rate
	if wait > 0 {
		late = min(time.Since(a.nextKeyExchangeAt), handshakeInterval)
	}
	// No fixed rate suits all machines, so we measure the load. The busier the processors are, the longer yield takes,
	// and we delay the next handshake by that time.
	yieldedAt := time.Now()
	a.yield()
	a.nextKeyExchangeAt = time.Now().Add(handshakeInterval - late + min(time.Since(yieldedAt), handshakeBackoffMax))
}

// runInTurn calls step while it holds semaphores. Callers take one of the source before a common one, so that a source
// with many handshakes cannot keep other sources waiting. It returns errTooManyHandshakes after handshakeWaitMax, or if
// ctx ends.
func runInTurn(ctx context.Context, step func() error, semaphores ...chan struct{}) error {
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
	return step()
}
