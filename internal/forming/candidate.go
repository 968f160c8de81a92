package forming

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// Candidate is a waiting replica that has announced itself to a member.
type Candidate struct {
	Incarnation uint64 `json:"incarnation"`
	Addr        string `json:"addr,omitempty"` // if it is empty, the member uses the address that the RPC comes from
	AutoReplace bool   `json:"auto_replace,omitempty"`
	FormatMax   uint32 `json:"format_max"`
	// LastRPCDuration is how long its last RPCs have taken, including their lookups. It determines when the next ones
	// follow.
	LastRPCDuration time.Duration `json:"call_time,omitempty"`

	// The member takes these fields from the certificate.
	Name     string `json:"-"`
	IssuedAt uint64 `json:"-"` // in seconds since 1970
}

// ApprovalCommand returns the command that approves a candidate.
func ApprovalCommand(m *wire.Members, name string) string {
	if len(membersNamed(m, name)) > 0 {
		return "epaxos member replace " + name
	}
	return "epaxos member add " + name
}

// Announce asks the replicas at the join addresses for their descriptions, and announces a candidate to the voters of
// their cluster. It returns the descriptions that Record.JoinIfListed may use, and what the candidate waits for.
func (c RPCSender) Announce(ctx context.Context, join []string, self Candidate) (s Survey, reason string) {
	began := time.Now()
	first := c.SendToAll(ctx, join, &Request{Kind: KindDescribe})
	if first.Survey.newestMembers() == nil { // an empty replica, even this one, may have responded for a shared name
		if each := c.describeEachAddress(ctx, first.Survey.addrs()); each.Survey.newestMembers() != nil {
			first = each
		}
	}
	self.LastRPCDuration = time.Since(began)
	if err := first.Survey.CheckSameLineage(); err != nil {
		return nil, err.Error()
	}
	members := first.Survey.newestMembers()
	if members == nil { // otherwise, one wrong address or expired certificate must not prevent a replacement
		if err := first.certificateError(); err != nil {
			return nil, err.Error()
		}
		if slices.ContainsFunc(slices.Collect(maps.Values(first.Survey)), (*Description).isRestoring) {
			return nil, "a restore has begun: if it was interrupted, repeat \"epaxos form --restore\""
		}
		return nil, cmp.Or(first.firstRefusal(), first.noMemberReason())
	}
	if _, found := findIncarnation(members, self.Incarnation); found {
		return first.Survey, "it has been added to the members"
	}
	var targets []string
	for _, addr := range first.Survey.addrs() {
		if d := first.Survey[addr]; d.Incarnation == self.Incarnation {
			self.Addr = cmp.Or(self.Addr, addr)
		} else if d.Members != nil {
			targets = append(targets, addr)
		}
	}
	for _, v := range members.Voters {
		if !slices.Contains(join, v.Addr) && v.Name != self.Name {
			targets = append(targets, v.Addr)
		}
	}
	second := c.SendToAll(ctx, targets, &Request{Kind: KindAnnounce, Candidate: &self})
	reason = fmt.Sprintf("it needs approval: run %q", ApprovalCommand(members, self.Name))
	if len(membersNamed(members, self.Name)) > 0 {
		reason = "its directory is empty, but the cluster has a member of this name. If the disk is only not mounted, " +
			"mount it and restart. Otherwise, " + reason
		if self.AutoReplace {
			reason += ", or wait for --auto-replace if the members have it too"
		}
	}
	return nil, cmp.Or(second.firstRefusal(), reason)
}

// noMemberReason says what to do if no member has responded.
func (r *Results) noMemberReason() string {
	if len(r.Errors) == 0 {
		return "no replica of --join is a member of a cluster. To begin a new one, run \"epaxos form\". If the cluster " +
			"has existed before, start its replicas with their disks, or run \"epaxos form --restore BACKUP\""
	}
	var failures []string
	for _, addr := range slices.Sorted(maps.Keys(r.Errors)) {
		failures = append(failures, r.failure(addr))
	}
	return "it has found no member, and cannot reach " + strings.Join(failures, ", ") + ": start these replicas, or " +
		"repair the network. For a new cluster, then run \"epaxos form\""
}

// TTL returns how long a member must remember the candidate: longer than its round of two RPCs and a pause.
func (c *Candidate) TTL(pause time.Duration) time.Duration {
	return 2*min(max(c.LastRPCDuration, transport.RPCDialTimeout), dial.LookupTimeout) + 4*pause
}

func (d *Description) isRestoring() bool { return d.Prepared != nil && d.Prepared.Backup != "" }

func (r *Results) firstRefusal() string {
	if len(r.Refusals) == 0 {
		return ""
	}
	return r.Refusals[slices.Min(slices.Collect(maps.Keys(r.Refusals)))]
}

const (
	// candidatesMax limits the candidates that a member remembers.
	candidatesMax = 64
	// candidatesPerNameMax is enough to notice that two processes use a name. One certificate cannot fill the list.
	candidatesPerNameMax = 2
)

// Candidates contains the candidates that have announced themselves recently. The zero value is empty. It is safe for
// concurrent use.
type Candidates struct {
	mu  sync.Mutex
	all []announcement
}

// announcement is a candidate that a member remembers until expiresAt.
type announcement struct {
	Candidate
	expiresAt time.Time
}

// Add remembers a candidate for a time, unless there are too many. It replaces an earlier one with the same name that
// has the same incarnation or address.
func (cs *Candidates) Add(now time.Time, c Candidate, ttl time.Duration) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.all = slices.DeleteFunc(cs.all, func(a announcement) bool {
		return now.After(a.expiresAt) || a.Name == c.Name && (a.Incarnation == c.Incarnation || a.Addr == c.Addr)
	})
	sameName := 0
	for _, a := range cs.all {
		if a.Name == c.Name {
			sameName++
		}
	}
	if len(cs.all) < candidatesMax && sameName < candidatesPerNameMax {
		cs.all = append(cs.all, announcement{c, now.Add(ttl)})
	}
}

// List returns the candidates that are neither members nor revoked, sorted by name and address.
func (cs *Candidates) List(now time.Time, members *wire.Members) (all []Candidate) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, a := range cs.all {
		_, isMember := findIncarnation(members, a.Incarnation)
		if !isMember && !now.After(a.expiresAt) && a.IssuedAt >= members.NotBefore(a.Name) {
			all = append(all, a.Candidate)
		}
	}
	slices.SortFunc(all, func(a, b Candidate) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Addr, b.Addr))
	})
	return all
}
