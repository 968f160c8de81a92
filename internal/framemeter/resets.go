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

// blockedResets holds the reset tokens of the connections that a Meter makes wait. The reader of the socket must drop
// their resets, because quic-go starts a goroutine for each, which waits for the connection. The zero value is empty,
// and it is safe for concurrent use.
type blockedResets struct {
	total  atomic.Int64 // the sum of counts, so that contains needs no lookup while no connection waits
	counts sync.Map     // from ResetToken to a positive int; a client may use the same token for several connections
}

// contains reports whether the resets with a token must be dropped. It never waits.
func (b *blockedResets) contains(token ResetToken) bool {
	if b.total.Load() == 0 {
		return false
	}
	_, found := b.counts.Load(token)
	return found
}

// add blocks tokens if delta is 1, and undoes that if it is -1.
func (b *blockedResets) add(tokens []ResetToken, delta int) {
	b.total.Add(int64(delta * len(tokens)))
	for _, token := range tokens {
		for added := false; !added; {
			added = b.tryAdd(token, delta)
		}
	}
}

// tryAdd returns false, and does nothing, if another goroutine changes the count of the token meanwhile.
func (b *blockedResets) tryAdd(token ResetToken, delta int) bool {
	old, found := b.counts.LoadOrStore(token, delta)
	if !found {
		return true
	}
	if count := old.(int) + delta; count > 0 {
		return b.counts.CompareAndSwap(token, old, count)
	}
	return b.counts.CompareAndDelete(token, old)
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
