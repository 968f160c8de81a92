package report

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode/utf8"
)

// Report is the result of an experiment. It begins with the answer, and ends with the details.
type Report struct {
	Title       string
	Definitions string // of the terms in the findings; may be empty
	Findings    []Finding
	Figures     []Figure
	Method      []string // paragraphs
	Tables      []Table
}

// Finding is a statement that was computed from the results.
type Finding struct {
	Claim    string   // one sentence
	Evidence string   // may be empty
	Items    []string // a list after the evidence
}

// Table contains text in its first columns and numbers in the others.
type Table struct {
	Title    string
	Note     string
	Header   []string
	Rows     [][]string
	PageOnly bool // whether it is too large for the terminal
}

const terminalColumns = 100

// Print writes the small tables to a terminal, and then the findings, which thus stay in view. It ignores errors,
// because the terminal may be closed.
func (r *Report) Print(out io.Writer) {
	if out == nil {
		return
	}
	paragraph := func(indent, text string) {
		for _, line := range wrap(text, terminalColumns) {
			fmt.Fprintln(out, indent+line)
		}
	}
	for _, t := range r.Tables {
		if t.PageOnly {
			continue
		}
		fmt.Fprintf(out, "\n%s\n", t.Title)
		table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
		for _, row := range append([][]string{t.Header}, t.Rows...) {
			fmt.Fprintln(table, strings.Join(row, "\t")+"\t")
		}
		table.Flush()
		paragraph("", t.Note)
	}
	if r.Definitions != "" {
		fmt.Fprintln(out)
		paragraph("", r.Definitions)
	}
	for _, f := range r.Findings {
		fmt.Fprintln(out)
		paragraph("", f.Claim)
		paragraph("  ", f.Evidence)
		for _, item := range f.Items {
			fmt.Fprintln(out, "  - "+item)
		}
	}
}

// wrap breaks a text into lines of at most this many characters, unless a word is longer.
func wrap(text string, columns int) []string {
	var lines []string
	for word := range strings.FieldsSeq(text) {
		last := len(lines) - 1
		if last >= 0 && (word == "%" || word == "ms" || utf8.RuneCountInString(lines[last]+word) < columns) {
			lines[last] += " " + word // a unit stays with its number
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}

// FormatNumber formats a number with about four significant digits.
func FormatNumber(v float64) string {
	if math.Abs(v) < 1e-9 {
		return "0"
	}
	digits := int(math.Floor(math.Log10(math.Abs(v)))) + 1
	text := strconv.FormatFloat(v, 'f', max(4-digits, 0), 64)
	if strings.Contains(text, ".") {
		text = strings.TrimRight(strings.TrimRight(text, "0"), ".")
	}
	return text
}
