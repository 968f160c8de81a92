package experiments

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// WriteFiles creates results.csv, results.json, report.html, run.json and an SVG file for each figure in OutDir. Name
// and Version identify the run in run.json.
func (o *Options) WriteFiles(page report.Report, results []measure.Result, wall time.Duration) error {
	if err := os.MkdirAll(o.OutDir, 0o755); err != nil {
		return fmt.Errorf("create the results directory: %w", err)
	}
	record, err := json.MarshalIndent(results, "", " ")
	if err != nil {
		return fmt.Errorf("encode the results: %w", err)
	}
	settings, err := json.MarshalIndent(map[string]any{
		"version": o.Version, "go": runtime.Version(), "machine": runtime.GOOS + "/" + runtime.GOARCH,
		"processors": runtime.NumCPU(), "experiment": o.Name, "runs": len(results),
		"finished": time.Now().UTC().Format(time.RFC3339), "wall_s": wall.Seconds(),
	}, "", " ")
	if err != nil {
		return fmt.Errorf("encode the description of the run: %w", err)
	}
	files := map[string]string{
		"results.csv": CSV(results), "results.json": string(record) + "\n", "report.html": page.HTML(),
		"run.json": string(settings) + "\n",
	}
	for _, f := range page.Figures {
		files[f.Name+".svg"] = f.SVG()
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(o.OutDir, name), []byte(content), 0o644); err != nil {
			return fmt.Errorf("write the results: %w", err)
		}
	}
	return nil
}

// CSV returns one line for each run and region, and one with region "all" for each run. The columns are those of the
// JSON, without distributions and time lines.
func CSV(results []measure.Result) string {
	header := append([]string{"region"}, columnNames(reflect.TypeFor[measure.Result](), "")...)
	rows := [][]string{append(header, "longest_gap_ms")}
	for i := range results {
		r := results[i]
		line := func(region string, gap float64) {
			cells := append([]string{csvText(region)}, csvCells(reflect.ValueOf(r))...)
			rows = append(rows, append(cells, formatFloat(gap)))
		}
		line("all", worstGap(&r))
		for _, region := range results[i].Regions {
			r.Begun, r.Answered, r.Refused, r.Unanswered = region.Begun, region.Answered, region.Refused, region.Unanswered
			r.CommitLatency, r.ExecLatency = region.CommitLatency, region.ExecLatency
			r.Throughput = region.Throughput
			line(region.Site, region.LongestGapMS)
		}
	}
	var b strings.Builder
	_ = csv.NewWriter(&b).WriteAll(rows) // a Builder never fails
	return b.String()
}

// columnNames returns the JSON names of all fields that are not lists. Nested fields are prefixed with the name of
// their struct.
func columnNames(t reflect.Type, prefix string) []string {
	var names []string
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case !f.IsExported() || f.Type.Kind() == reflect.Slice:
		case f.Type == reflect.TypeFor[measure.Latency]():
			names = append(names, columnNames(f.Type, strings.TrimSuffix(name, "_ms")+"_")...)
		case prefix != "":
			names = append(names, prefix+name+"_ms")
		default:
			names = append(names, name)
		}
	}
	return names
}

func csvCells(v reflect.Value) []string {
	var cells []string
	for i := range v.NumField() {
		f := v.Type().Field(i)
		switch value := v.Field(i); {
		case !f.IsExported() || f.Type.Kind() == reflect.Slice:
		case f.Type == reflect.TypeFor[measure.Latency]():
			cells = append(cells, csvCells(value)...)
		default:
			cells = append(cells, csvCell(value))
		}
	}
	return cells
}

func csvCell(v reflect.Value) string {
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return ""
		}
		return csvCell(v.Elem())
	case reflect.Float64:
		return formatFloat(v.Float())
	case reflect.String:
		return csvText(v.String())
	default:
		return fmt.Sprint(v.Interface())
	}
}

// csvText keeps spreadsheets from taking a text for a formula, which quotes do not prevent.
func csvText(text string) string {
	if strings.IndexAny(strings.TrimSpace(text), "=+-@") == 0 {
		return "'" + text
	}
	return text
}

func formatFloat(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }

// progressBar shows on the terminal how many runs have finished.
type progressBar struct {
	out       io.Writer
	runCount  int
	doneCount int
	startedAt time.Time
}

func newProgressBar(out io.Writer, total int) *progressBar {
	return &progressBar{out: out, runCount: total, startedAt: time.Now()}
}

const progressWidth = 30

func (p *progressBar) advance(point *measure.Point) {
	p.doneCount++
	if p.out == nil {
		return
	}
	filled := progressWidth * p.doneCount / p.runCount
	fmt.Fprintf(p.out, "\r[%s%s] %d of %d runs, %.0f s  %-32s", strings.Repeat("#", filled),
		strings.Repeat(".", progressWidth-filled), p.doneCount, p.runCount, time.Since(p.startedAt).Seconds(),
		point.Protocol.Title)
}

func (p *progressBar) finish() {
	if p.out != nil {
		fmt.Fprintln(p.out)
	}
}
