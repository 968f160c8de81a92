package replica

import (
	"cmp"
)

// The last checks before a request is proposed: is there room for what it would add? For example, its user may have
// reached the quota, or the disks may be nearly full. Only the proposing replica checks this. Execution must not,
// because replicas execute unrelated commands in different orders, and would refuse different ones.

// admit returns an error if the user of a request has no room for what the request would add to the state (rule
// U7).
func (n *Node) admit(r *Request) error {
	request, f := &r.Request, r.Footprint
	u, err := n.state.User(request.User)
	level := n.quorumDiskLevel()
	switch {
	case err != nil:
		n.fatalErr = err
		return err
	case u.Backup && f.IsControl(): // a nearly full disk must not prevent a backup
		if createsSnapshot(request, f) {
			return n.snapshots.Admit(u)
		}
		return nil
	case !u.Admin && !level.allowsRestrictedUser(request, f):
		return ErrDiskLow
	case isSessionOp(request):
		return n.sessions.Admit(u, request)
	case createsSnapshot(request, f):
		return n.snapshots.Admit(u)
	}
	full := cmp.Or(n.checkMayAddData(u, level, &r.Description), n.timers.Admit(&r.Description))
	if full == nil {
		return nil
	}
	// A retry of an executed request adds nothing. If we refused it, its client would not learn the outcome.
	if recorded, err := n.state.IsRecorded(request); recorded || err != nil {
		n.fatalErr = cmp.Or(n.fatalErr, err)
		return err
	}
	return full
}

// admitDeferred returns an error if a deferred request must not be proposed again. Thousands of short ones can wait,
// and each can rewrite a large value, so their first admission does not protect the disks (rule U10).
func (n *Node) admitDeferred(r *Request) error {
	if n.quorumDiskLevel() != spaceAmple {
		if err := n.admit(r); err != nil {
			return err
		}
	}
	return n.sessions.AdmitRecord(&r.Request)
}
