package epaxos_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// loseAt lets the others report that their packets to a replica are lost.
func (g *grantCluster) loseAt(id epaxos.ReplicaID, percent uint8) {
	for i, r := range g.replicas {
		if i != int(id)-1 {
			r.ReportLoss(id, percent)
		}
	}
}

func TestL12OnlyTheVoterWithBadLinksIsLossy(t *testing.T) {
	for name, test := range map[string]struct {
		report func(*grantCluster)
		lossy  epaxos.ReplicaID
	}{
		"its incoming packets": {func(g *grantCluster) { g.loseAt(2, 20) }, 2},
		"its outgoing packets": {func(g *grantCluster) {
			for _, to := range []epaxos.ReplicaID{1, 3, 4, 5} {
				g.replicas[1].ReportLoss(to, 20)
			}
		}, 2},
		"one link":   {func(g *grantCluster) { g.replicas[0].ReportLoss(2, 50) }, 0},
		"usual loss": {func(g *grantCluster) { g.loseAt(2, 4) }, 0},
		"all links": {func(g *grantCluster) {
			for id := range epaxos.ReplicaID(5) {
				g.loseAt(id+1, 10+uint8(id))
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			g := newBusyPaperCluster(t)
			test.report(g)
			g.runFor(3 * time.Second)
			for i, r := range g.replicas {
				for id := range epaxos.ReplicaID(5) {
					require.Equal(t, id+1 == test.lossy, r.LossPercent(id+1) > 0,
						"violation of progress: what replica %d thinks of replica %d", i+1, id+1)
				}
			}
		})
	}
}

func TestN1SickAnchorIsNotTheHome(t *testing.T) {
	t.Run("lossy", func(t *testing.T) {
		g := newBusyPaperCluster(t)
		g.loseAt(1, 20)
		g.requireHome(2, 1, 2, 3, 4)
		g.loseAt(1, 0)
		g.requireHome(1, 0, 1, 2, 3, 4)
	})
	t.Run("far away", func(t *testing.T) {
		g := newBusyPaperCluster(t)
		g.delayAt(1, 200*time.Millisecond)
		g.runWriteLoad(3*time.Second, 1, 2, 3, 4)
		g.requireHome(2, 1, 2, 3, 4)
		g.delayAt(1, 0)
		g.requireHome(1, 0, 1, 2, 3, 4)
	})
}

// delayAt delays all messages from and to a replica.
func (g *grantCluster) delayAt(id epaxos.ReplicaID, delay time.Duration) {
	g.queueDelay = func(e epaxos.Envelope) time.Duration {
		if e.From == id || e.To == id {
			return delay
		}
		return 0
	}
}

// If the distant voter led copies of its requests, all other writes of the key would wait for these.
func TestN4DistantVoterLeadsNoCopies(t *testing.T) {
	for _, delay := range []time.Duration{250 * time.Millisecond, 400 * time.Millisecond} {
		g := newBusyPaperCluster(t)
		g.delayAt(3, delay)
		g.runWriteLoad(6*time.Second, 0, 1, 3, 4)
		clear(g.ledByColumn)
		g.write(2)
		g.runWriteLoad(3*time.Second, 0, 1, 3, 4)
		require.Zero(t, g.ledByColumn[2], "violation of progress: with a delay of %v, the voter has led its request", delay)
	}
}
