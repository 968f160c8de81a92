package transport

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// sender is the dialing end of a lane group. It opens as many lanes as laneControl asks for. If one lane fails, the
// frames on it may be lost, so the sender closes all lanes of the group. Otherwise, the receiver could wait forever for
// a lost frame: for the missing piece of a split body, or for a frame that a Barrier must follow.
type sender struct {
	peer        *peer
	laneGroupID uint64
	addr        *net.UDPAddr // where the first lane has reached the peer

	ctx    context.Context
	cancel context.CancelCauseFunc

	usedLanes atomic.Int32 // the lanes below this number take pieces
	slots     [LanesMax]laneSlot

	mu       sync.Mutex
	sample   pathSample // the statistics of the current interval
	rttSum   time.Duration
	rttCount int
}

// laneSlot is the place of one lane number.
type laneSlot struct {
	occupied atomic.Bool   // whether a goroutine is dialing, running or closing the lane
	resume   chan struct{} // signals that the lane is used again
}

func newSender(p *peer, addr *net.UDPAddr) *sender {
	s := &sender{peer: p, laneGroupID: rand.Uint64(), addr: addr}
	s.ctx, s.cancel = context.WithCancelCause(p.ctx)
	s.usedLanes.Store(1)
	p.sampleBytesIn.Store(0)
	for number := range s.slots {
		s.slots[number].resume = make(chan struct{}, 1)
	}
	return s
}

// usesLane reports whether a lane is among those that currently carry data.
func (s *sender) usesLane(lane int) bool { return lane < int(s.usedLanes.Load()) }

// run runs the group until all its lanes have ended, and returns the reason.
func (s *sender) run(first *lane) error {
	var lanes sync.WaitGroup
	defer lanes.Wait()
	lanes.Go(first.run)
	ticker := time.NewTicker(controlInterval)
	defer ticker.Stop()
	control := laneControl{wantedLanes: 1}
	for {
		select {
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		case <-ticker.C:
		}
		control = control.next(s.takeSample())
		s.peer.lossRatio.Store(math.Float64bits(control.lossRatio()))
		before := int(s.usedLanes.Swap(int32(control.wantedLanes)))
		for number := 1; number < control.wantedLanes; number++ {
			if slot := &s.slots[number]; slot.occupied.CompareAndSwap(false, true) {
				lanes.Go(func() { s.runExtraLane(number) })
			} else if number >= before {
				signal(slot.resume)
			}
		}
	}
}

// runExtraLane dials and runs a lane other than the first. The group continues if it cannot connect.
func (s *sender) runExtraLane(number int) {
	defer s.slots[number].occupied.Store(false)
	l, err := s.dialLane(number)
	if err != nil {
		s.peer.logger.Debug("cannot open a further connection", slog.Any("reason", err))
		select {
		case <-time.After(redialDelayMax):
		case <-s.ctx.Done():
		}
		return
	}
	s.peer.dialedLanesUp.Add(1)
	defer s.peer.dialedLanesUp.Add(-1)
	l.run()
}

func (s *sender) dialLane(number int) (*lane, error) {
	conn, err := s.peer.dial(s.ctx, s.addr)
	if err != nil {
		return nil, err
	}
	l, _, err := s.openLane(conn, number)
	return l, err
}

// addLaneStats adds the statistics of a lane to the sample. The lane calls it after each write.
func (s *sender) addLaneStats(l *lane) {
	stats := l.conn.ConnectionStats()
	// QUIC's count of lost packets decreases if a packet turns out to be only late, so ignore decreases.
	sent, lost := stats.PacketsSent-l.packetsSent, max(stats.PacketsLost, l.packetsLost)-l.packetsLost
	l.packetsSent += sent
	l.packetsLost += lost
	s.peer.counters.packetsSent.Add(sent)
	s.peer.counters.packetsLost.Add(lost)
	s.mu.Lock()
	defer s.mu.Unlock()
	// Use the smoothed round trip if it is longer. It still shows the delay from a burst that has just ended, and that may
	// have caused the loss.
	if rtt := max(stats.LatestRTT, stats.SmoothedRTT); lost > 0 && (s.sample.lost == 0 || rtt < s.sample.rttAtLoss) {
		s.sample.rttAtLoss = rtt
	}
	s.sample.sent += sent
	s.sample.bytesOut += uint64(len(l.batch))
	s.sample.lost += lost
	if s.rttCount == 0 || stats.LatestRTT < s.sample.rttMin {
		s.sample.rttMin = stats.LatestRTT
	}
	s.rttSum += stats.LatestRTT
	s.rttCount++
}

// takeSample returns the statistics of the current interval, and begins the next one.
func (s *sender) takeSample() pathSample {
	backlog := s.peer.queue.takeBusyTime()
	s.mu.Lock()
	defer s.mu.Unlock()
	sample := s.sample
	sample.queueBusyTime, sample.connectedLanes = backlog, int(s.peer.dialedLanesUp.Load())
	sample.bytesIn = s.peer.sampleBytesIn.Swap(0)
	sample.rttMean = s.rttSum / time.Duration(max(s.rttCount, 1))
	s.sample = pathSample{}
	s.rttSum = 0
	s.rttCount = 0
	return sample
}
