package clients

import "time"

const (
	// busyTickInterval is the resolution of deadlines, retries and suspicion while operations are in flight.
	busyTickInterval = 10 * time.Millisecond
	// contextCheckInterval is how often contexts are checked if there is no goroutine waiting for the operation.
	contextCheckInterval = 100 * time.Millisecond
)

// timerLoop runs all timers of the client: deadlines, retries, and those of the connections.
func (c *Client) timerLoop() {
	defer c.wg.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var swept time.Time
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.timerWake:
		case <-timer.C:
		}
		now := time.Now()
		full := now.Sub(swept) >= contextCheckInterval
		if full {
			swept = now
		}
		pause := c.pool.tick(now, full, &c.hedger)
		c.routeWaiting(now)
		if c.needsTicks() {
			pause = busyTickInterval
		}
		timer.Reset(pause)
	}
}

func (c *Client) wakeTimerLoop() {
	select {
	case c.timerWake <- struct{}{}:
	default:
	}
}

// needsTicks reports whether any operation is in flight or waits. If not, the next Future.start wakes the timer loop.
func (c *Client) needsTicks() bool {
	c.timerIdle.Store(true)
	c.mu.Lock()
	waiting := len(c.waitingOps)
	c.mu.Unlock()
	if len(c.inFlightSlots) > 0 || c.sessionOpsInFlight.Load() > 0 || waiting > 0 {
		c.timerIdle.Store(false)
		return true
	}
	return false
}

// routeWaiting fails the queued operations that have passed their deadline, and routes those whose retry is due.
func (c *Client) routeWaiting(now time.Time) {
	var due []*Future
	var ended []expiredOp
	c.mu.Lock()
	kept := c.waitingOps[:0]
	for _, f := range c.waitingOps {
		cause := f.contextErr(now)
		switch {
		case f.finished():
		case cause != nil:
			ended = append(ended, expiredOp{f, cause})
		case now.Before(f.retryAt):
			kept = append(kept, f)
		default:
			due = append(due, f)
		}
	}
	clear(c.waitingOps[len(kept):])
	c.waitingOps = kept
	c.mu.Unlock()
	for _, e := range ended {
		e.future.expire(e.cause)
	}
	for _, f := range due {
		c.route(f)
	}
}
