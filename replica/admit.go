package replica

import (
	"cmp"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// admit returns an error if the user of a request has no room for what the request would add to the state (rule U7).
func (n *Node) admit(request *epaxos.Request, f epaxos.Footprint) error {
	u, err := n.state.User(request.User)
	switch {
	case err != nil:
		n.fault = err
		return err
	case !u.Admin && (n.space == spaceCritical || n.space == spaceLow && f.Controls()):
		return ErrDiskLow
	case request.Number == 0 && !request.Session.IsZero():
		return n.sessions.admit(u, request)
	case asksSnapshot(request, f):
		return n.snapshots.admit(u)
	}
	full := cmp.Or(n.checkStorage(u, request.Payload, f), n.timers.admit(u, n.config.Machine, request.Payload, f))
	if full == nil {
		return nil
	}
	// A retry of an executed request adds nothing. If we refused it, its client would not learn the outcome.
	if recorded, err := n.state.IsRecorded(request); recorded || err != nil {
		n.fault = cmp.Or(n.fault, err)
		return err
	}
	return full
}

// checkShare returns an error that wraps full if a user has no room in a pool.
func checkShare(p *share.Pool, u *wire.User, full error) error {
	if p.Room(u.Name, u.Admin) > 0 {
		return nil
	}
	return fmt.Errorf("user %q has %d, and all users have %d: %w", u.Name, p.Held(u.Name), p.Total(), full)
}
