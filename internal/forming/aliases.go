package forming

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/internal/dial"
)

// An entry of a join list may lead to several replicas: a name with an address for each, or a load balancer.

const (
	// shortJoinListMax is the longest join list that gets further checks, because its cluster would tolerate no failure.
	shortJoinListMax = 2
	// balancerProbeCount is how often a short list is asked again, to notice a load balancer. Each RPC has a new port.
	balancerProbeCount = 8
)

// checkOneReplicaPerEntry returns an error if an entry of the join list leads to several replicas, of which only one
// would become a member (rule J2). If it cannot tell yet, it returns the addresses to wait for, and adds their errors
// to r.
func (c RPCSender) checkOneReplicaPerEntry(ctx context.Context, r *Results) (unsure []string, err error) {
	listed := r.Survey.joinAddrs()
	silent, errs := make([]map[string]error, len(listed)), make([]error, len(listed))
	var checks sync.WaitGroup
	for i, entry := range listed {
		checks.Go(func() {
			silent[i], errs[i] = c.checkOneReplica(ctx, entry, r.Survey[entry], len(listed) <= shortJoinListMax)
		})
	}
	checks.Wait()
	for _, one := range silent {
		maps.Copy(r.Errors, one)
		unsure = sortedSet(unsure, slices.Collect(maps.Keys(one)))
	}
	return unsure, cmp.Or(errs...)
}

// checkOneReplica is checkOneReplicaPerEntry for one entry, at which want has responded.
func (c RPCSender) checkOneReplica(
	ctx context.Context, entry string, want *Description, isShort bool,
) (unsure map[string]error, err error) {
	addrs, err := dial.Lookup(ctx, entry)
	if err != nil {
		return map[string]error{entry: err}, nil
	}
	describe, found := &Request{Kind: KindDescribe}, Results{}
	if len(addrs) > 1 {
		found = c.SendToAll(ctx, addrTexts(addrs), describe)
	}
	responses := slices.Collect(maps.Values(found.Survey))
	for i := 0; isShort && i < balancerProbeCount; i++ {
		again, err := c.send(ctx, entry, describe, nil)
		if err != nil {
			return map[string]error{entry: err}, nil
		}
		responses = append(responses, &again.Description)
	}
	for _, d := range responses {
		if d.Incarnation != want.Incarnation {
			return nil, fmt.Errorf("%s leads to several replicas, such as %s and %s: start all replicas with a --join that "+
				"has a name or an address of its own for each", entry, want.Name, d.Name)
		}
	}
	unsure = map[string]error{}
	for _, family := range dial.ByFamily(addrs) {
		// A firewall may block a whole family. Otherwise, a silent address may be a replica that is not up yet.
		silent := filter(addrTexts(family), func(addr string) bool { return found.Errors[addr] != nil })
		if !isShort || len(silent) == len(family) {
			continue
		}
		for _, addr := range silent {
			unsure[addr] = fmt.Errorf("%w; it is an address of %s, which must lead to only one replica", found.Errors[addr],
				entry)
		}
	}
	return unsure, nil
}

// describeEachAddress asks at each address of the entries that have several.
func (c RPCSender) describeEachAddress(ctx context.Context, entries []string) Results {
	var all []string
	for _, entry := range entries {
		if addrs, _ := dial.Lookup(ctx, entry); len(addrs) > 1 { // the RPC to the entry has reported an error
			all = append(all, addrTexts(addrs)...)
		}
	}
	return c.SendToAll(ctx, all, &Request{Kind: KindDescribe})
}

func addrTexts(addrs []*net.UDPAddr) (texts []string) {
	for _, addr := range addrs {
		texts = append(texts, addr.String())
	}
	return texts
}
