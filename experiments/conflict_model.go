package experiments

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/epaxos/epaxos/experiments/measure"
)

// conflictModel predicts the latency of EPaxos* commands in milliseconds if some of them use a shared key. It only uses
// round trips and request rates. It does not simulate messages, turns or windows.
//
// A command takes the round trip to the nearest fast quorum, and the syncs of the voters and of the leader's commit. It
// conflicts with a command of another region that reaches a member of the quorum before it does, but that its own
// leader had not seen when it proposed. The command then also needs the round trip to the nearest slow quorum. With or
// without a conflict, it waits for the commits of its direct dependencies. We ignore indirect dependencies.
type conflictModel struct {
	hotKeyShare              float64 // fraction of requests that use the shared key
	hotKeyRate               float64 // requests on the shared key, per region and millisecond
	fastLatency, slowLatency []float64
	oneWayDelays             [][]float64 // [i][j]: the delay from i to j in milliseconds
	conflictWindow           [][]float64 // [i][j]: how long after i sends, a command of j can still reach i's quorum first
	slowPathChance           []float64   // probability that a command on the shared key takes the slow path
	rand                     *rand.Rand
}

func newConflictModel(p *measure.Point) *conflictModel {
	n := p.ReplicaCount
	m := &conflictModel{
		hotKeyShare: p.Workload.ConflictPercent / 100,
		hotKeyRate:  p.Workload.ConflictPercent / 100 * p.Workload.Load.Rate / 1000,
		rand:        measure.NewStream(p.StreamSeed(), measure.StreamPlan, 0), conflictWindow: make([][]float64, n),
	}
	q, sync := p.Protocol.Quorums(n), measure.Millis(p.Emulation.SyncTime)
	jitterFactor := 1 + p.Emulation.JitterPercent/200
	for i := range n {
		fast := jitterFactor*p.Profile.NearestQuorumRTT(i, q.Fast) + 2*sync
		m.fastLatency = append(m.fastLatency, fast)
		m.slowLatency = append(m.slowLatency, fast+jitterFactor*p.Profile.NearestQuorumRTT(i, q.Accept)+sync)
		delays := make([]float64, n)
		for j := range n {
			delays[j] = jitterFactor * p.Profile.RTT[i][j] / 2
		}
		m.oneWayDelays = append(m.oneWayDelays, delays)
	}
	for i := range n {
		m.conflictWindow[i] = make([]float64, n)
		expected := 0.0
		for j := range n {
			if j == i {
				continue
			}
			m.conflictWindow[i][j] = math.Inf(-1)
			for _, voter := range nearestQuorum(m.oneWayDelays[i], q.Fast)[1:] {
				m.conflictWindow[i][j] = max(m.conflictWindow[i][j], m.oneWayDelays[i][voter]-m.oneWayDelays[j][voter])
			}
			expected += m.hotKeyRate * max(0, m.conflictWindow[i][j]+m.oneWayDelays[j][i])
		}
		m.slowPathChance = append(m.slowPathChance, 1-math.Exp(-expected))
	}
	return m
}

// nearestQuorum returns the columns of the nearest quorum, ordered by distance. The first is the replica itself.
func nearestQuorum(delays []float64, size int) []int {
	order := make([]int, len(delays))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(delays[a], delays[b]) })
	return order[:size]
}

// modelSampleCount is the number of simulated commands on the shared key.
const modelSampleCount = 4000

// quantiles returns the median and the 99th percentile over all commands of a region.
func (m *conflictModel) quantiles(region int) (p50, p99 float64) {
	shared := make([]float64, modelSampleCount)
	for i := range shared {
		shared[i] = m.sampleLatency(region)
	}
	slices.Sort(shared)
	at := func(quantile float64) float64 {
		// Commands on other keys always take the fast path, so they fill the lower quantiles. Only the quantiles above them
		// come from the samples of the shared key.
		if rank := (quantile - (1 - m.hotKeyShare)) / m.hotKeyShare; m.hotKeyShare > 0 && rank > 0 {
			return shared[min(int(rank*modelSampleCount), modelSampleCount-1)]
		}
		return m.fastLatency[region]
	}
	return at(0.5), at(0.99)
}

// sampleLatency simulates one command on the shared key, with random concurrent commands of other regions.
func (m *conflictModel) sampleLatency(region int) float64 {
	took, waits := m.fastLatency[region], 0.0
	for other := range m.fastLatency {
		// Commands sent before this time have been committed everywhere.
		sent := -m.slowLatency[other] - m.oneWayDelays[other][region]
		for {
			sent += m.rand.ExpFloat64() / m.hotKeyRate
			if sent > m.conflictWindow[region][other] {
				break
			}
			if other != region && sent > -m.oneWayDelays[other][region] {
				took = m.slowLatency[region]
			}
			decided := m.fastLatency[other]
			if m.rand.Float64() < m.slowPathChance[other] {
				decided = m.slowLatency[other]
			}
			waits = max(waits, sent+decided+m.oneWayDelays[other][region])
		}
	}
	return max(took, waits)
}
