package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
)

// columns are the measures of the table. If a measure does not exist, it is NaN.
var columns = []struct {
	name string
	of   func(measurement) float64
}{
	{"per second", func(m measurement) float64 { return m.operations() / m.seconds }},
	{"p50 ms", func(m measurement) float64 { return m.orNaN(m.latency.P50) }},
	{"p99 ms", func(m measurement) float64 { return m.orNaN(m.latency.P99) }},
	{"CPU s per 1,000", func(m measurement) float64 { return m.usage.cpuSeconds / m.operations() * 1000 }},
	{"% of a core", func(m measurement) float64 { return m.usage.cpuSeconds / m.seconds / m.memberCount * 100 }},
	{"memory MiB", func(m measurement) float64 { return m.usage.residentBytes / m.memberCount / (1 << 20) }},
	{"KiB written", func(m measurement) float64 {
		return m.usage.deviceWrittenBytes / m.memberCount / m.operations() / 1024
	}},
}

func (m measurement) operations() float64 { return m.orNaN(float64(m.succeededCount)) }

// orNaN returns value, or NaN if no operation succeeded.
func (m measurement) orNaN(value float64) float64 {
	if m.succeededCount == 0 {
		return math.NaN()
	}
	return value
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }

// printTable writes three lines for each scenario, in Markdown.
func printTable(to io.Writer, scenarios []*scenario, other string) {
	rows := [][]string{{"scenario", ""}, {"---", "---"}}
	for _, column := range columns {
		rows[0] = append(rows[0], column.name)
		rows[1] = append(rows[1], "--:")
	}
	var failures []string
	for _, s := range scenarios {
		lines := [][]string{{s.name, "epaxos"}, {"", other}, {"", "ratio"}}
		for _, column := range columns {
			ours, theirs := median(s.results[0], column.of), median(s.results[1], column.of)
			for i, value := range []float64{ours, theirs, ours / theirs} {
				lines[i] = append(lines[i], formatNumber(value))
			}
		}
		rows = append(rows, lines...)
		for i, side := range s.results {
			for _, m := range side {
				if m.failedCount > 0 {
					failures = append(failures, fmt.Sprintf("%s, %s: %d operations failed; the first one: %s",
						lines[i][1], s.name, m.failedCount, m.firstFailure))
				}
			}
		}
	}
	printRows(to, rows)
	fmt.Fprintln(to, "\nCPU time per 1,000 operations is that of all members together. "+
		"The columns behind it are for each member.\n"+
		"KiB written are those of the disk per operation, so other programs must not write much.")
	if len(failures) > 0 {
		fmt.Fprintf(to, "\n%s\n", strings.Join(failures, "\n"))
	}
}

// printRows writes a table in Markdown. The first two columns are aligned to the left.
func printRows(to io.Writer, rows [][]string) {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], len(cell))
		}
	}
	for _, row := range rows {
		for i, cell := range row {
			if i < 2 {
				fmt.Fprintf(to, "| %-*s ", widths[i], cell)
			} else {
				fmt.Fprintf(to, "| %*s ", widths[i], cell)
			}
		}
		fmt.Fprintln(to, "|")
	}
}

func median(side []measurement, of func(measurement) float64) float64 {
	var values []float64
	for _, m := range side {
		values = append(values, of(m))
	}
	slices.Sort(values)
	n := len(values)
	if n == 0 {
		return math.NaN()
	}
	return (values[(n-1)/2] + values[n/2]) / 2
}

// formatNumber shows three digits.
func formatNumber(value float64) string {
	switch {
	case math.IsNaN(value) || math.IsInf(value, 0):
		return "-"
	case value >= 100:
		return fmt.Sprintf("%.0f", value)
	case value >= 10:
		return fmt.Sprintf("%.1f", value)
	case value > 0 && value < 0.1:
		return fmt.Sprintf("%.4f", value)
	default:
		return fmt.Sprintf("%.2f", value)
	}
}
