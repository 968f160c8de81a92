package lab

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/experiments"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/internal/version"
)

// describeLoad summarizes the load, the workload and the durations in one line.
func (b *benchmark) describeLoad() string {
	text := fmt.Sprintf("%s in each of %s; %s; %v of warm-up, %v measured", b.spec.Load,
		formatCount(len(b.regions), "region"), b.describeWorkload(), b.warmup, b.duration)
	if b.noSession {
		text += "; without sessions"
	}
	return text
}

func formatCount(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

func (b *benchmark) describeWorkload() string {
	s := &b.spec
	var parts []string
	for _, p := range []struct {
		share float64
		name  string
	}{
		{s.WritePercent, fmt.Sprintf("puts of %d bytes", max(s.ValueBytes, 16))},
		{s.AddPercent, "adds"}, {s.TxnPercent, "transactions"},
		{100 - s.WritePercent - s.AddPercent - s.TxnPercent, b.consistency + " gets"},
	} {
		if p.share > 0 {
			parts = append(parts, fmt.Sprintf("%g %% %s", p.share, p.name))
		}
	}
	text := strings.Join(parts, ", ")
	switch {
	case s.ZipfExponent > 0:
		text += fmt.Sprintf("; %d shared keys, zipf %g", s.SharedKeyCount, s.ZipfExponent)
	case s.ShareAllKeys:
		text += fmt.Sprintf("; %d shared keys, uniform", s.SharedKeyCount)
	}
	return text + fmt.Sprintf("; %g %% on one key", s.ConflictPercent)
}

// printProgress prints the throughput, latencies and errors of one second to standard error.
func (b *benchmark) printProgress(s bench.SecondStats) {
	note := ""
	if s.Warmup {
		note = "  (warm-up)"
	}
	fmt.Fprintf(b.Env.Stderr, "%7.1fs %8d/s  p50 %s  p99 %s  max %s  open %d  errors %d%s\n", s.At.Seconds(), s.Answers,
		cli.FormatMillis(s.P50), cli.FormatMillis(s.P99), cli.FormatMillis(s.Max), s.InFlight, s.Errors, note)
}

// report writes the files of --hdr and --out, and prints the results. It fails if nothing was measured or all
// operations have failed.
func (b *benchmark) report(o *bench.Outcome, resolved bench.Resolved, wall time.Duration) error {
	result := b.result(o, wall)
	if b.hdrFile != "" {
		if err := writeFile(b.hdrFile, o.Total.WriteHDR); err != nil {
			return err
		}
	}
	if b.outDir != "" {
		options := experiments.Options{Name: "bench", OutDir: b.outDir, Command: b.commandLine, Version: version.String()}
		if err := options.WriteFiles(b.htmlReport(o, &result), []measure.Result{result}, wall); err != nil {
			return err
		}
	}
	var err error
	if b.Output == cli.FormatJSON {
		err = cli.PrintJSON(b.Env.Stdout, b.jsonReport(o, &result, resolved))
	} else {
		err = b.printTable(o, resolved)
	}
	switch {
	case err != nil:
		return err
	case o.MeasuredTime <= 0:
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("interrupted during the warm-up: there are no results")}
	case o.Total.Begun > 0 && o.Total.Answered == 0:
		return &cli.ExitError{Code: cli.ExitUnavailable, Err: fmt.Errorf("all operations failed: see the causes above")}
	}
	return nil
}

func writeFile(name string, write func(io.Writer) error) error {
	f, err := os.Create(name)
	if err != nil {
		return fmt.Errorf("create %s: %w", name, err)
	}
	if err := write(f); err != nil {
		f.Close() // err is more useful
		return err
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// result returns the results in the format of "epaxos experiment".
func (b *benchmark) result(o *bench.Outcome, wall time.Duration) measure.Result {
	s := &b.spec
	n := len(b.status.Members.Voters)
	var sites, at []string
	for i := range b.status.Members.Voters {
		sites = append(sites, regionOf(&b.status.Members.Voters[i]).name)
	}
	for _, r := range b.regions {
		at = append(at, r.name)
	}
	r := measure.Result{
		Experiment: "bench", Mode: "bench", Protocol: "epaxos", Family: "epaxos", ReplicaCount: n,
		F: b.status.Members.F, E: b.status.Members.E, PrepareQuorum: b.status.SlowQuorum, AcceptQuorum: b.status.SlowQuorum,
		FastQuorum: b.status.FastQuorum, Profile: "cluster",
		Sites: measure.JoinSites(sites), ClientRegions: measure.JoinSites(at),
		Load: s.Load.String(), ConflictPercent: s.ConflictPercent, Zipf: s.ZipfExponent,
		WritePercent: s.WritePercent, AddPercent: s.AddPercent, TxnPercent: s.TxnPercent,
		ReadMode: b.consistency, ValueBytes: max(s.ValueBytes, 16), WarmupS: b.warmup.Seconds(), Seed: b.seed,
		WallS: new(wall.Seconds()),
	}
	if s.ZipfExponent > 0 || s.ShareAllKeys {
		r.KeyCount = s.SharedKeyCount
	}
	o.FillResult(&r)
	return r
}

// printTable prints the results as a table.
func (b *benchmark) printTable(o *bench.Outcome, resolved bench.Resolved) error {
	out := b.Env.Stdout
	if o.Interrupted {
		fmt.Fprintf(out, "interrupted after %.1fs of the measurement\n", o.MeasuredTime.Seconds())
	}
	t := cli.NewTable(out, "", "RESPONSES", "PER SECOND", "MEAN", "P50", "P90", "P99", "P99.9", "MAX", "FAST", "GAP",
		"ERRORS")
	line := func(p *bench.Stats, whole bool) {
		l := p.Summary()
		fast := "-"
		if p.Commands > 0 {
			fast = fmt.Sprintf("%.1f%%", 100*float64(p.FastCommands)/float64(p.Commands))
		}
		gap := "-"
		rate := "-"
		errors := "-"
		if whole {
			gap = cli.FormatMillis(p.LongestGap)
			rate = fmt.Sprintf("%.1f", o.Rate(p))
			errors = strconv.Itoa(p.Errors())
		}
		ms := func(v float64) string { return fmt.Sprintf("%.1fms", v) }
		t.AddRow(p.Name, p.Answered, rate, ms(l.Mean), ms(l.P50), ms(l.P90), ms(l.P99), ms(l.P999), ms(l.Max), fast, gap,
			errors)
	}
	line(&o.Total, true)
	if len(o.Regions) > 1 {
		for i := range o.Regions {
			line(&o.Regions[i], true)
		}
	}
	if len(o.ByKind) > 1 {
		for _, name := range bench.Kinds {
			if kind, exists := o.ByKind[name]; exists {
				line(&kind, false)
			}
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if b.spec.Load.IsOpen() {
		fmt.Fprintf(out, "\nLatency includes the delay before sending: %.2fms (p50), %.2fms (p99).\n",
			o.SendDelay.P50, o.SendDelay.P99)
	}
	return b.printFailures(o, resolved)
}

// printFailures prints the number of failed operations by cause and outcome, and how the unknown outcomes were
// resolved.
func (b *benchmark) printFailures(o *bench.Outcome, resolved bench.Resolved) error {
	if len(o.Failures) == 0 {
		return nil
	}
	out := b.Env.Stdout
	fmt.Fprintln(out)
	t := cli.NewTable(out, "ERROR", "OUTCOME", "OPERATIONS")
	for _, f := range o.FailureList() {
		t.AddRow(f.Cause, f.Outcome, o.Failures[f])
	}
	if err := t.Flush(); err != nil {
		return err
	}
	switch {
	case o.Total.Unknown == 0:
	case b.noSession:
		fmt.Fprintln(out, "\nOperations with an unknown outcome may have taken effect, or may still do so.")
	default:
		fmt.Fprintf(out, "\nUnknown outcomes, checked afterwards: %d applied, %d not applied, %d still unknown.\n",
			resolved.Applied, resolved.NotApplied, resolved.Unknown)
	}
	return nil
}

type benchFailureJSON struct {
	Cause      string `json:"cause"`
	Outcome    string `json:"outcome"`
	Operations int    `json:"operations"`
}

type benchSecondJSON struct {
	ElapsedSeconds float64 `json:"at_s"` // seconds since the start of the measurement
	Answers        int     `json:"answers"`
	Errors         int     `json:"errors"`
	InFlight       int     `json:"open"`
	P50            float64 `json:"p50_ms"`
	P99            float64 `json:"p99_ms"`
	Max            float64 `json:"max_ms"`
}

// benchJSON is the JSON output of "epaxos bench".
type benchJSON struct {
	Version             string                     `json:"version"`
	Machine             string                     `json:"machine"`
	Processors          int                        `json:"processors"`
	Endpoints           []string                   `json:"endpoints"`
	TargetReplicas      string                     `json:"at"`
	Connections         int                        `json:"connections"`
	UsesSessions        bool                       `json:"sessions"`
	TimeoutSeconds      float64                    `json:"timeout_s"`
	SharedKeys          bool                       `json:"shared_keys"`
	Interrupted         bool                       `json:"interrupted"`
	Result              *measure.Result            `json:"result"` // the results in the format of "epaxos experiment"
	LatencyByOperation  map[string]measure.Latency `json:"operations_ms"`
	AnsweredByOperation map[string]int             `json:"operations_answered"`
	SendDelay           measure.Latency            `json:"sent_late_ms"`
	Failures            []benchFailureJSON         `json:"failures"`
	UnknownOutcomes     benchUnknownJSON           `json:"unknown"`
	Seconds             []benchSecondJSON          `json:"seconds"`
}

// benchUnknownJSON counts the operations with an unknown outcome, and what turned out afterwards.
type benchUnknownJSON struct {
	Operations int `json:"operations"`
	Applied    int `json:"applied"`
	NotApplied int `json:"not_applied"`
	Unknown    int `json:"unknown_for_good"`
}

func (b *benchmark) jsonReport(o *bench.Outcome, result *measure.Result, resolved bench.Resolved) benchJSON {
	d := benchJSON{
		Version: version.String(), Machine: runtime.GOOS + "/" + runtime.GOARCH, Processors: runtime.NumCPU(),
		Endpoints: b.initialEndpoints, TargetReplicas: b.targetReplicas,
		Connections: b.connectionCount, UsesSessions: !b.noSession,
		TimeoutSeconds: b.Timeout.Seconds(),
		SharedKeys:     b.spec.ShareAllKeys || b.spec.ZipfExponent > 0, Interrupted: o.Interrupted, Result: result,
		LatencyByOperation: map[string]measure.Latency{}, AnsweredByOperation: map[string]int{}, SendDelay: o.SendDelay,
		Failures: []benchFailureJSON{}, Seconds: []benchSecondJSON{}, UnknownOutcomes: benchUnknownJSON{
			Operations: o.Total.Unknown, Applied: resolved.Applied, NotApplied: resolved.NotApplied, Unknown: resolved.Unknown,
		},
	}
	for name, kind := range o.ByKind {
		d.LatencyByOperation[name], d.AnsweredByOperation[name] = kind.Summary(), kind.Answered
	}
	for _, f := range o.FailureList() {
		d.Failures = append(d.Failures, benchFailureJSON{f.Cause, f.Outcome.String(), o.Failures[f]})
	}
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	for _, s := range o.PerSecond {
		d.Seconds = append(d.Seconds, benchSecondJSON{
			ElapsedSeconds: ms(s.At) / 1000, Answers: s.Answers, Errors: s.Errors, InFlight: s.InFlight,
			P50: ms(s.P50), P99: ms(s.P99), Max: ms(s.Max),
		})
	}
	return d
}

// htmlReport returns the content of report.html: the latencies by region, and the responses in each second.
func (b *benchmark) htmlReport(o *bench.Outcome, r *measure.Result) report.Report {
	regions := report.Table{
		Title:  "Response times by region, in ms",
		Header: []string{"region", "responses", "per second", "mean", "p50", "p90", "p99", "p99.9", "max", "errors"},
	}
	tail := &report.Lines{
		Title: "Response time", XLabel: "ms", YLabel: "percentage that takes longer", LogX: true, LogY: true,
	}
	var legend []report.LegendEntry
	for i, p := range append([]bench.Stats{o.Total}, o.Regions...) {
		l := p.Summary()
		row := []string{p.Name, strconv.Itoa(p.Answered), fmt.Sprintf("%.1f", o.Rate(&p))}
		for _, v := range []float64{l.Mean, l.P50, l.P90, l.P99, l.P999, l.Max} {
			row = append(row, fmt.Sprintf("%.1f", v))
		}
		regions.Rows = append(regions.Rows, append(row, strconv.Itoa(p.Errors())))
		tail.Series = append(tail.Series, p.TailSeries(report.Style(i)))
		legend = append(legend, report.LegendEntry{Name: p.Name, Style: report.Style(i)})
	}
	seconds := report.Table{
		Title: "Second by second", Header: []string{"second", "responses", "errors", "open", "p50", "p99", "max"},
	}
	var answers report.Series
	for _, s := range o.PerSecond {
		at := fmt.Sprintf("%.1f", s.At.Seconds())
		seconds.Rows = append(seconds.Rows, []string{at, strconv.Itoa(s.Answers), strconv.Itoa(s.Errors),
			strconv.Itoa(s.InFlight), cli.FormatMillis(s.P50), cli.FormatMillis(s.P99), cli.FormatMillis(s.Max)})
		answers.X, answers.Y = append(answers.X, s.At.Seconds()), append(answers.Y, float64(s.Answers))
	}
	rate := &report.Lines{
		Title: "Throughput", XLabel: "seconds", YLabel: "responses per second", Series: []report.Series{answers},
	}
	return report.Report{
		Title: "Benchmark of a running cluster",
		Findings: []report.Finding{{
			Claim: fmt.Sprintf("The cluster answered %.0f operations per second, with %s.", r.Throughput,
				formatCount(o.Total.Errors(), "error")),
			Evidence: fmt.Sprintf("The median is %.1f ms, and the 99th percentile %.1f ms.", r.ExecLatency.P50,
				r.ExecLatency.P99),
		}},
		Figures: []report.Figure{{
			Name: "bench", Title: "What the clients saw", Subtitle: "Measured: " + b.describeLoad() + ".", Legend: legend,
			Panels: []report.Panel{tail, rate},
		}},
		Method: []string{"The replicas are " + r.Sites + ". In an open loop, latency includes the delay before sending."},
		Tables: []report.Table{regions, seconds},
	}
}
