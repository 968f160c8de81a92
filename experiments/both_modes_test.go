package experiments

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/virtual"
)

// TestBothModesRunEachPoint checks that each point is run in both modes, that disks and processors are not emulated for
// real replicas, and that the report contains both.
func TestBothModesRunEachPoint(t *testing.T) {
	o, err := Defaults("family")
	require.NoError(t, err)
	o.ReplicaCounts, o.Protocols = []int{3}, "epaxos,multipaxos"
	o.Duration, o.Warmup = 300*time.Millisecond, 100*time.Millisecond
	o.BothModes, o.RepeatCount = true, 2
	measured := 0
	o.RealRunner = func(ctx context.Context, p measure.Point) (measure.Result, error) {
		measured++
		if p.Emulation.SyncTime != 0 || p.Emulation.CPUPerMessage != 0 || p.Emulation.JitterPercent != o.Emulation.JitterPercent {
			t.Errorf("played with %+v", p.Emulation)
		}
		r, err := virtual.RunPoint(ctx, p)
		r.Mode, r.ExecLatency.P50 = "real", 2*r.ExecLatency.P50
		return r, err
	}
	points, err := o.points()
	require.NoError(t, err)
	page, results, err := o.runAndReport(t.Context(), points)
	require.NoError(t, err)
	if measured != 12 || len(results) != 24 || results[0].Mode != "sim" || results[12].Mode != "real" {
		t.Fatalf("%d played, %d results", measured, len(results))
	}
	table := page.Sections[0].Table
	if len(table.Rows) != 6 || table.Rows[0][0] != "epaxos, quiet" || table.Rows[5][0] != "multipaxos, failure" {
		t.Fatalf("rows %q", table.Rows)
	}
	for _, row := range table.Rows {
		if len(row) != len(table.Header) || !strings.Contains(row[8], "+") || row[6] == row[7] {
			t.Errorf("row %q", row)
		}
	}
	for _, s := range page.Sections[1:] {
		if !strings.HasPrefix(s.Title, "In virtual time: ") && !strings.HasPrefix(s.Title, "On real replicas: ") {
			t.Errorf("section %q", s.Title)
		}
	}
	if !strings.Contains(page.HTML(), "On real replicas: ") {
		t.Error("the page does not contain the real runs")
	}
}
