package wan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	// SitesMax is the maximum number of sites in a profile.
	SitesMax = 64
	// rttMaxMillis is the maximum round trip. If a value is larger, it probably has the wrong unit.
	rttMaxMillis = 60_000
)

// Profile is a table of sites and the round trips between them.
type Profile struct {
	Name  string
	Sites []string
	RTT   [][]float64 // round trips in milliseconds; symmetric, with a diagonal of zeros
}

// aws contains the mean ping times between regions of Amazon's cloud. They were taken from
// latency_aws/2020_06_05/*.dat in github.com/vitorenesduarte/fantoch at commit aea6e32, and rounded to 0.1 ms. If the
// two directions differ (by at most 0.1 ms), we use the one from the first of the two sites. The first five sites are
// those of the EPaxos papers, in the same order. The other two are in the southern hemisphere and in south-east Asia.
var aws = Profile{
	Sites: []string{
		"VA", // us-east-1
		"CA", // us-west-1
		"OR", // us-west-2
		"JP", // ap-northeast-1
		"EU", // eu-west-1
		"SP", // sa-east-1
		"SG", // ap-southeast-1
	},
	RTT: [][]float64{
		{0, 59.9, 72.5, 152.4, 70.5, 113.0, 235.8},
		{59.9, 0, 21.1, 111.7, 141.1, 190.2, 181.3},
		{72.5, 21.1, 0, 100.9, 127.3, 180.3, 162.7},
		{152.4, 111.7, 100.9, 0, 204.4, 267.9, 77.0},
		{70.5, 141.1, 127.3, 204.4, 0, 183.6, 186.6},
		{113.0, 190.2, 180.3, 267.9, 183.6, 0, 338.1},
		{235.8, 181.3, 162.7, 77.0, 186.6, 338.1, 0},
	},
}

var siteNames = map[string]string{
	"CA": "California", "VA": "Virginia", "EU": "Europe", "OR": "Oregon", "JP": "Japan", "SG": "Singapore",
	"SP": "São Paulo",
}

// SpellOut returns the full name of a site in our own profiles. In those of users, CA may be Canada.
func SpellOut(site string) string { return cmp.Or(siteNames[site], site) }

// Regions returns the sites of the comparison with etcd and of the drill: three for members, and one for a new member.
func Regions() Profile {
	return Profile{Name: "regions", Sites: []string{"1", "2", "3", "4"}, RTT: [][]float64{
		{0, 60, 70, 100},
		{60, 0, 130, 110},
		{70, 130, 0, 130},
		{100, 110, 130, 0},
	}}
}

// Names returns the names of the profiles for Named.
func Names() []string { return []string{"wan3", "wan5", "wan7"} }

// Named returns wan3 (VA CA OR), wan5 (the five sites of the EPaxos papers: VA CA OR JP EU) or wan7 (these five, São
// Paulo and Singapore).
func Named(name string) (Profile, error) {
	sizes := map[string]int{"wan3": 3, "wan5": 5, "wan7": 7}
	n, found := sizes[name]
	if !found {
		return Profile{}, fmt.Errorf("wan profile %q is unknown: use one of %v, or a file", name, Names())
	}
	p, err := aws.FirstSites(n)
	p.Name = name
	return p, err
}

// Validate checks that the sites have distinct names, and that RTT is a symmetric matrix of plausible times with a
// diagonal of zeros.
func (p Profile) Validate() error {
	n := len(p.Sites)
	if n == 0 || n > SitesMax {
		return fmt.Errorf("wan profile: %d sites: must be between 1 and %d", n, SitesMax)
	}
	for i, site := range p.Sites {
		if site == "" || slices.Contains(p.Sites[:i], site) {
			return fmt.Errorf("wan profile: site %d is named %q: need distinct names", i, site)
		}
	}
	if len(p.RTT) != n {
		return fmt.Errorf("wan profile: %d rows of round trips for %d sites", len(p.RTT), n)
	}
	for i, row := range p.RTT {
		if len(row) != n {
			return fmt.Errorf("wan profile: row of %s has %d round trips for %d sites", p.Sites[i], len(row), n)
		}
	}
	for i, row := range p.RTT {
		for j, rtt := range row {
			switch {
			case math.IsNaN(rtt) || rtt < 0 || rtt > rttMaxMillis:
				return fmt.Errorf("wan profile: %s to %s takes %v ms: must be between 0 and %d",
					p.Sites[i], p.Sites[j], rtt, rttMaxMillis)
			case i == j && rtt != 0:
				return fmt.Errorf("wan profile: %s to itself takes %v ms: must be 0", p.Sites[i], rtt)
			case rtt != p.RTT[j][i]:
				return fmt.Errorf("wan profile: %s to %s takes %v ms, but back %v ms: must be equal",
					p.Sites[i], p.Sites[j], rtt, p.RTT[j][i])
			}
		}
	}
	return nil
}

// FirstSites returns a copy with the first n sites.
func (p Profile) FirstSites(n int) (Profile, error) {
	if n < 1 || n > len(p.Sites) {
		return Profile{}, fmt.Errorf("cannot take %d sites of wan profile %q, which has %d", n, p.Name, len(p.Sites))
	}
	taken := Profile{Name: p.Name, Sites: slices.Clone(p.Sites[:n])}
	for _, row := range p.RTT[:n] {
		taken.RTT = append(taken.RTT, slices.Clone(row[:n]))
	}
	return taken, nil
}

// OneWay returns half of the round trip between two sites.
func (p Profile) OneWay(a, b int) time.Duration {
	return time.Duration(p.RTT[a][b] / 2 * float64(time.Millisecond))
}

// NearestQuorumRTT returns how long a replica at a site waits for responses from a quorum, in milliseconds. The quorum
// includes the replica itself, and there is one replica at each site. This is the minimum latency of a commit. If there
// are too few sites in the profile, the result is NaN.
func (p Profile) NearestQuorumRTT(site, quorum int) float64 {
	if site < 0 || site >= len(p.Sites) || quorum < 1 || quorum > len(p.Sites) {
		return math.NaN()
	}
	ordered := slices.Clone(p.RTT[site])
	slices.Sort(ordered) // the site itself is first, with 0 ms
	return ordered[quorum-1]
}
