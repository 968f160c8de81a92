package wan

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNamedProfilesAreValid(t *testing.T) {
	for _, name := range Names() {
		p, err := Named(name)
		require.NoError(t, err)
		if err := p.Validate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if p.Name != name {
			t.Errorf("%s has the name %q", name, p.Name)
		}
	}
	if _, err := Named("wan4"); err == nil {
		t.Error("an unknown profile was found")
	}
}

// TestNearestQuorumRTT checks the minimum commit latencies with five replicas, whose fast quorum is three.
func TestNearestQuorumRTT(t *testing.T) {
	p, err := Named("wan5")
	require.NoError(t, err)
	for site, want := range []float64{70.5, 59.9, 72.5, 111.7, 127.3} {
		if got := p.NearestQuorumRTT(site, 3); got != want {
			t.Errorf("%s: %v ms, want %v", p.Sites[site], got, want)
		}
	}
	if got := p.NearestQuorumRTT(3, 1); got != 0 {
		t.Errorf("a quorum of one waits %v ms", got)
	}
	for _, quorum := range []int{0, 6} {
		if got := p.NearestQuorumRTT(0, quorum); !math.IsNaN(got) {
			t.Errorf("a quorum of %d of 5 waits %v ms", quorum, got)
		}
	}
}

func TestFirstSitesReturnsCopy(t *testing.T) {
	p, err := aws.FirstSites(3)
	require.NoError(t, err)
	if got := strings.Join(p.Sites, " "); got != "VA CA OR" {
		t.Errorf("took %s", got)
	}
	p.RTT[0][1], p.Sites[0] = 1, "?"
	if aws.RTT[0][1] == 1 || aws.Sites[0] == "?" {
		t.Error("a change of the part changed the whole")
	}
	for _, n := range []int{0, 8} {
		if _, err := aws.FirstSites(n); err == nil {
			t.Errorf("no error from taking %d of 7 sites", n)
		}
	}
}

func TestValidateRejectsInvalidProfiles(t *testing.T) {
	two := []string{"A", "B"}
	for name, p := range map[string]Profile{
		"no site":              {},
		"duplicate name":       {Sites: []string{"A", "A"}, RTT: [][]float64{{0, 1}, {1, 0}}},
		"empty name":           {Sites: []string{""}, RTT: [][]float64{{0}}},
		"row missing":          {Sites: two, RTT: [][]float64{{0, 1}}},
		"ragged row":           {Sites: two, RTT: [][]float64{{0, 1}, {1}}},
		"not symmetric":        {Sites: two, RTT: [][]float64{{0, 1}, {2, 0}}},
		"distance from itself": {Sites: two, RTT: [][]float64{{1, 1}, {1, 0}}},
		"negative":             {Sites: two, RTT: [][]float64{{0, -1}, {-1, 0}}},
		"beyond a minute":      {Sites: two, RTT: [][]float64{{0, 60_001}, {60_001, 0}}},
		"not a number":         {Sites: two, RTT: [][]float64{{0, math.NaN()}, {math.NaN(), 0}}},
	} {
		require.Error(t, p.Validate(), name)
	}
}
