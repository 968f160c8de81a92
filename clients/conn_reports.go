package clients

import (
	"cmp"
	"crypto/x509"
	"slices"

	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
)

// certificateID identifies the certificate of a replica. It is zero if the caller's TLS configuration has accepted one
// without a name.
type certificateID struct {
	name     string
	issuedAt uint64 // in seconds since 1970
}

func certificateIDOf(cert *x509.Certificate) certificateID {
	name, err := identity.NameOf(cert)
	if err != nil {
		return certificateID{}
	}
	return certificateID{name.Replica, identity.IssuedAt(cert)}
}

// clusterReport is what a replica has said about the cluster.
type clusterReport struct {
	from  certificateID
	hello *wire.ServerHello
}

// compareAge orders reports from old to new.
func (r clusterReport) compareAge(other clusterReport) int {
	a, b := r.hello, other.hello
	return cmp.Or(cmp.Compare(a.LineageID, b.LineageID), cmp.Compare(min(len(a.Members), 1), min(len(b.Members), 1)),
		cmp.Compare(a.Epoch, b.Epoch))
}

// clusterReports contains the newest report for each certificate, even if its replica is no longer connected or was
// rejected. The result does not depend on which replica has answered first.
type clusterReports []clusterReport

// withReport adds a report, and removes those that it supersedes.
func (rs clusterReports) withReport(next clusterReport) clusterReports {
	if slices.ContainsFunc(rs, func(r clusterReport) bool { return r.from == next.from && r.compareAge(next) > 0 }) {
		return rs
	}
	return append(slices.DeleteFunc(rs, func(r clusterReport) bool {
		return r.from.name == next.from.name && r.from.issuedAt <= next.from.issuedAt && r.compareAge(next) <= 0
	}), next)
}

// newest returns the hello with the latest lineage and epoch among those whose certificate is not revoked.
func (rs clusterReports) newest() *wire.ServerHello {
	newest := clusterReport{hello: &wire.ServerHello{}}
	for _, r := range rs {
		if r.compareAge(newest) >= 0 && rs.credibleRevoker(r.from) == "" {
			newest = r
		}
	}
	return newest.hello
}

// credibleRevoker returns the name of a replica that revokes a certificate, or "". A removed replica could falsely
// report that the members are revoked, so a report does not count if more names revoke its author than its target. In a
// tie, both count.
func (rs clusterReports) credibleRevoker(target certificateID) string {
	authors := rs.revokersOf(target)
	for _, author := range authors {
		if len(rs.revokersOf(author)) <= len(authors) {
			return author.name
		}
	}
	return ""
}

// revokersOf returns the replicas that report that a certificate is revoked, one for each name.
func (rs clusterReports) revokersOf(target certificateID) (authors []certificateID) {
	for _, r := range rs {
		reported := wire.Members{Revocations: r.hello.Revocations}
		revokes := r.from != target && target.issuedAt < reported.NotBefore(target.name)
		if revokes && !slices.ContainsFunc(authors, func(a certificateID) bool { return a.name == r.from.name }) {
			authors = append(authors, r.from)
		}
	}
	return authors
}
