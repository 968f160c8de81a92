package experiments

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/virtual"
)

// TestModesMustAgree checks that each point is run in both modes, that disks and processors are not emulated for real
// replicas, and that the check fails exactly if a median differs by more than 10 % and 10 ms.
func TestModesMustAgree(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*measure.Result)
		agrees bool
	}{
		{"local reads 9 ms slower", func(r *measure.Result) { r.ReadLatency.P50 += 9 }, true},
		{"local reads 11 ms slower", func(r *measure.Result) { r.ReadLatency.P50 += 11 }, false},
		{"writes 9 % slower", func(r *measure.Result) { r.WriteLatency.P50 *= 1.09 }, true},
		{"writes 15 % faster", func(r *measure.Result) { r.WriteLatency.P50 *= 0.85 }, false},
		{"no writes", func(r *measure.Result) { r.WriteLatency = measure.Latency{} }, false},
	} {
		o, err := Defaults("workloads")
		require.NoError(t, err)
		o.Protocols, o.Workloads, o.Load, o.Duration, o.Warmup = "epaxos-local", "a", "open:10", time.Second, 0
		o.BothModes, o.MustAgree = true, true
		o.RealRunner = func(ctx context.Context, p measure.Point) (measure.Result, error) {
			if p.Emulation != (measure.Emulation{JitterPercent: o.Emulation.JitterPercent}) {
				t.Errorf("real replicas with %+v", p.Emulation)
			}
			p.Emulation = o.Emulation
			r, err := virtual.RunPoint(ctx, p)
			r.Mode = "real"
			c.change(&r)
			return r, err
		}
		page, err := Run(t.Context(), o)
		require.Equal(t, c.agrees, err == nil, "%s: %v", c.name, err)
		require.Contains(t, page.HTML(), "Measured on real replicas")
	}
}
