package server

import (
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// Who may be connected (rules U11 and U12 of docs/protocol.md).

var (
	errNoUser  = fmt.Errorf("%w: its user does not exist; see \"epaxos access add\"", gateway.ErrForbidden)
	errRevoked = fmt.Errorf("%w: it was revoked when its user was removed; use a newer one", gateway.ErrForbidden)
)

// userTable contains the users by name, as far as this replica has executed. It is immutable.
type userTable map[string]*wire.User

// check returns an error unless a certificate belongs to a user and is not revoked.
func (t userTable) check(user string, issued uint64) error {
	switch u := t[user]; {
	case u == nil:
		return errNoUser
	case u.Revoked(issued):
		return errRevoked
	default:
		return nil
	}
}

// publishUsers updates s.users and disconnects the clients that have lost their access. The event loop must call it
// before it sends the answers of a turn, which may rest on the rights of a new user with the same name.
func (s *Server) publishUsers() error {
	all, err := s.node.TakeUsers()
	if all == nil {
		return err
	}
	table := make(userTable, len(all))
	for i := range all {
		table[all[i].Name] = &all[i]
	}
	s.users.Store(&table)
	if s.outbox.host != nil { // otherwise there is no gateway yet
		s.gateway.Disconnect(table.check)
	}
	return nil
}

// authorize implements gateway.Config.Authorize. A revocation is final, but a user whom this replica does not know
// may just have been added at another one.
func (s *Server) authorize(user string, issued uint64, deadline time.Time) error {
	if err := s.users.Load().check(user, issued); !errors.Is(err, errNoUser) {
		return err
	}
	read := make(chan error, 1)
	s.enqueue(&call{
		read: &replica.Read{
			Admin: true, Consistency: wire.Linearizable, Footprint: epaxos.Footprint{{Mode: epaxos.Read}},
		},
		deadline: deadline, done: func(_ Reply, err error) { read <- err },
	})
	// We wait even if the client leaves, so that the limit for connections also limits these reads.
	if err := <-read; err != nil {
		return fmt.Errorf("this replica does not know user %q, and cannot ask the others: %w", user, err)
	}
	return s.users.Load().check(user, issued)
}

// stampRemoval returns the payload of a request that removes a user. It revokes all certificates of this user that this
// replica can have accepted so far.
func stampRemoval(control *wire.Control, now time.Time) []byte {
	control.User.NotBefore = uint64(now.Unix()) + 1
	return wire.AppendControl(nil, control)
}

// isAdmin reports whether a user is an administrator, as far as this replica has executed. Any goroutine may call it.
func (s *Server) isAdmin(user string) bool {
	u := (*s.users.Load())[user]
	return u != nil && u.Admin
}
