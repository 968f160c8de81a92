package main

import (
	"fmt"
	"io"
	"math"
	"os"
	"slices"
)

// A table collects measurements. Its first side is ours.
type table struct {
	title string
	sides []side
	rows  []*row
}

// A row is one quantity of one load.
type row struct {
	load, unit string
	samples    [][]float64 // for each side, one in each round
}

// A sample is a measured value.
type sample struct {
	unit  string
	value float64
}

func (s sample) String() string { return formatNumber(s.value) + " " + s.unit }

// measureRound measures a load once on each side. The side that begins changes with each round.
func (t *table) measureRound(load string, round int, measure func(side int) ([]sample, error)) error {
	all := make([][]sample, len(t.sides))
	for turn := range t.sides {
		i := (round + turn) % len(t.sides)
		var err error
		if all[i], err = measure(i); err != nil {
			return fmt.Errorf("%s, %s: %w", t.sides[i].name, load, err)
		}
		fmt.Fprintf(os.Stderr, "round %d, %s, %s: %v\n", round+1, load, t.sides[i].name, all[i])
	}
	for i, samples := range all {
		for _, s := range samples {
			r := t.row(load, s.unit)
			r.samples[i] = append(r.samples[i], s.value)
		}
	}
	return nil
}

func (t *table) row(load, unit string) *row {
	for _, r := range t.rows {
		if r.load == load && r.unit == unit {
			return r
		}
	}
	r := &row{load: load, unit: unit, samples: make([][]float64, len(t.sides))}
	t.rows = append(t.rows, r)
	return r
}

// print writes the median of each side in Markdown, with the median and range of the ratios within a round.
func (t *table) print(to io.Writer) {
	if len(t.rows) == 0 {
		return
	}
	lines := [][]string{{t.title, "", t.sides[0].name}, {"---", "---", "--:"}}
	for _, other := range t.sides[1:] {
		lines[0], lines[1] = append(lines[0], other.name, "ratio"), append(lines[1], "--:", "--:")
	}
	for i, r := range t.rows {
		line := []string{r.load, r.unit, formatNumber(median(r.samples[0]))}
		if i > 0 && t.rows[i-1].load == r.load {
			line[0] = ""
		}
		for _, theirs := range r.samples[1:] {
			ratios := make([]float64, len(theirs))
			for round := range theirs {
				ratios[round] = r.samples[0][round] / theirs[round]
			}
			line = append(line, formatNumber(median(theirs)),
				fmt.Sprintf("%.2f (%.2f-%.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios)))
		}
		lines = append(lines, line)
	}
	fmt.Fprintln(to)
	printRows(to, lines)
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

func median(values []float64) float64 {
	values = slices.Sorted(slices.Values(values))
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// formatNumber shows three digits.
func formatNumber(value float64) string {
	switch {
	case math.IsInf(value, 1):
		return "never"
	case value >= 100:
		return fmt.Sprintf("%.0f", value)
	case value >= 10:
		return fmt.Sprintf("%.1f", value)
	default:
		return fmt.Sprintf("%.2f", value)
	}
}
