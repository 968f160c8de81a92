package replica

import (
	"cmp"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Checks the rights of users, and changes them. They are part of the replicated state, so this replica may lack the
// newest ones, and a write is checked again when it executes. A change also ends what could outlive the old rights:
// watches, and after the loss of a right the user's sessions and snapshots (section U of docs/internals/protocol).

// CheckAdmin returns state.Forbidden if a user is not an administrator, according to the state that this replica has
// executed.
func (n *Node) CheckAdmin(user string) error {
	u, err := n.state.User(user)
	if err != nil {
		n.fatalErr = err
		return err
	}
	if !u.Admin {
		return state.Forbidden
	}
	return nil
}

// Forbids reports whether a request would be denied with the rights that this replica has executed. They may be
// outdated (rule U2). The arguments are those of Propose.
func (n *Node) Forbids(request *epaxos.Request, f epaxos.Footprint) bool {
	u, err := n.state.SenderRights(request)
	switch {
	case err != nil || u.Admin:
		n.fatalErr = cmp.Or(n.fatalErr, err)
		return false
	case f.IsControl():
		return !u.MaySend(controlKindOf(request, f))
	case isSessionOp(request):
		f = state.SessionFootprint(request, nil)
	default:
		u = state.RightsDuring(u, n.config.Machine, request.Payload)
	}
	forbids, err := n.state.DeniesFootprint(u, f)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return forbids
}

// MayRead reports whether a user may read what an access contains, as far as this replica has executed.
func (n *Node) MayRead(user string, a *epaxos.Access) bool {
	end := a.End
	if !a.Range {
		end = a.Key + "\x00"
	}
	may, err := n.state.MayRead(user, a.Key, end)
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return may
}

// CheckSnapshotOwner returns state.Forbidden if a user is not allowed to extend or release a snapshot. Only
// administrators and the user who created it can do this, because its ID is easy to guess.
func (n *Node) CheckSnapshotOwner(user string, id epaxos.InstanceID) error {
	u, err := n.state.User(user)
	if err != nil {
		n.fatalErr = err
		return err
	}
	_, owner, found := n.snapshots.Lookup(id)
	isOfOtherUser := found && owner != user
	if !u.Admin && (u.HasNoRights() || isOfOtherUser) {
		return state.Forbidden
	}
	return nil
}

// deniesRead reports whether the user is not allowed to perform a read. If there is no footprint, the read is for a
// part of a backup.
func (n *Node) deniesRead(r *Request) (bool, error) {
	u, err := n.state.User(r.User)
	switch {
	case err != nil || u.Admin:
		return false, err
	case r.CheckAdminOnly:
		return true, nil
	case len(r.Footprint) == 0:
		// The snapshot of another user may have keys that were deleted before this user got its right (rule U18).
		_, owner, found := n.snapshots.Lookup(r.Snapshot)
		isOfOtherUser := found && owner != u.Name && r.StaleBackup == 0 // the number of a stale backup cannot be guessed
		return !u.Backup || isOfOtherUser, nil
	case r.Consistency != wire.SnapshotConsistency: // the right to call a command does not include earlier states
		u = state.RightsDuring(u, n.config.Machine, r.Payload)
	}
	return n.state.DeniesFootprint(u, r.Footprint)
}

// changeUser changes the rights of a user, and returns all users. Watches have to start again, because the rights are
// only checked at the beginning.
func (n *Node) changeUser(id epaxos.InstanceID, u *wire.User) []byte {
	var result wire.UsersResult
	var err error
	if u != nil {
		n.mustAbortWatches, n.usersChanged = true, true
		result.RefusalReason, err = n.setUser(id, u)
	}
	if err == nil {
		result.Users, err = n.state.Users()
	}
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return wire.AppendUsersResult(nil, &result)
}

// setUser changes the rights of a user. If the user loses a right, setUser lets the user's sessions and leases expire
// and drops the user's snapshots (rule U13). If it gains one, it cannot read the existing snapshots of others, which
// may have values that are gone (rule H17). If setUser refuses the change, refused is the reason.
func (n *Node) setUser(id epaxos.InstanceID, u *wire.User) (refused string, err error) {
	before, err := n.state.User(u.Name)
	if err != nil {
		return "", err
	}
	if refused, err = n.state.SetUser(id, u); err != nil {
		return "", err
	}
	after, err := n.state.User(u.Name)
	if err != nil {
		return "", err
	}
	if after.RevocationCount != before.RevocationCount {
		n.sessions.ExpireUserSessionsSoon(u.Name)
		n.snapshots.DropOwnedBy(u.Name)
	}
	if state.GainsReadableKeys(before, after) {
		n.snapshots.HideFrom(u.Name)
	}
	return refused, nil
}

// TakeUsers returns all users, sorted by name, as far as this replica has executed. It returns nil if they cannot have
// changed since the last call. An error is final.
func (n *Node) TakeUsers() ([]wire.User, error) {
	if !n.usersChanged {
		return nil, nil
	}
	n.usersChanged = false
	return n.state.Users()
}
