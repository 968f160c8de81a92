package sim

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/paxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/verification/longtest"
)

// These tests run the protocols that we compare with EPaxos* in our experiments, using the same node, disk, network and
// faults.

// baseline is one of these protocols, perhaps with a planted bug.
type baseline struct {
	name            string
	kind            paxos.Kind
	quorums         func(n int) paxos.Quorums
	followersLearn  bool
	skipQuorumCheck bool // whether the quorums need not intersect
	noRestore       bool // whether a restart loses everything
	noSync          bool // whether votes are sent before they are synced
}

func baselines() []baseline {
	return []baseline{
		{name: "basicpaxos", kind: paxos.KindBasic, quorums: paxos.Majority},
		{name: "multipaxos", kind: paxos.KindMulti, quorums: paxos.Majority},
		{name: "multipaxos-early", kind: paxos.KindMulti, quorums: paxos.Majority, followersLearn: true},
		{name: "flexiblepaxos", kind: paxos.KindMulti, quorums: func(n int) paxos.Quorums {
			return paxos.Flexible(n, max(2, n/2))
		}},
		{name: "fastpaxos", kind: paxos.KindFast, quorums: paxos.FastQuorums},
	}
}

// noRestoreCore is a core that restores nothing after a restart.
type noRestoreCore struct{ *paxos.Adapter }

func (noRestoreCore) Restore(epaxos.Record) error { return nil }

// noSyncCore is a core that does not wait for its disk.
type noSyncCore struct{ *paxos.Adapter }

func (l noSyncCore) Ready() epaxos.Ready {
	ready := l.Adapter.Ready()
	ready.MustSync = false
	return ready
}

// protocol returns the protocol for a cluster of n replicas.
func (b baseline) protocol(n int) *baselineProtocol {
	q := b.quorums(n)
	return &baselineProtocol{
		faultsTolerated: n - max(q.Prepare, q.Accept),
		newCore: func(s *setup, id epaxos.ReplicaID, m epaxos.Membership, r *rand.Rand) (replica.Core, error) {
			baselineCore, err := paxos.NewAdapter(paxos.Config{
				Kind: b.kind, ID: id, Quorums: q, Rand: r, LeaderOrder: m.Voters, AllowUnsafeQuorums: b.skipQuorumCheck,
				FollowersLearn: b.followersLearn,
				Limits:         paxos.Limits{InFlight: s.limits.InFlight, BatchSize: s.limits.Pack, Queue: s.limits.Queue},
				Timing: paxos.Timing{
					Resend: s.timing.Resend, Fetch: s.timing.Fetch, ElectionStagger: s.timing.Stagger, Gossip: s.timing.Gossip,
					Backoff: s.timing.Fetch, VoteTimeout: s.timing.Resend,
				},
			}, m)
			switch {
			case b.noRestore:
				return noRestoreCore{baselineCore}, err
			case b.noSync:
				return noSyncCore{baselineCore}, err
			default:
				return baselineCore, err
			}
		},
	}
}

// run runs one seed.
func (b baseline) run(n int, seed uint64) (Report, error) {
	return Run(Options{Seed: seed, Replicas: n, Epochs: EpochsOne, protocol: b.protocol(n)})
}

// TestBaselines checks that the baselines are safe under the faults that EPaxos* can tolerate, including restarts,
// and that all requests are finished when the faults have ended.
func TestBaselines(t *testing.T) {
	longtest.Slow(t)
	for _, b := range baselines() {
		for _, n := range []int{3, 4, 5} {
			t.Run(fmt.Sprintf("%s-n%d", b.name, n), func(t *testing.T) {
				t.Parallel()
				first, count := *SeedFlag, cmp.Or(*RunsFlag, longtest.Pick(1, 3))
				began := time.Now()
				var total Report
				for seed := first; seed < first+uint64(count); seed++ {
					report, err := b.run(n, seed)
					if err != nil {
						t.Fatalf("seed %d: %v", seed, err)
					}
					total.Crashes += report.Crashes
					total.Answered += report.Answered
				}
				t.Logf("%d runs, %d crashes, %d answers in %v", count, total.Crashes, total.Answered,
					time.Since(began).Round(time.Millisecond))
				if count > 2 && (total.Answered < 50*count || total.Crashes == 0) {
					t.Errorf("only %d crashes and %d answers", total.Crashes, total.Answered)
				}
			})
		}
	}
}

// TestBrokenBaselines checks that we would find a bug in one of these protocols.
func TestBrokenBaselines(t *testing.T) {
	if testing.Short() {
		t.Skip("one goroutine for each run: nothing for the race detector")
	}
	quorums := func(change func(*paxos.Quorums)) func(int) paxos.Quorums {
		return func(n int) paxos.Quorums {
			q := paxos.FastQuorums(n)
			change(&q)
			return q
		}
	}
	small := quorums(func(q *paxos.Quorums) { q.Prepare, q.Accept = 2, 2 })
	for _, b := range []struct {
		baseline
		n     int
		first uint64 // the seed that last found the bug
	}{
		{baseline{name: "basic with small quorums", kind: paxos.KindBasic, quorums: small, skipQuorumCheck: true}, 5, 1},
		{baseline{name: "multi with small quorums", kind: paxos.KindMulti, quorums: small, skipQuorumCheck: true}, 5, 9},
		{baseline{name: "flexible with quorums that do not intersect", kind: paxos.KindMulti, skipQuorumCheck: true,
			quorums: quorums(func(q *paxos.Quorums) { q.Prepare, q.Accept = 3, 2 })}, 5, 204},
		{baseline{name: "fast with majorities", kind: paxos.KindFast, skipQuorumCheck: true,
			quorums: quorums(func(q *paxos.Quorums) { q.Fast = 3 })}, 5, 20},
		{baseline{name: "basic without memory", kind: paxos.KindBasic, quorums: paxos.Majority, noRestore: true}, 3, 5},
		{baseline{name: "multi without memory", kind: paxos.KindMulti, quorums: paxos.Majority, noRestore: true}, 3, 2},
		{baseline{name: "fast without memory", kind: paxos.KindFast, quorums: paxos.FastQuorums, noRestore: true}, 5, 6},
		{baseline{name: "basic without syncs", kind: paxos.KindBasic, quorums: paxos.Majority, noSync: true}, 3, 5},
		{baseline{name: "multi without syncs", kind: paxos.KindMulti, quorums: paxos.Majority, noSync: true}, 3, 5},
	} {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			for seed := b.first; seed < b.first+300; seed++ {
				_, err := b.run(b.n, seed)
				var v *Violation
				if errors.As(err, &v) && v.Invariant != "progress" {
					text, _, _ := strings.Cut(v.Error(), "\n")
					t.Logf("seed %d: %.200s", seed, text)
					return
				}
			}
			t.Fatal("no checker found the bug")
		})
	}
}
