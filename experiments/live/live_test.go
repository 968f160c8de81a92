package live

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/verification/longtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shortPoint returns a run of one second with three replicas that are 4 ms apart.
func shortPoint(t *testing.T, protocol string) measure.Point {
	t.Helper()
	protocols, err := measure.ParseProtocols(protocol, 3)
	require.NoError(t, err)
	return measure.Point{
		Experiment: "tiny", Protocol: protocols[0], ReplicaCount: 3, Profile: wan.Uniform(3, 4), Seed: 1,
		Workload: workload.Spec{Load: workload.Load{ClientCount: 2}, ConflictPercent: 20, SharedKeyCount: 100, WritePercent: 80, ValueBytes: 16},
		Warmup:   300 * time.Millisecond, Duration: 700 * time.Millisecond,
	}
}

// TestEveryProtocolAnswersAllRequests runs a point on real replicas, without checking latencies.
func TestEveryProtocolAnswersAllRequests(t *testing.T) {
	protocols := []string{"epaxos", "multipaxos", "basicpaxos", "flexiblepaxos-q2", "fastpaxos"}
	longtest.Only(t, "runs each protocol for seconds")
	for _, protocol := range protocols {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			p := shortPoint(t, protocol)
			r, err := Run(t.Context(), p)
			require.NoError(t, err)
			if r.Mode != "real" || r.Begun == 0 || r.Answered != r.Begun || r.Unanswered != 0 || len(r.Regions) == 0 {
				t.Fatalf("%s: %d begun, %d answered, %d unanswered in %d regions", r.Mode, r.Begun, r.Answered, r.Unanswered,
					len(r.Regions))
			}
			// A request must have been chosen before the client receives a response.
			if r.CommitLatency.P50 <= 0 || r.CommitLatency.P50 > r.ExecLatency.P50 || r.CommitLatency.Max > r.ExecLatency.Max {
				t.Errorf("chosen %+v, answered %+v", r.CommitLatency, r.ExecLatency)
			}
			if *r.MessagesPerCommand <= 0 || *r.BytesPerCommand <= 0 || *r.SyncsPerCommand <= 0 || r.CPUMicrosPerCommand == nil || r.WallS == nil || *r.WallS <= 0 {
				t.Errorf("costs are missing: %+v", r)
			}
			if r.SyncMS != nil || r.CPUMicrosPerMessage != nil || r.SavedBytesPerCommand != nil {
				t.Error("the result contains parameters of virtual time")
			}
		})
	}
}

// TestCancelledRunFails checks that a cancelled run returns an error and releases its resources.
func TestCancelledRunFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	p := shortPoint(t, "multipaxos")
	p.Duration = time.Hour
	done := make(chan error, 1)
	go func() {
		_, err := Run(ctx, p)
		done <- err
	}()
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted run ends with %v", err)
	}
}

// TestOtherSitesSurviveLeaderCrash stops the leader's site with its clients, and checks that all other clients still
// receive responses.
func TestOtherSitesSurviveLeaderCrash(t *testing.T) {
	longtest.Only(t, "waits for an election")
	t.Parallel()
	p := shortPoint(t, "multipaxos")
	p.Fault.CrashedReplica, p.Duration = -1, 2400*time.Millisecond
	r, err := Run(t.Context(), p)
	require.NoError(t, err)
	if !strings.HasSuffix(r.Fault, "stops") || len(r.TimeLine) != 3 || r.Unanswered != 0 || r.Answered == 0 {
		t.Errorf("fault %q, %d lines, %d answered, %d unanswered", r.Fault, len(r.TimeLine), r.Answered, r.Unanswered)
	}
}
