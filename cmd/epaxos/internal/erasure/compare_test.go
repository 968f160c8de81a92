package erasure

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// observation is one response of a twin.
type observation struct {
	label    string
	response string
	likeness likeness
	// isResult is set for the result of a write, as the user gets it who has sent the write. No purge recalls it.
	isResult bool
	// mustShow is set if the twin without a purge must have the victim in the response.
	mustShow bool
}

// likeness says how the responses of the twins must agree.
type likeness uint8

const (
	equal      likeness = iota
	sameLines           // in any order, because replicas execute unrelated writes in any order
	otherLines          // likewise, but without gaps and the lines about purged keys
	unrelated           // it reads the past of purged keys, or shows the load of a replica
)

func (w *twin) observe(o observation) {
	o.label = w.phase + ": " + o.label
	w.observations = append(w.observations, o)
}

func compare(t *testing.T, victim *customer, purged, control []observation) {
	require.Len(t, purged, len(control))
	var shown strings.Builder
	masked := maskedLines{}
	for i, got := range purged {
		want := control[i]
		require.Equal(t, want.label, got.label)
		if !got.isResult && victim.isIn(got.response) {
			t.Errorf("violation of privacy: %s has the tag %s:\n%.3000q", got.label, victim.tag, got.response)
		}
		if want.mustShow && !victim.isIn(want.response) {
			t.Errorf("%s is blind: it lacks the tag even without a purge:\n%.1000q", want.label, want.response)
		}
		if !strings.HasPrefix(want.label, "before") {
			shown.WriteString(want.response)
		}
		if got.response == want.response {
			continue
		}
		a, b := got.comparable(victim, masked), want.comparable(victim, masked)
		if !slices.Equal(a, b) {
			t.Errorf("violation of integrity: the purge has changed %s:\nonly with it: %.300q\nonly without: %.300q",
				got.label, without(a, b), without(b, a))
		}
	}
	for _, kind := range secretKinds {
		require.True(t, strings.Contains(shown.String(), victim.tag+"_"+kind), "the test is blind: no probe shows a %s", kind)
	}
}

// without returns the first lines of a that b lacks.
func without(a, b []string) []string {
	rest := slices.DeleteFunc(slices.Clone(a), func(line string) bool { return slices.Contains(b, line) })
	return rest[:min(len(rest), 5)]
}

// masks match what differs between any two clusters.
var masks = regexp.MustCompile(strings.Join([]string{
	`\d{4}-?\d\d-?\d\d[T ]\d\d:?\d\d(:?\d\d)?(\.\d+)?Z?\??`, // times
	`[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}(/\d+)?`,    // sessions and leases
	`[0-9a-f]{10,}(/[\d.a-z]+)?`,                            // senders, lineages, and versions after a restore
	`e\d+:\d+\.\d+[./]\d+|\b\d+\.\d+\.\d+\b`,                // requests
	`"(token|receipt|snapshot|sender|request)": ?"[^"]*"`,
	`,?\s*"(replica|fast|age_ms|home)": ?[\w.]+`,
	`replicas? (\d+|\[[\d ]+\])`,
}, "|"))

// maskedLines remembers the lines without their masks. Most lines occur in many responses, and masks are slow.
type maskedLines map[string]string

func (m maskedLines) of(line string) string {
	if _, isKnown := m[line]; !isKnown {
		m[line] = strings.TrimRight(masks.ReplaceAllString(strings.ReplaceAll(line, padding, "_"), ""), ", ")
	}
	return m[line]
}

// comparable returns the lines of a response that must be equal in the twins.
func (o observation) comparable(victim *customer, masked maskedLines) []string {
	if o.likeness == unrelated {
		return nil
	}
	lines := strings.Split(o.response, "\n")
	if o.likeness == otherLines {
		lines = slices.DeleteFunc(lines, func(line string) bool {
			return strings.HasPrefix(line, "gap") || victim.isIn(line) || strings.Contains(line, sharedKey)
		})
	}
	for i, line := range lines {
		lines[i] = masked.of(line)
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" }) // a masked field may be optional
	if o.likeness != equal {
		slices.Sort(lines)
	}
	return lines
}
