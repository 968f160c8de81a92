package transport

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNumberOfLanes(t *testing.T) {
	const ms, packetBytes = time.Millisecond, 1200
	// busy is an interval with a backlog and 1,000 packets. Unless a step says otherwise, all lanes are connected.
	busy := func(lost uint64, rttMin, rttMean time.Duration) pathSample {
		return pathSample{
			queueBusyTime: controlInterval, sent: 1000, lost: lost, bytesOut: 1000 * packetBytes,
			rttMin: rttMin, rttMean: rttMean, rttAtLoss: rttMin,
		}
	}
	clean, lossy, queued := busy(0, 60*ms, 62*ms), busy(10, 60*ms, 62*ms), busy(10, 80*ms, 100*ms)
	idle, connecting := lossy, lossy
	idle.queueBusyTime, connecting.connectedLanes = controlInterval/20, 2
	lossless := pathSample{sent: randomLossMemoryPackets, bytesOut: randomLossMemoryPackets * packetBytes, rttMin: 60 * ms}
	overflow := busy(50, 60*ms, 70*ms)
	overflow.rttAtLoss = 110 * ms
	reverse, both := queued, queued
	reverse.bytesOut, reverse.bytesIn, both.bytesOut, both.bytesIn = 1e5, 1e6, 1e6, 1e6
	carrying := func(s pathSample, bytes uint64) pathSample { s.bytesOut = bytes; return s }
	slow, medium, fast, filled := carrying(clean, 1e5), carrying(clean, 4e5), carrying(clean, 8e5), carrying(queued, 1e6)
	uplink := reverse
	uplink.lost = 0
	type step struct {
		sample      pathSample
		times, want int
	}
	for name, steps := range map[string][]step{
		"slow start":                   {{slow, 1, 1}, {medium, 1, 1}, {fast, 1, 1}, {filled, 1, 1}, {fast, 100, 1}},
		"slow start has ended early":   {{slow, 3, 2}, {medium, 2, 2}, {filled, 1, 1}, {slow, 2, 2}},
		"a slow receiver":              {{slow, 100, 2}},
		"a receiver of varying speed":  {{fast, 4, 2}, {slow, 4, 2}, {fast, 4, 2}, {slow, 4, 2}},
		"a delay in slow start":        {{slow, 1, 1}, {carrying(queued, 1e5), 1, 1}, {slow, 9, 1}, {medium, 3, 2}},
		"a full uplink without loss":   {{slow, 1, 1}, {uplink, 100, 1}},
		"no backlog":                   {{idle, 100, 1}},
		"a short path":                 {{busy(10, ms/5, ms), 100, 1}},
		"random loss":                  {{lossy, 1, 2}, {lossy, 3, LanesMax}, {lossy, 100, LanesMax}},
		"rare loss":                    {{busy(1, 60*ms, 62*ms), 1, 2}, {clean, 2, 8}},
		"an old loss":                  {{idle, 1, 1}, {lossless, 1, 1}, {clean, 1, 1}, {clean, 9, 2}},
		"lanes that still connect":     {{lossy, 2, 4}, {connecting, 9, 4}},
		"loss at the end of a burst":   {{clean, 1, 1}, {overflow, 1, 1}, {clean, 9, 1}},
		"bursts on too many lanes":     {{lossy, 4, 16}, {overflow, 1, 12}, {clean, 9, 12}},
		"a busy processor":             {{lossy, 3, 8}, {busy(10, 62*ms, 100*ms), 100, 8}},
		"a full link":                  {{lossy, 4, 16}, {queued, 1, 12}, {queued, 6, 1}, {clean, 9, 1}, {lossy, 1, 2}},
		"a small rise on a long path":  {{busy(0, 200*ms, 200*ms), 1, 1}, {busy(10, 230*ms, 240*ms), 1, 2}},
		"a full link from the peer":    {{slow, 1, 1}, {reverse, 3, 8}, {both, 20, 1}},
		"high loss":                    {{busy(70, 60*ms, 62*ms), 9, 1}},
		"a full link without a buffer": {{lossy, 4, 16}, {busy(300, 60*ms, 62*ms), 9, 1}},
		"an outage":                    {{lossy, 2, 4}, {pathSample{queueBusyTime: controlInterval}, 100, 4}},
		"the end of the load":          {{lossy, 4, 16}, {idle, quietIntervalsMax - 1, 16}, {idle, 1, 8}, {idle, 3 * quietIntervalsMax, 1}},
		"a longer route":               {{clean, 1, 1}, {busy(10, 90*ms, 92*ms), baseRTTIntervals, 1}, {busy(10, 90*ms, 92*ms), baseRTTIntervals + 4, 16}},
	} {
		c := laneControl{wantedLanes: 1}
		for i, step := range steps {
			for range step.times {
				sample := step.sample
				if sample.connectedLanes == 0 {
					sample.connectedLanes = c.wantedLanes
				}
				c = c.next(sample)
			}
			require.Equal(t, step.want, c.wantedLanes, "%s, step %d", name, i)
		}
	}
}
