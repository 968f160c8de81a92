package transport

import "time"

const (
	// bulkRateStart and bulkRateMin are in bytes per second. The first is the initial rate of a connection. The second
	// ensures that a transfer continues on a path that is slow for other reasons.
	bulkRateStart = 8 << 20
	bulkRateMin   = 256 << 10
	// bulkDelayMax is the increase of the round trip time at which we slow down. The scheduler or the garbage collector
	// may cause a smaller increase.
	bulkDelayMax = 10 * time.Millisecond
	// pauseMin is the shortest pause. Timers are hardly more precise. If it were longer, there would be longer bursts,
	// which delay protocol frames.
	pauseMin = 200 * time.Microsecond
	// paceCreditMax limits how much of an overlong pause is compensated.
	paceCreditMax = time.Millisecond
)

// pacer limits the rate of bulk data to one peer. Bulk data in the buffers of the network and of both replicas also
// delays protocol frames, and congestion control does not react until these buffers overflow. So we slow down as soon
// as the heartbeats to the same peer take longer. It is not safe for concurrent use.
type pacer struct {
	rateMax          float64 // bytes per second
	rate             float64
	lastSampleNumber uint64    // number of the last round trip that adjustRate has seen
	nextSendAt       time.Time // when the next piece may be sent
}

func newPacer(max int) *pacer {
	return &pacer{rateMax: float64(max), rate: min(bulkRateStart, float64(max))}
}

// adjustRate adjusts the rate to the newest round trip time. least is the shortest known one. number identifies a
// measurement, so that it is only used once.
func (p *pacer) adjustRate(number uint64, last, least time.Duration) {
	if number == p.lastSampleNumber {
		return
	}
	p.lastSampleNumber = number
	if last-least > max(bulkDelayMax, least/4) {
		p.rate = max(p.rate/2, min(bulkRateMin, p.rateMax))
	} else {
		p.rate = min(p.rate*1.5, p.rateMax)
	}
}

// reserve accounts for n bytes, and returns how long to wait before the next ones.
func (p *pacer) reserve(n int, now time.Time) time.Duration {
	if earliest := now.Add(-paceCreditMax); p.nextSendAt.Before(earliest) {
		p.nextSendAt = earliest
	}
	p.nextSendAt = p.nextSendAt.Add(time.Duration(float64(n) / p.rate * float64(time.Second)))
	if wait := p.nextSendAt.Sub(now); wait >= pauseMin {
		return wait
	}
	return 0
}
