package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/format"
	"os"
	"path/filepath"
	"strings"
)

// mutant is a planted bug.
type mutant struct {
	name        string
	rule        string // the violated rule of docs/internals/protocol
	description string // a description in one sentence
	knownFrom   string // an implementation or paper with this bug
	detectors   []detector
	edits       []edit
}

// edit replaces lines in a file.
type edit struct {
	file     string
	old, new string
}

// readCatalogue reads all planted bugs in a directory, which has a file for each section of the protocol.
func readCatalogue(dir string) ([]mutant, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if err != nil {
		return nil, err
	}
	var all []mutant
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		mutants, err := parseSection(string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, mutants...)
	}
	return all, nil
}

// parseSection parses a file. Each bug begins with a line "=== NAME", and an empty line separates it from the next.
func parseSection(text string) ([]mutant, error) {
	text, found := strings.CutPrefix(text, "=== ")
	if !found {
		return nil, errors.New(`the file must begin with "=== NAME"`)
	}
	var mutants []mutant
	for part := range strings.SplitSeq(text, "\n=== ") {
		name, description, _ := strings.Cut(part, "\n")
		m, err := parseMutant(description)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		m.name = name
		mutants = append(mutants, m)
	}
	return mutants, nil
}

// parseMutant parses one bug. It begins with lines of the form "key: value", and indented lines continue the previous
// one. Then each edit follows, as sections "--- file", "--- old" and "--- new".
func parseMutant(text string) (mutant, error) {
	var m mutant
	head, body, _ := strings.Cut(text, "\n--- file ")
	var fields []string
	for line := range strings.SplitSeq(strings.TrimSpace(head), "\n") {
		if continued, found := strings.CutPrefix(line, " "); found && len(fields) > 0 {
			fields[len(fields)-1] += " " + strings.TrimSpace(continued)
		} else {
			fields = append(fields, line)
		}
	}
	for _, field := range fields {
		if err := m.parseField(field); err != nil {
			return m, err
		}
	}
	for part := range strings.SplitSeq(body, "\n--- file ") {
		file, rest, _ := strings.Cut(part, "\n--- old\n")
		old, replacement, found := strings.Cut(rest, "--- new\n")
		if !found || strings.ContainsAny(file, " \n") || strings.Contains(replacement, "\n--- ") {
			return m, fmt.Errorf("an edit needs \"--- file\", \"--- old\" and \"--- new\", but is:\n%s", part)
		}
		if replacement != "" && !strings.HasSuffix(replacement, "\n") {
			replacement += "\n" // the split at the next "--- file" has consumed this newline
		}
		m.edits = append(m.edits, edit{file, old, replacement})
	}
	if m.rule == "" || m.description == "" || m.knownFrom == "" || len(m.detectors) == 0 {
		return m, fmt.Errorf("rule, fault, source and at least one detector are required")
	}
	return m, nil
}

func (m *mutant) parseField(line string) error {
	key, value, _ := strings.Cut(line, ": ")
	switch key {
	case "rule":
		m.rule = value
	case "fault":
		m.description = value
	case "source":
		m.knownFrom = value
	case "detector":
		d, err := parseDetector(value)
		if err != nil {
			return err
		}
		m.detectors = append(m.detectors, d)
	default:
		return fmt.Errorf("unknown field %q", line)
	}
	return nil
}

// apply returns the changed files by path. The old text of each edit must occur exactly once, so that we
// notice if the code has been changed and the bug can no longer be planted.
func (m *mutant) apply(root string) (map[string][]byte, error) {
	changed := map[string][]byte{}
	for _, e := range m.edits {
		path := filepath.Join(root, filepath.FromSlash(e.file))
		text, known := changed[path]
		if !known {
			var err error
			if text, err = os.ReadFile(path); err != nil {
				return nil, fmt.Errorf("%s: %w", m.name, err)
			}
		}
		old := "\n" + e.old
		if n := bytes.Count(text, []byte(old)); n != 1 {
			return nil, fmt.Errorf("%s: found in %d places of %s instead of one:\n%s", m.name, n, e.file, e.old)
		}
		text = bytes.Replace(text, []byte(old), []byte("\n"+e.new), 1)
		changed[path] = text
	}
	for path, text := range changed {
		if _, err := format.Source(text); err != nil {
			return nil, fmt.Errorf("%s: %s does not parse: %w", m.name, path, err)
		}
	}
	return changed, nil
}
