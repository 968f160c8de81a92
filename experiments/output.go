package experiments

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// WriteFiles creates results.csv, results.json, report.html, run.json and an SVG file for each figure in OutDir, and
// with KeepRequests also requests.csv.
func (o *Options) WriteFiles(page report.Report, results []measure.Result, wall time.Duration) error {
	if err := os.MkdirAll(o.OutDir, 0o755); err != nil {
		return fmt.Errorf("create the results directory: %w", err)
	}
	all, err := json.MarshalIndent(results, "", " ")
	if err != nil {
		return fmt.Errorf("encode the results: %w", err)
	}
	record, err := json.MarshalIndent(o.record(results, wall), "", " ")
	if err != nil {
		return fmt.Errorf("encode the description of the run: %w", err)
	}
	files := map[string]string{
		"results.csv": CSV(results), "results.json": string(all) + "\n", "report.html": page.HTML(),
		"run.json": string(record) + "\n",
	}
	if o.KeepRequests {
		files["requests.csv"] = requestsCSV(results)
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
