package epaxos_test

import (
	"math/cmplx"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// nominators keeps the cluster busy for a time, and returns the replicas that then want another anchor.
func (w *wanCluster) nominators(after time.Duration) (ids []int) {
	for end := w.now + after; w.now < end; w.runFor(500 * time.Millisecond) {
		w.write(1)
	}
	for i, r := range w.replicas {
		if r.DueAnchoring() != nil {
			ids = append(ids, i+1)
		}
	}
	return ids
}

func TestN9BestHomeSoonBecomesTheFirstAnchor(t *testing.T) {
	g := newGrantCluster(t, bentTopology)
	require.Empty(t, g.nominators(2*time.Second))
	require.Equal(t, []int{2}, g.nominators(2*time.Second))
}

func TestN9AnchorMovesAfterFiveMinutes(t *testing.T) {
	g := newGrantCluster(t, bentTopology, withAnchor(3))
	require.Empty(t, g.nominators(299*time.Second), "violation of progress: an early move pauses all writes")
	require.Equal(t, []int{2}, g.nominators(5*time.Second))
}

func TestN9FailedAnchorIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(*grantCluster){
		"down":                       func(g *grantCluster) { g.fail(1) },
		"lossy":                      func(g *grantCluster) { g.loseAt(1, 20) },
		"lossy, and a voter is down": func(g *grantCluster) { g.fail(3); g.loseAt(1, 20) },
	} {
		t.Run(name, func(t *testing.T) {
			g := newBusyPaperCluster(t)
			fail(g)
			require.Empty(t, g.nominators(290*time.Second), "violation of progress: an early move pauses all writes")
			nominators := g.nominators(20 * time.Second)
			require.Len(t, nominators, 1, "violation of progress: the failed anchor stays")
			due := g.replicas[nominators[0]-1].DueAnchoring()
			require.NotContains(t, append(due.Deputies, due.Anchor), epaxos.ReplicaID(1))
		})
	}
}

func TestN9FiveMinutesBeginAgainIfTheAnchorRecovers(t *testing.T) {
	g := newBusyPaperCluster(t)
	for range 2 {
		g.loseAt(1, 20)
		require.Empty(t, g.nominators(200*time.Second), "violation of progress: a needless move pauses all writes")
		g.loseAt(1, 0)
		require.Empty(t, g.nominators(2*time.Second))
	}
}

func TestN9OperatorChoosesTheAnchor(t *testing.T) {
	for name, trips := range map[string][][]int{"five voters": paperTopology, "one site": lineOfThree(1)} {
		t.Run(name, func(t *testing.T) {
			g := newGrantCluster(t, trips, func(c *epaxos.Config) { c.Membership.PreferredAnchor = 3 })
			g.runFor(5 * time.Second) // without any writes
			for i, r := range g.replicas {
				require.Equal(t, i == 2, r.DueAnchoring() != nil, "violation of progress: the wish of replica %d", i+1)
			}
			due := g.replicas[2].DueAnchoring()
			require.Equal(t, epaxos.ReplicaID(3), due.Anchor)
			require.Len(t, due.Deputies, len(trips)/2-1)
		})
	}
}

func TestN1ChosenAnchorIsTheHomeWhileItIsHealthy(t *testing.T) {
	g := newGrantCluster(t, paperTopology, withAnchor(5, 4), func(c *epaxos.Config) { c.Membership.PreferredAnchor = 5 })
	g.requireHome(5, 0, 1, 2, 3, 4)
	g.loseAt(5, 20)
	g.requireHome(1, 0, 1, 2, 3)
}

func TestN9NobodyIsNominated(t *testing.T) {
	for name, test := range map[string]struct {
		trips   [][]int
		options []func(*epaxos.Config)
		down    epaxos.ReplicaID
	}{
		"the anchor is the best":        {bentTopology, []func(*epaxos.Config){withAnchor(2)}, 0},
		"the anchor is almost the best": {[][]int{{0, 60, 64}, {60, 0, 60}, {64, 60, 0}}, []func(*epaxos.Config){withAnchor(3)}, 0},
		"the anchor is down":            {bentTopology, []func(*epaxos.Config){withAnchor(3)}, 3},
		"one site":                      {lineOfThree(2), nil, 0},
		"the deputy is the best":        {lineTopology, []func(*epaxos.Config){withAnchor(2, 3)}, 0},
		"the deputy is down":            {lineTopology, []func(*epaxos.Config){withAnchor(2, 3)}, 3},
		"e = 0":                         {bentTopology, []func(*epaxos.Config){withSlowPath}, 0},
		"no homes":                      {bentTopology, []func(*epaxos.Config){withoutHomes}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGrantCluster(t, test.trips, test.options...)
			require.Empty(t, g.nominators(2*time.Second))
			if test.down != 0 {
				g.isolate(test.down)
				g.suspect(0, test.down)
				g.suspect(1, test.down)
			}
			length := 305 * time.Second
			if test.down != 0 {
				length = time.Minute
			}
			require.Empty(t, g.nominators(length), "violation of progress: a needless move pauses all writes")
		})
	}
}

func TestN9LoadDoesNotGiveOneSiteAnAnchor(t *testing.T) {
	g := newGrantCluster(t, lineOfThree(1))
	require.Empty(t, g.nominators(2*time.Second))
	g.queueDelay = func(epaxos.Envelope) time.Duration { return 10 * time.Millisecond }
	require.Empty(t, g.nominators(30*time.Second), "violation of progress: a needless move pauses all writes")
}

func TestN9OneLateProbeGivesNoAnchor(t *testing.T) {
	g := newGrantCluster(t, lineOfThree(10))
	g.write(1)
	g.runFor(10 * time.Second) // idle replicas send no probes
	for _, r := range g.replicas {
		require.Nil(t, r.DueAnchoring(), "violation of progress: a needless move pauses all writes")
	}
}

// twinTopology has two voters in each of two regions, and one in a third.
var twinTopology = [][]int{
	{0, 2, 60, 60, 80}, {2, 0, 60, 60, 80}, {60, 60, 0, 2, 130}, {60, 60, 2, 0, 130}, {80, 80, 130, 130, 0},
}

// splitTopology has two voters on one continent, and three on another. Each of the three has a fast quorum without the
// two, and would lose it if they were the anchor and its deputy.
var splitTopology = [][]int{
	{0, 10, 100, 100, 100}, {10, 0, 100, 100, 100}, {100, 100, 0, 80, 80}, {100, 100, 80, 0, 80}, {100, 100, 80, 80, 0},
}

func bestAnchoring(quorums quorumConfig, trips [][]int) epaxos.Anchoring {
	return quorums.membership().BestAnchoring(func(from, to int) time.Duration {
		return time.Duration(trips[from][to]) * time.Millisecond
	})
}

func TestN9FiveVotersChooseAnAnchorAndItsDeputy(t *testing.T) {
	g := newGrantCluster(t, paperTopology)
	require.Equal(t, []int{1}, g.nominators(6*time.Second))
	require.Equal(t, &epaxos.Anchoring{Anchor: 1, Deputies: []epaxos.ReplicaID{4}}, g.replicas[0].DueAnchoring())
}

// With e = 1, no fast quorum lacks both, so only the rule about sites keeps them apart.
func TestN9AnchorAndDeputyAreInDifferentSites(t *testing.T) {
	for _, quorums := range []quorumConfig{fiveVoters, {5, 2, 1}} {
		a := bestAnchoring(quorums, twinTopology)
		for _, deputy := range a.Deputies {
			require.Greater(t, twinTopology[a.Anchor-1][deputy-1], 5, "violation of progress: %+v", a)
		}
	}
}

// On random maps, no voter may need longer for a fast quorum because of the deputies, whichever site has failed.
func TestN9DeputiesDelayNoWriteWithoutConflicts(t *testing.T) {
	random, anchored := newRand(1), 0
	for range 300 {
		quorums := []quorumConfig{fiveVoters, {7, 3, 2}}[random.IntN(2)]
		trips := randomMap(random, quorums.n)
		plain, m := quorums.membership(), quorums.membership()
		m.Anchoring = bestAnchoring(quorums, trips)
		if m.Anchor == 0 {
			continue
		}
		anchored++
		for failed := -1; failed < quorums.n; failed++ {
			for leader := range quorums.n {
				with, without := millisToFastQuorum(m, trips, leader, failed), millisToFastQuorum(plain, trips, leader, failed)
				require.LessOrEqual(t, float64(with), 1.03*float64(without)+1.5,
					"violation of progress: %+v delays r%d without the site of r%d in %v", m.Anchoring, leader+1, failed+1, trips)
			}
		}
	}
	require.Greater(t, anchored, 150, "most maps have a suitable choice")
}

// randomMap returns the round trips between points on a plane. Some of them share a site.
func randomMap(random *rand.Rand, n int) [][]int {
	points := make([]complex128, n)
	for i := range points {
		points[i] = complex(float64(20*random.IntN(10)), float64(20*random.IntN(10)))
		if i > 0 && random.IntN(4) == 0 {
			points[i] = points[i-1]
		}
	}
	trips := make([][]int, n)
	for i, from := range points {
		for _, to := range points {
			trips[i] = append(trips[i], int(cmplx.Abs(from-to)))
		}
	}
	return trips
}

// millisToFastQuorum returns how long a leader waits for votes while the site of a voter has failed, unless that is -1.
func millisToFastQuorum(m epaxos.Membership, trips [][]int, leader, failed int) int {
	const never = 1000
	runs := func(column int) bool { return failed < 0 || trips[failed][column] > 0 }
	for _, millis := range slices.Sorted(slices.Values(trips[leader])) {
		var voters voterSet
		for column, id := range m.Voters {
			if runs(column) && trips[leader][column] <= millis {
				voters |= 1 << id
			}
		}
		if runs(leader) && isFastQuorum(m, m.Voters[leader], voters) {
			return millis
		}
	}
	return never
}

// A change of the members can leave a choice that the voters would not make.
func TestN9UnsuitableChoiceIsReplaced(t *testing.T) {
	g := newGrantCluster(t, splitTopology, withAnchor(1, 2))
	require.Empty(t, g.nominators(290*time.Second))
	nominators := g.nominators(15 * time.Second)
	require.Len(t, nominators, 1, "violation of progress: the three voters still wait for the other continent")
	require.Equal(t, bestAnchoring(fiveVoters, splitTopology), *g.replicas[nominators[0]-1].DueAnchoring())
}

// Without the anchor and its deputy, all writes take the slow path, or wait for the slow one.
func TestN9AnchorIsGivenUpAfterTwoFailures(t *testing.T) {
	for name, failDeputy := range map[string]func(*grantCluster){
		"down": func(g *grantCluster) { g.fail(4) },
		"slow": func(g *grantCluster) { g.slowDown(4) },
	} {
		t.Run(name, func(t *testing.T) {
			g := newBusyPaperCluster(t)
			g.fail(1)
			require.Empty(t, g.nominators(5*time.Second), "violation of progress: one failure pauses all writes")
			failDeputy(g)
			require.Equal(t, []int{2}, g.nominators(4*time.Second), "violation of progress: nobody gives the anchor up")
			require.Equal(t, &epaxos.Anchoring{}, g.replicas[1].DueAnchoring())
		})
	}
}

// Only Virginia has lost its links to the anchor and its deputy. It takes itself for the home until rule N10 applies,
// which a third cut delays.
func TestN9OneVoterDoesNotGiveUpTheAnchor(t *testing.T) {
	g := newBusyPaperCluster(t)
	g.cutLink(2, 1)
	g.cutLink(2, 4)
	require.Empty(t, g.nominators(time.Second))
	g.cutLink(4, 5)
	for range 10 {
		require.Empty(t, g.nominators(500*time.Millisecond), "violation of progress: a needless change pauses all writes")
	}
}
