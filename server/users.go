package server

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Decides whose connections a replica accepts, from a copy of the users that any goroutine can read. That copy may be
// behind, because the user may just have been added at another replica. So before we turn an unknown user away or deny
// a request, we catch up with a linearizable read (rules U2, U11 and U12 of docs/internals/protocol).

// These errors reject a client's connection.
var (
	errNoUser  = fmt.Errorf("%w: its user does not exist; see \"epaxos access add\"", gateway.ErrForbidden)
	errRevoked = fmt.Errorf("%w: it was revoked when its user was removed; issue a new one, on a machine whose "+
		"clock is right", gateway.ErrForbidden)
	// errUnconfirmed is not final, so that running clients continue after the confirmation.
	errUnconfirmed = errors.New("the cluster was restored, and an administrator must first run \"epaxos access confirm\"")
)

// userTable contains the users by name, as far as this replica has executed. It is immutable.
type userTable map[string]*wire.User

// checkCertificate returns an error unless a certificate belongs to a user, and is neither revoked nor unconfirmed.
func (t userTable) checkCertificate(user string, issued uint64) error {
	switch u := t[user]; {
	case u == nil:
		return errNoUser
	case !u.RefusesCertificate(issued):
		return nil
	case issued < u.NotBefore:
		return errRevoked
	default:
		return errUnconfirmed
	}
}

// hasUnconfirmed reports whether a user has no access since a restore. t may be nil.
func (t *userTable) hasUnconfirmed() bool {
	return t != nil && slices.ContainsFunc(slices.Collect(maps.Values(*t)), func(u *wire.User) bool {
		return u.UnconfirmedBefore == wire.AllCertificates
	})
}

// publishUsers updates the userTable and disconnects the clients that have lost their access. The event loop must call
// it before it sends the answers of a turn. Otherwise, if a user was removed and added again, a client with the revoked
// certificate could receive an answer that only the new user may see.
func (l *loop) publishUsers() error {
	all, err := l.node.TakeUsers()
	if all == nil {
		return err
	}
	table := make(userTable, len(all))
	for i := range all {
		table[all[i].Name] = &all[i]
	}
	l.published.users.Store(&table)
	if l.outbox.host != nil { // otherwise there is no gateway yet
		l.gateway.DisconnectUnauthorized(table.checkCertificate)
	}
	return nil
}

// authorize implements gateway.Config.Authorize. It rejects a revoked certificate at once. An unknown user may just
// have been added at another replica, so it catches up with a linearizable read and checks again.
func (s *Server) authorize(user string, issued uint64, deadline time.Time) error {
	if err := s.published.users.Load().checkCertificate(user, issued); !errors.Is(err, errNoUser) {
		return err
	}
	read := make(chan error, 1)
	done := func(_ wire.ClientResponse, err error) { read <- err }
	s.inbox.enqueueRightsRead(&request{deadline: deadline, done: done}, "")
	// We wait even if the client leaves, so that the limit for connections also limits these reads.
	if err := <-read; err != nil {
		return fmt.Errorf("this replica does not know user %q, and cannot ask the others: %w", user, err)
	}
	return s.published.users.Load().checkCertificate(user, issued)
}

// isAdmin reports whether a user is an administrator, as far as this replica has executed. Any goroutine may call it.
func (p *publishedState) isAdmin(user string) bool {
	u := (*p.users.Load())[user]
	return u != nil && u.Admin
}

// mayBackUp reports whether a user may save backups. Any goroutine may call it.
func (p *publishedState) mayBackUp(user string) bool {
	u := (*p.users.Load())[user]
	return u != nil && u.MayBackUp()
}

// mayReadAll reports whether a user may read all keys of a footprint, without the rights to call commands. Any
// goroutine may call it.
func (p *publishedState) mayReadAll(user string, f epaxos.Footprint) bool {
	u := (*p.users.Load())[user]
	return user == "" || u != nil && state.MayReadAll(u, f)
}

// isRestricted reports whether a user exists, and is no administrator. Any goroutine may call it.
func (p *publishedState) isRestricted(user string) bool {
	u := (*p.users.Load())[user]
	return u != nil && !u.Admin
}

// enqueueRightsRead makes req a read that ends when this replica has executed all changes of rights that were
// acknowledged before (rule U2). It reads an arbitrary key, because a change of rights interferes with all of them.
func (in *inbox) enqueueRightsRead(req *request, user string) {
	req.kind, req.ticket = kindRead, cheapestTicket(user, admission.LaneQuorum)
	req.Request = replica.Request{
		CheckAdminOnly: true, Consistency: wire.Linearizable, Footprint: epaxos.Footprint{{Mode: epaxos.Read}},
	}
	in.enqueue(req)
}

// enqueueAfterRightsCatchUp submits a command once this replica has executed all changes of rights that were
// acknowledged before.
func (in *inbox) enqueueAfterRightsCatchUp(req *request) {
	done := func(reply wire.ClientResponse, err error) {
		if err != nil {
			req.done(reply, err)
			return
		}
		req.hasCaughtUpWithRights = true
		in.enqueueCommand(req)
	}
	in.enqueueRightsRead(&request{deadline: req.deadline, clientNotReading: req.clientNotReading, done: done}, req.User)
}

// quotas returns how much of each quota is used, sorted by user.
func (l *loop) quotas() (all []api.QuotaStatus) {
	for name, u := range *l.published.users.Load() {
		if u.Quota > 0 {
			all = append(all, api.QuotaStatus{User: name, Bytes: u.Quota, UsedBytes: l.node.Usage(name)})
		}
	}
	slices.SortFunc(all, func(a, b api.QuotaStatus) int { return strings.Compare(a.User, b.User) })
	return all
}
