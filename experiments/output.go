package experiments

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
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
