package framemeter

import (
	"sync"
	"sync/atomic"

	"github.com/quic-go/quic-go/qlog"
)

// ResetToken is the end of a stateless reset (RFC 9000, section 10.3).
type ResetToken = [16]byte

// resetTokensMax limits the tokens of a connection. quic-go keeps up to 8, and retires up to 32 more at a time. We
// also keep one that is repeated just after we have retired it, which is rare for an honest client.
const resetTokensMax = 128

// BlockedResets holds the reset tokens of the connections that a Meter makes wait. The reader of the socket must drop
// their resets, because quic-go starts a goroutine for each, which waits for the connection. The zero value is empty,
// and it is safe for concurrent use.
type BlockedResets struct {
	size atomic.Int64 // the length of counts, so that Contains needs no lock while no connection waits

	mu     sync.Mutex
	counts map[ResetToken]int // a client may use the same token for several connections
}

// Contains reports whether the resets with a token must be dropped.
func (b *BlockedResets) Contains(token ResetToken) bool {
	if b.size.Load() == 0 {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.counts[token] > 0
}

// add blocks tokens if delta is 1, and undoes that if it is -1.
func (b *BlockedResets) add(tokens []ResetToken, delta int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.counts == nil {
		b.counts = map[ResetToken]int{}
	}
	for _, token := range tokens {
		if b.counts[token] += delta; b.counts[token] == 0 {
			delete(b.counts, token)
		}
	}
	b.size.Store(int64(len(b.counts)))
}

// resetTokens holds the tokens that a client has announced and that we have not retired, by the sequence number of
// their connection ID. quic-go only uses the first token for a number, and none after it has retired the number.
type resetTokens map[uint64]ResetToken

func (t resetTokens) noteAnnounced(number uint64, token ResetToken) {
	if _, known := t[number]; !known {
		t[number] = token
	}
}

// dropRetired drops the tokens that the frames of a sent packet retire.
func (t resetTokens) dropRetired(frames []qlog.Frame) {
	for _, frame := range frames {
		if f, ok := frame.Frame.(*qlog.RetireConnectionIDFrame); ok {
			delete(t, f.SequenceNumber)
		}
	}
}
