package measure

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/paxos"
)

// Protocol is a protocol with its parameters.
type Protocol struct {
	Name         string // the name as in a list of protocols, including parameters
	Family       string // epaxos, basicpaxos, multipaxos, flexiblepaxos, fastpaxos
	F, E         int    // only for EPaxos*
	AcceptQuorum int    // phase-2 quorum of Flexible Paxos
	LeaderSite   string // site of the first leader; empty selects the best one
}

// Families returns the names of the protocols, in the order of tables.
func Families() []string {
	return []string{"epaxos", "basicpaxos", "multipaxos", "flexiblepaxos", "fastpaxos"}
}

var protocolPattern = regexp.MustCompile(`^([a-z]+)(?:-f(\d+)e(\d+)|-q(\d+)|-(all))?(?:@([^,]+))?$`)

// ParseProtocols parses a list of protocols for n replicas. epaxos uses the default f and e, epaxos-f1e1 uses the
// given ones, and epaxos-all stands for all pairs that are possible with n. flexiblepaxos-q2 has phase-2 quorums of
// 2. To choose the leader's site, add it after @.
func ParseProtocols(list string, n int) ([]Protocol, error) {
	var protocols []Protocol
	for _, text := range strings.Split(list, ",") {
		m := protocolPattern.FindStringSubmatch(strings.TrimSpace(text))
		if m == nil {
			return nil, fmt.Errorf("protocol %q: use one of %v, epaxos-f1e1, epaxos-all, "+
				"flexiblepaxos-q2, or multipaxos@SITE", text, Families())
		}
		if m[5] != "" && m[1] == "epaxos" {
			protocols = append(protocols, epaxosVariants(n)...)
			continue
		}
		p, err := protocolFromMatch(m, n)
		if err != nil {
			return nil, fmt.Errorf("protocol %q: %w", text, err)
		}
		protocols = append(protocols, p)
	}
	return protocols, nil
}

func protocolFromMatch(m []string, n int) (Protocol, error) {
	number := func(text string) int { v, _ := strconv.Atoi(text); return v }
	p := Protocol{Name: m[1], Family: m[1], LeaderSite: m[6]}
	switch {
	case m[2] != "" && p.Family != "epaxos", m[4] != "" && p.Family != "flexiblepaxos", m[5] != "",
		m[6] != "" && (p.Family == "epaxos" || p.Family == "basicpaxos"):
		return p, fmt.Errorf("it does not support this parameter")
	}
	switch p.Family {
	case "epaxos":
		members := NewMembership(n)
		p.F, p.E = members.F, members.E
		if m[2] != "" {
			p.F, p.E = number(m[2]), number(m[3])
			p.Name = fmt.Sprintf("epaxos-f%de%d", p.F, p.E)
		}
		members.F, members.E = p.F, p.E
		return p, members.Validate()
	case "flexiblepaxos":
		p.AcceptQuorum = max(2, n/2)
		if m[4] != "" {
			p.AcceptQuorum = number(m[4])
			p.Name = fmt.Sprintf("flexiblepaxos-q%d", p.AcceptQuorum)
		}
		if p.AcceptQuorum < 1 || p.AcceptQuorum > n {
			return p, fmt.Errorf("quorums of %d are impossible with %d replicas", p.AcceptQuorum, n)
		}
	case "basicpaxos", "multipaxos", "fastpaxos":
	default:
		return p, fmt.Errorf("unknown: use one of %v", Families())
	}
	if p.LeaderSite != "" {
		p.Name += "@" + p.LeaderSite
	}
	return p, nil
}

// epaxosVariants returns EPaxos* with all valid pairs of f and e that are at least 1.
func epaxosVariants(n int) []Protocol {
	var all []Protocol
	for f := 1; 2*f+1 <= n; f++ {
		for e := 1; e <= epaxos.LargestE(n, f); e++ {
			all = append(all, Protocol{Name: fmt.Sprintf("epaxos-f%de%d", f, e), Family: "epaxos", F: f, E: e})
		}
	}
	return all
}

func NewMembership(n int) epaxos.Membership {
	ids := make([]epaxos.ReplicaID, n)
	for i := range ids {
		ids[i] = epaxos.ReplicaID(i + 1)
	}
	return epaxos.NewMembership(1, ids...)
}

// Quorums returns the quorums of the protocol for n replicas.
func (p Protocol) Quorums(n int) paxos.Quorums {
	switch p.Family {
	case "epaxos":
		return paxos.Quorums{Prepare: n - p.F, Accept: n - p.F, Fast: n - p.E}
	case "flexiblepaxos":
		return paxos.Flexible(n, p.AcceptQuorum)
	case "fastpaxos":
		return paxos.FastQuorums(n)
	default:
		return paxos.Majority(n)
	}
}

// PaxosConfig returns the configuration of a core of package paxos, for protocols other than EPaxos*. The caller must
// set ID, StartNumber and Rand.
func (p *Point) PaxosConfig() paxos.Config {
	members := NewMembership(p.ReplicaCount)
	config := paxos.Config{
		Kind: paxos.KindMulti, Quorums: p.Protocol.Quorums(p.ReplicaCount),
		Limits: paxos.DefaultLimits(), Timing: paxos.DefaultTiming(),
	}
	switch p.Protocol.Family {
	case "basicpaxos":
		config.Kind = paxos.KindBasic
	case "fastpaxos":
		config.Kind = paxos.KindFast
	}
	for _, column := range p.LeaderOrder() {
		config.LeaderOrder = append(config.LeaderOrder, members.Voters[column])
	}
	return config
}

// HasLeader reports whether the protocol has a leader or coordinator.
func (p Protocol) HasLeader() bool { return p.Family != "epaxos" && p.Family != "basicpaxos" }
