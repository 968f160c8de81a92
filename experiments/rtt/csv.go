package rtt

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

const csvForm = "name the sites in the first row and column, or write a line FROM,TO,MILLISECONDS for each pair"

// line is a line of a CSV file, without the empty cells at its end.
type line struct {
	number int
	cells  []string
}

// cell is the text of a round trip. It is only parsed if its sites are used.
type cell struct {
	line int
	text string
}

// sheet is the content of a CSV file. It only has the cells that were written, because most may be missing.
type sheet struct {
	separator rune
	sites     []string
	known     map[string]bool
	cells     map[[2]string]cell // by the sites from and to
	strays    []string           // the sites of a matrix that have no column
}

// parseCSV reads a matrix or a list of pairs. It skips empty rows, titles and notes.
func parseCSV(text []byte) (measurements, error) {
	s := &sheet{separator: separatorOf(text), known: map[string]bool{}, cells: map[[2]string]cell{}}
	lines, err := readLines(text, s.separator)
	if err != nil {
		return nil, err
	}
	first := slices.IndexFunc(lines, func(l line) bool { return len(l.cells) > 2 })
	if first < 0 {
		return nil, errors.New("there is no table: end lines with LF or CRLF, and " + csvForm)
	}
	header, rows := lines[first], lines[first+1:]
	isMatrix := slices.ContainsFunc(rows, func(l line) bool { return slices.Contains(header.cells[1:], l.cells[0]) })
	switch {
	case len(header.cells) == 3 && header.cells[0] != "" && timePattern.MatchString(header.cells[2]):
		return s, s.readPairs(lines[first:])
	case isMatrix:
		return s, s.readMatrix(header.cells[1:], rows)
	case len(header.cells) == 3 && len(rows) > 0:
		return s, s.readPairs(rows)
	}
	return nil, fmt.Errorf("there is no table, because no row has the name of a site in line %d: end lines with LF or "+
		"CRLF, and %s", header.number, csvForm)
}

// separatorOf returns the separator with which most of the text is round trips. Spreadsheets choose it by language.
func separatorOf(text []byte) rune {
	best, most := ',', 0
	for _, separator := range ",;\t" {
		length := 0
		for l := range bytes.Lines(text) {
			for c := range bytes.SplitSeq(l, []byte{byte(separator)}) {
				length += len(timePattern.Find(bytes.Trim(c, "\" \r\n")))
			}
		}
		if length > most {
			best, most = separator, length
		}
	}
	return best
}

var timePattern = regexp.MustCompile(`^\d+([.,]\d+)? ?(ms)?$`)

// readLines returns the lines that have more than one cell.
func readLines(text []byte, separator rune) (lines []line, err error) {
	reader := csv.NewReader(bytes.NewReader(text))
	reader.Comma = separator
	reader.FieldsPerRecord = -1
	reader.LazyQuotes = true
	reader.TrimLeadingSpace = separator != '\t' // it would skip the tabs around empty cells
	for {
		cells, err := reader.Read()
		if errors.Is(err, io.EOF) {
			return lines, nil
		} else if err != nil {
			return nil, err
		}
		if len(cells) > columnsMax {
			return nil, fmt.Errorf("a line has more than %d cells", columnsMax)
		}
		for i := range cells {
			cells[i] = tidy(cells[i])
		}
		for len(cells) > 0 && cells[len(cells)-1] == "" {
			cells = cells[:len(cells)-1]
		}
		if number, _ := reader.FieldPos(0); len(cells) > 1 {
			lines = append(lines, line{number, cells})
		}
	}
}

// readMatrix reads rows in any order. A site may lack its row or its column.
func (s *sheet) readMatrix(columns []string, rows []line) error {
	for _, site := range columns {
		if s.known[site] && site != "" {
			return fmt.Errorf("two sites are named %.70q", site)
		}
		s.addSite(site)
	}
	hasRow := map[string]bool{}
	for _, row := range rows {
		from, texts := row.cells[0], row.cells[1:]
		switch {
		case hasRow[from]:
			return fmt.Errorf("line %d: %.70q has a second row", row.number, from)
		case len(texts) > len(columns):
			return fmt.Errorf("line %d: %w", row.number, rowLengthError(from, len(texts), len(columns)))
		}
		hasRow[from] = true
		if !s.known[from] {
			s.strays = append(s.strays, from)
		}
		s.addSite(from)
		for to, text := range texts {
			if text != "" {
				s.cells[[2]string{from, columns[to]}] = cell{row.number, text}
			}
		}
	}
	return nil
}

// readPairs reads a line for each round trip. The sites are in the order of their first appearance.
func (s *sheet) readPairs(rows []line) error {
	for _, row := range rows {
		pair := [2]string(row.cells)
		switch earlier, repeated := s.cells[pair]; {
		case len(row.cells) > 3:
			return fmt.Errorf("line %d has %d cells: %s", row.number, len(row.cells), csvForm)
		case repeated:
			return fmt.Errorf("line %d: %.70q to %.70q is in line %d already", row.number, pair[0], pair[1], earlier.line)
		}
		s.addSite(pair[0])
		s.addSite(pair[1])
		s.cells[pair] = cell{row.number, strings.Join(row.cells[2:], "")}
	}
	return nil
}

func (s *sheet) addSite(name string) {
	if !s.known[name] {
		s.known[name], s.sites = true, append(s.sites, name)
	}
}

func (s *sheet) names() []string { return s.sites }

func (s *sheet) notes() []string {
	if len(s.strays) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the rows %.500s have no column, so they count as further sites: check their spelling",
		fmt.Sprintf("%.70q", s.strays))}
}

// groupedThousands matches a number whose comma may be no decimal point.
var groupedThousands = regexp.MustCompile(`^[1-9]\d?,\d{3}$`)

func (s *sheet) roundTrip(from, to int) (*float64, error) {
	c := s.cells[[2]string{s.sites[from], s.sites[to]}]
	if !strings.ContainsFunc(c.text, unicode.IsDigit) {
		return nil, nil // not measured: empty, or a text such as N/A
	}
	number := tidy(strings.TrimSuffix(c.text, "ms"))
	if s.separator == ';' || !groupedThousands.MatchString(number) { // semicolons go with decimal commas
		number = strings.Replace(number, ",", ".", 1)
	}
	millis, err := strconv.ParseFloat(number, 64)
	if err != nil && from != to {
		return nil, fmt.Errorf("line %d: %q to %q is %.70q: write milliseconds, such as 92.4", c.line, s.sites[from],
			s.sites[to], c.text)
	}
	return &millis, nil
}
