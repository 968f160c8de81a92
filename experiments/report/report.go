package report

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Report is the result of an experiment, for the terminal and for the HTML page.
type Report struct {
	Title    string
	Finding  string   // the result in one sentence; may be empty
	Intro    []string // paragraphs
	Sections []Section
}

// Section is a table with an optional chart.
type Section struct {
	Title     string
	Note      string // parameters and explanations
	Chart     *Chart
	Table     Table
	Collapsed bool // whether it is too long for the terminal, and collapsed on the page
	PageOnly  bool // whether it is too wide for the terminal
}

// Table contains text in its first column and mostly numbers in the other columns.
type Table struct {
	Header []string
	Rows   [][]string
}

// Print writes a report to the terminal.
func (r *Report) Print(out io.Writer) {
	if out == nil {
		return
	}
	if r.Finding != "" {
		fmt.Fprintf(out, "\n%s\n", r.Finding)
	}
	for _, s := range r.Sections {
		if s.Collapsed || s.PageOnly {
			continue
		}
		fmt.Fprintf(out, "\n%s\n", s.Title)
		table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
		for _, row := range append([][]string{s.Table.Header}, s.Table.Rows...) {
			fmt.Fprintln(table, strings.Join(row, "\t")+"\t")
		}
		table.Flush() // the terminal may be closed
		if s.Note != "" {
			fmt.Fprintln(out, s.Note)
		}
	}
}
