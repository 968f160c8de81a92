package rtt

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

const csvForm = "separate cells by commas, not by semicolons or tabs, and name the sites in the first row and column"

// parseCSV reads a header with the sites, and their rows in any order. It skips empty rows, titles and notes.
func parseCSV(text []byte) (t Table, err error) {
	reader := csv.NewReader(bytes.NewReader(text))
	reader.FieldsPerRecord, reader.TrimLeadingSpace, reader.LazyQuotes = -1, true, true
	for {
		cells, err := reader.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return t, err
		}
		for len(cells) > 0 && tidy(cells[len(cells)-1]) == "" {
			cells = cells[:len(cells)-1]
		}
		if t.Sites == nil && len(cells) > 2 {
			err = t.readHeader(cells[1:])
		} else if t.Sites != nil && len(cells) > 1 {
			err = t.readRow(cells[0], cells[1:])
		}
		if err != nil {
			line, _ := reader.FieldPos(0)
			return t, fmt.Errorf("line %d: %w", line, err)
		}
	}
	if !slices.ContainsFunc(t.RTT, func(row []*float64) bool { return row != nil }) {
		return t, errors.New("there is no table: end lines with LF or CRLF, " + csvForm)
	}
	for i, row := range t.RTT {
		if row == nil { // as in a triangular table
			t.RTT[i] = make([]*float64, len(t.Sites))
		}
	}
	return t, nil
}

func (t *Table) readHeader(names []string) (err error) {
	t.Sites, err = siteNames(names)
	t.RTT = make([][]*float64, len(t.Sites))
	return err
}

func (t *Table) readRow(name string, cells []string) error {
	from := slices.Index(t.Sites, tidy(name))
	switch {
	case from < 0:
		return fmt.Errorf("%.70q is none of the sites %q: %s", name, t.Sites, csvForm)
	case t.RTT[from] != nil:
		return fmt.Errorf("%q has a second row", t.Sites[from])
	case len(cells) > len(t.Sites):
		return t.rowLengthError(from, len(cells))
	}
	t.RTT[from] = make([]*float64, len(t.Sites))
	for to, cell := range cells {
		if !strings.ContainsFunc(cell, unicode.IsDigit) {
			continue // not measured: empty, or a text such as N/A
		}
		millis, err := strconv.ParseFloat(tidy(strings.TrimSuffix(tidy(cell), "ms")), 64)
		if err != nil && to != from {
			return fmt.Errorf("%q to %q is %.70q: write milliseconds, such as 92.4", t.Sites[from], t.Sites[to], cell)
		}
		t.RTT[from][to] = &millis
	}
	return nil
}
