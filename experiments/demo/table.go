package demo

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// print writes the report as a table with a summary.
func (r *Report) print(out io.Writer) {
	fmt.Fprintln(out)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "region\treplica\tops\tp50 ms\tp99 ms\t"+
		"fast path\tnearest quorum ms\terrors\tlongest gap ms\tat s\t")
	for i := range r.Regions {
		row := &r.Regions[i]
		replica := fmt.Sprint(row.Replica)
		if row.Anchor {
			replica += " anchor"
		}
		if row.Killed {
			replica += " killed"
		}
		fmt.Fprintf(table, "%s\t%s\t%d\t%.1f\t%.1f\t%s\t%s\t%d\t%.1f\t%.1f\t\n",
			row.Name, replica, row.Ops, row.P50MS, row.P99MS,
			formatOptional(row.FastPathShare, 100, "%.1f %%"), formatOptional(row.NearestQuorumRTTMS, 1, "%.1f"),
			row.Errors, row.MaxGapMS, row.MaxGapAtMS/1000)
	}
	table.Flush() // the terminal may be closed
	fmt.Fprintf(out, "\n%d operations, %.0f per second, %.1f us of processor time each for replicas and clients\n",
		r.TotalOps, r.Throughput, r.CPUMicrosPerOp)
	fmt.Fprintf(out, "errors: %d; linearizable: %s; states equal: %s\n", r.Errors,
		formatCheck(r.Linearizable, r.Settings.Verify), formatCheck(r.StateEqual, r.Settings.Verify))
	if r.Settings.Kill != "" {
		fmt.Fprintf(out, "kill %s: replicas are suspected after %.0f ms; the longest gap in other regions was %.1f ms\n",
			r.Settings.Kill, r.SuspectTimeoutMS, r.MaxGapMS)
	}
}

func formatOptional(value *float64, scale float64, format string) string {
	if value == nil {
		return "-"
	}
	return fmt.Sprintf(format, *value*scale)
}
