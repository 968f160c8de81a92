package rtt

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/epaxos/epaxos/experiments/wan"
)

// Table contains round trips as they were measured.
type Table struct {
	Sites []string     `json:"sites"`
	RTT   [][]*float64 `json:"rtt_ms"` // from a row to a column; nil if it was not measured
}

// TableOf returns the round trips of a profile.
func TableOf(p wan.Profile) Table {
	t := Table{Sites: p.Sites, RTT: make([][]*float64, len(p.RTT))}
	for i, row := range p.RTT {
		for _, millis := range row {
			t.RTT[i] = append(t.RTT[i], &millis)
		}
	}
	return t
}

// Profile returns a valid profile with the mean of both directions of each pair, of which one may be missing. The notes
// tell the user how it differs from the table.
func (t Table) Profile() (p wan.Profile, notes []string, err error) {
	if p.Sites, err = siteNames(t.Sites); err != nil {
		return p, nil, err
	}
	if err := t.checkShape(); err != nil {
		return p, nil, err
	}
	difference, hasDiagonal := 0.0, false
	for i, row := range t.RTT {
		hasDiagonal = hasDiagonal || row[i] != nil && *row[i] != 0
		p.RTT = append(p.RTT, make([]float64, len(row)))
		for j := range i {
			low, high, err := t.pair(j, i)
			if err != nil {
				return p, nil, fmt.Errorf("the round trip between %q and %q %w", p.Sites[j], p.Sites[i], err)
			}
			if high == 0 {
				notes = append(notes, fmt.Sprintf("the round trip between %q and %q takes 0 ms", p.Sites[j], p.Sites[i]))
			}
			p.RTT[i][j] = (low + high) / 2
			p.RTT[j][i] = p.RTT[i][j]
			difference = max(difference, high-low)
		}
	}
	if difference > 0 {
		notes = append(notes, fmt.Sprintf("the directions of a round trip differ by up to %.3g ms: using their mean",
			difference))
	}
	if hasDiagonal {
		notes = append(notes, "ignoring the round trips within a site: clients are next to their replica")
	}
	return p, notes, p.Validate()
}

// pair returns the faster and the slower direction between two sites.
func (t Table) pair(a, b int) (low, high float64, err error) {
	there, back := cmp.Or(t.RTT[a][b], t.RTT[b][a]), cmp.Or(t.RTT[b][a], t.RTT[a][b])
	if there == nil {
		return 0, 0, errors.New("is missing: add it, or choose other sites with --sites")
	}
	low, high = min(*there, *back), max(*there, *back)
	switch {
	case low < 0:
		err = fmt.Errorf("takes %v ms: must not be negative", low)
	case high-low > max(asymmetryMillisMax, high*asymmetryPercentMax/100):
		err = fmt.Errorf("takes %v ms, but back %v ms: correct one, or leave it empty", *there, *back)
	}
	return low, high, err
}

// checkShape returns an error unless the table is square.
func (t Table) checkShape() error {
	if len(t.RTT) != len(t.Sites) {
		return fmt.Errorf("%d rows of round trips for %d sites", len(t.RTT), len(t.Sites))
	}
	for i, row := range t.RTT {
		if len(row) != len(t.Sites) {
			return rowLengthError(t.Sites[i], len(row), len(t.Sites))
		}
	}
	return nil
}

func rowLengthError(site string, length, sites int) error {
	return fmt.Errorf("the row of %.70q has %d round trips for %d sites", site, length, sites)
}

func (t Table) names() []string { return t.Sites }

func (t Table) notes() []string { return nil }

func (t Table) roundTrip(from, to int) (*float64, error) { return t.RTT[from][to], nil }

// siteNames tidies and checks the names of all sites.
func siteNames(names []string) (sites []string, err error) {
	if len(names) == 0 || len(names) > wan.SitesMax {
		return nil, fmt.Errorf("%d sites: must be between 1 and %d", len(names), wan.SitesMax)
	}
	for i, name := range names {
		name = tidy(name)
		switch {
		case name == "" || utf8.RuneCountInString(name) > nameRunesMax || strings.ContainsFunc(name, isUnprintable):
			return nil, fmt.Errorf("site %d is named %.70q: use 1 to %d printable characters", i+1, name, nameRunesMax)
		case slices.Contains(sites, name):
			return nil, fmt.Errorf("two sites are named %q", name)
		}
		sites = append(sites, name)
	}
	return sites, nil
}

// tidy removes the spaces around a text, and the line breaks in it, and composes its accents.
func tidy(text string) string { return norm.NFC.String(strings.Join(strings.Fields(text), " ")) }

func isUnprintable(r rune) bool { return !unicode.IsGraphic(r) && !unicode.Is(unicode.Join_Control, r) }
