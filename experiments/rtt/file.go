package rtt

import (
	"bytes"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/epaxos/epaxos/experiments/wan"
)

// Load reads some sites of a table from a file, which is CSV if its name ends in .csv, .tsv or .txt, and otherwise
// JSON. The path is the name of the profile. The notes tell the user how it differs from the file.
func Load(path string, used Selection) (p wan.Profile, notes []string, err error) {
	f, err := os.Open(path)
	if err != nil {
		return p, nil, fmt.Errorf("round trips: %w", err)
	}
	defer f.Close()
	parse := parseJSON
	if slices.Contains([]string{".csv", ".tsv", ".txt"}, strings.ToLower(filepath.Ext(path))) {
		parse = parseCSV
	}
	if p, notes, err = read(f, parse, used); err != nil {
		return p, nil, fmt.Errorf("round trips in %s: %w", path, err)
	}
	p.Name = path
	return p, notes, nil
}

// parser reads one format.
type parser func(text []byte) (measurements, error)

func read(in io.Reader, parse parser, used Selection) (p wan.Profile, notes []string, err error) {
	text, err := io.ReadAll(io.LimitReader(transform.NewReader(in, unicode.BOMOverride(transform.Nop)), fileBytesMax+1))
	switch {
	case err != nil:
		return p, nil, err
	case len(text) > fileBytesMax:
		return p, nil, fmt.Errorf("the file is larger than %d MiB", fileBytesMax>>20)
	case !utf8.Valid(text) || bytes.Contains(text, []byte{0}):
		return p, nil, errors.New("the file is not text in UTF-8: save it as CSV or JSON with this encoding")
	}
	all, err := parse(text)
	if err != nil {
		return p, nil, err
	}
	t, err := used.table(all)
	if err != nil {
		return p, nil, err
	}
	p, notes, err = t.Profile()
	return p, append(all.notes(), notes...), err
}

func parseJSON(text []byte) (measurements, error) {
	var t Table
	if err := json.Unmarshal(text, &t, json.RejectUnknownMembers(true), json.MatchCaseInsensitiveNames(true)); err != nil {
		return nil, fmt.Errorf(`%w: write {"sites": ["A", "B"], "rtt_ms": [[0, 80], [80, 0]]}, or CSV in a file named *.csv`,
			err)
	}
	for i := range t.Sites {
		t.Sites[i] = tidy(t.Sites[i])
	}
	return t, t.checkShape()
}
