package demo

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/longtest"
)

func defaultOptions() Options {
	return Options{
		ReplicaCount: ReplicasDefault, Duration: DurationDefault, ClientsPerRegion: ClientsDefault,
		WritePercent: WritePercentDefault, RTTProfile: RTTDefault, Seed: 1, Out: io.Discard,
	}
}

// writeProfile writes a profile with n sites at the same distance, and returns its path.
func writeProfile(t *testing.T, n int, rtt float64) string {
	t.Helper()
	var file struct {
		Sites []string    `json:"sites"`
		RTT   [][]float64 `json:"rtt_ms"`
	}
	for i := range n {
		file.Sites = append(file.Sites, string(rune('A'+i)))
		row := slices.Repeat([]float64{rtt}, n)
		row[i] = 0
		file.RTT = append(file.RTT, row)
	}
	body, err := json.Marshal(file)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "table.json")
	require.NoError(t, os.WriteFile(path, body, 0o600))
	return path
}

func TestInvalidOptionsAreRejected(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(o *Options)
		why    string
	}{
		{"four replicas", func(o *Options) { o.ReplicaCount = 4 }, "use 3, 5 or 7"},
		{"no time", func(o *Options) { o.Duration = 0 }, "duration 0s"},
		{"no clients", func(o *Options) { o.ClientsPerRegion = 0 }, "0 clients"},
		{"crowd", func(o *Options) { o.ClientsPerRegion = clientsMax + 1 }, "between 1 and 1000"},
		{"conflict", func(o *Options) { o.ConflictPercent = 101 }, "conflict 101: need a percentage"},
		{"writes", func(o *Options) { o.WritePercent = -1 }, "writes -1: need a percentage"},
		{
			"kill of an unknown replica", func(o *Options) { o.Kill = &Kill{Replica: 6} },
			"kill 6@0s: there are replicas 1 to 5",
		},
		{"kill after the end", func(o *Options) { o.Kill = &Kill{1, o.Duration} }, "over after 15s"},
		{"no such table", func(o *Options) { o.RTTProfile = "wan4" }, "wan3, wan5, wan7, none, or a file"},
		{"small table", func(o *Options) { o.RTTProfile = writeProfile(t, 3, 1) }, "take 5 sites"},
	} {
		o := defaultOptions()
		c.change(&o)
		if err := o.Validate(); err == nil || !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: %v, want an error about %q", c.name, err, c.why)
		}
	}
	o := defaultOptions()
	if err := o.Validate(); err != nil {
		t.Errorf("the defaults: %v", err)
	}
}

func TestParseKill(t *testing.T) {
	kill, err := ParseKill("2@5s")
	if err != nil || kill != (Kill{Replica: 2, At: 5 * time.Second}) || kill.String() != "2@5s" {
		t.Errorf("%v, %v", kill, err)
	}
	for _, text := range []string{"", "2", "2@", "@5s", "0@5s", "x@5s", "2@5", "2@-5s", "-1@5s"} {
		if kill, err := ParseKill(text); err == nil || !strings.Contains(err.Error(), "such as 2@5s") {
			t.Errorf("%q: %v, %v", text, kill, err)
		}
	}
}

func TestProfileTakesSitesFromOneTable(t *testing.T) {
	for _, c := range []struct {
		rtt      string
		replicas int
		sites    string
	}{
		{"wan5", 3, "VA CA OR"}, {"wan5", 5, "VA CA OR JP EU"}, {"wan5", 7, "VA CA OR JP EU SP SG"},
		{"wan3", 3, "VA CA OR"}, {"wan7", 7, "VA CA OR JP EU SP SG"}, {writeProfile(t, 7, 1), 5, "A B C D E"},
	} {
		o := Options{RTTProfile: c.rtt, ReplicaCount: c.replicas}
		p, _, err := o.profile()
		if err != nil || strings.Join(p.Sites, " ") != c.sites || p.Name != c.rtt {
			t.Errorf("%s, %d replicas: %+v, %v", c.rtt, c.replicas, p, err)
		}
	}
}

func TestClientsAreNextToTheirReplica(t *testing.T) {
	p, err := wan.Named("wan3")
	require.NoError(t, err)
	twice := loopback.WithClientSites(&p)
	require.NoError(t, twice.Validate())
	const client, va, ca = 3, 0, 1 // the clients of VA, their replica, another replica
	if twice.OneWay(client, va) != 0 || twice.OneWay(client, ca) != p.OneWay(va, ca) {
		t.Errorf("%v to their own replica, %v to that of CA", twice.OneWay(client, va), twice.OneWay(client, ca))
	}
}

// sampleReport returns a report with a killed replica and an undecided check.
func sampleReport() *Report {
	r := &Report{
		ReplicaCount: 3, Throughput: 35, CPUMicrosPerOp: 12.25, Linearizable: new(true), SuspectTimeoutMS: 1000,
		Settings: Settings{RTTProfile: "wan3", DurationMS: 2000, ClientsPerRegion: 10, WritePercent: 50, Kill: "2@1s", Verify: true, Seed: 1},
		Version:  "v1",
	}
	r.addRegion(Region{
		Name: "VA", Replica: 1, Ops: 50, P50MS: 60.125, P99MS: 80, FastPathShare: new(0.875), NearestQuorumRTTMS: new(59.9),
		MaxGapMS: 61, MaxGapAtMS: 100,
	})
	r.addRegion(Region{Name: "CA", Replica: 2, Killed: true, Ops: 5, Errors: 4, MaxGapMS: 1500, MaxGapAtMS: 1000})
	r.addRegion(Region{
		Name: "OR", Replica: 3, Ops: 15, P50MS: 21.1, FastPathShare: new(1.0), NearestQuorumRTTMS: new(21.1), MaxGapMS: 30,
	})
	return r
}

func TestReportTotals(t *testing.T) {
	r := sampleReport()
	if r.TotalOps != 70 || r.Errors != 0 || r.MaxGapMS != 61 {
		t.Errorf("%d operations of all regions, %d errors and %v ms of those not killed", r.TotalOps, r.Errors, r.MaxGapMS)
	}
}

func TestReportJSON(t *testing.T) {
	path := filepath.Join(t.TempDir(), "report.json")
	require.NoError(t, sampleReport().write(path))
	body, err := os.ReadFile(path)
	require.NoError(t, err)
	var report map[string]any
	require.NoError(t, json.Unmarshal(body, &report))
	for _, name := range []string{
		"replicas", "regions", "total_ops", "throughput", "errors", "max_gap_ms", "cpu_us_per_op",
		"linearizable", "state_equal", "settings", "suspicion_ms", "version",
	} {
		if _, found := report[name]; !found {
			t.Errorf("no %q", name)
		}
	}
	if report["linearizable"] != true || report["state_equal"] != nil {
		t.Errorf("proved %v, open %v", report["linearizable"], report["state_equal"])
	}
	killed := report["regions"].([]any)[1].(map[string]any)
	want := map[string]any{
		"name": "CA", "replica": 2.0, "killed": true, "anchor": false, "ops": 5.0, "p50_ms": 0.0, "p99_ms": 0.0, "fast_path": nil,
		"nearest_quorum_rtt_ms": nil, "errors": 4.0, "max_gap_ms": 1500.0, "max_gap_at_ms": 1000.0,
	}
	if !maps.Equal(killed, want) {
		t.Errorf("%v, want %v", killed, want)
	}
}

func TestReportTable(t *testing.T) {
	var out bytes.Buffer
	sampleReport().print(&out)
	want := `
  region   replica  ops  p50 ms  p99 ms  fast path  nearest quorum ms  errors  longest gap ms  at s
      VA         1   50    60.1    80.0     87.5 %               59.9       0            61.0   0.1
      CA  2 killed    5     0.0     0.0          -                  -       4          1500.0   1.0
      OR         3   15    21.1     0.0    100.0 %               21.1       0            30.0   0.0

70 operations, 35 per second, 12.2 us of processor time each for replicas and clients
errors: 0; linearizable: yes; states equal: UNDECIDED
kill 2@1s: replicas are suspected after 1000 ms; the longest gap in other regions was 61.0 ms
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}

func TestReportErr(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(r *Report)
		why    string // a part of the expected error; empty if there must be none
	}{
		{"all proved", func(*Report) {}, ""},
		{"errors in other regions", func(r *Report) { r.Errors = 2 }, "2 operations had no definite result"},
		{"nothing done", func(r *Report) { r.TotalOps = 0 }, "no operation"},
		{"undecided", func(r *Report) { r.StateEqual = nil }, "equality of the states is undecided"},
		{
			"violated", func(r *Report) { r.Linearizable = new(false); r.addProblem("because") },
			"linearizability is violated\nbecause",
		},
		{"not requested", func(r *Report) { r.Settings.Verify, r.StateEqual, r.Linearizable = false, nil, nil }, ""},
	} {
		r := sampleReport()
		r.StateEqual = new(true)
		c.change(r)
		err := r.err()
		if c.why == "" && err != nil || c.why != "" && (!errors.Is(err, ErrFailed) || !strings.Contains(err.Error(), c.why)) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// runDemo runs a cluster and checks that it removes its temporary files.
func runDemo(t *testing.T, o Options) *Report {
	t.Helper()
	defer goleak.VerifyNone(t)
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	var out bytes.Buffer
	o.Out = &out
	o.JSONPath = filepath.Join(t.TempDir(), "report.json")
	report, err := Run(t.Context(), o)
	if err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
	if _, err := os.Stat(o.JSONPath); err != nil {
		t.Error(err)
	}
	if !strings.Contains(out.String(), "region") {
		t.Errorf("no table in\n%s", &out)
	}
	return report
}

func TestRunWithoutEmulator(t *testing.T) {
	longtest.Slow(t)
	o := defaultOptions()
	o.ReplicaCount, o.Duration, o.ClientsPerRegion, o.RTTProfile, o.Verify, o.ConflictPercent = 3, 500*time.Millisecond, 4, RTTNone, true, 20
	report := runDemo(t, o)
	if *report.Linearizable != true || *report.StateEqual != true || report.HistoryOps < report.TotalOps {
		t.Errorf("%+v", report)
	}
	for _, row := range report.Regions {
		if row.Ops == 0 || row.Errors > 0 || row.Killed || row.NearestQuorumRTTMS != nil {
			t.Errorf("%+v", row)
		}
	}
}

// TestRunWithKill kills a replica. Its clients must switch to another one.
func TestRunWithKill(t *testing.T) {
	longtest.Only(t, "waits for a suspicion")
	o := defaultOptions()
	o.ReplicaCount, o.Duration, o.ClientsPerRegion, o.RTTProfile, o.Verify, o.ConflictPercent = 3, 3*time.Second, 4, writeProfile(t, 3, 20), true, 30
	o.Kill = &Kill{Replica: 2, At: 200 * time.Millisecond}
	report := runDemo(t, o)
	for i, row := range report.Regions {
		if row.Ops == 0 || row.Killed != (i == 1) || row.NearestQuorumRTTMS == nil || *row.NearestQuorumRTTMS != 20 {
			t.Errorf("%+v", row)
		}
	}
}

// TestFailedRunWritesReport checks that a failed run still writes a report.
func TestFailedRunWritesReport(t *testing.T) {
	o := defaultOptions()
	o.JSONPath = filepath.Join(t.TempDir(), "report.json")
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
	report, err := Run(t.Context(), o)
	if err == nil || report == nil || report.Error == "" {
		t.Fatalf("%+v, %v", report, err)
	}
	if _, err := os.Stat(o.JSONPath); err != nil {
		t.Error(err)
	}
}
