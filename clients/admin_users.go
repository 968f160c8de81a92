package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// ErrForbidden means that this is not allowed for the user in the client's certificate. An administrator can change
// it, using Admin.SetUser or `epaxos access`.
var ErrForbidden = errors.New("the user may not do this")

// ErrQuota means that a write was refused because the user has reached User.Quota. Reads and deletes still work.
var ErrQuota = errors.New("storage quota exceeded")

// Users returns all users and their rights. Only administrators can call it.
func (a Admin) Users(ctx context.Context) ([]User, error) {
	return a.sendUsersControl(ctx, wire.Control{Kind: wire.ControlUser})
}

// ConfirmUsers gives the users of a restored backup their access, and returns all users. A backup lacks the removals
// that came after it, so repeat these with SetUser first. This also confirms older certificates of the user who has
// restored the cluster.
func (a Admin) ConfirmUsers(ctx context.Context) ([]User, error) {
	return a.sendUsersControl(ctx, wire.Control{Kind: wire.ControlConfirmUsers})
}

// SetUser sets the rights of a user. A user without any rights is removed. When SetUser has returned, the new rights
// apply to all linearizable reads and all writes. Stale reads, session reads and watches use them as soon as their
// replica has executed the change.
//
// If the user loses any right, all sessions, leases and snapshots of this user end. The keys of the leases are deleted
// about ten seconds after their last renewal, which may be at once. A removal also disconnects the user and revokes all
// its certificates for good: if the name is added again, it needs a new one.
func (a Admin) SetUser(ctx context.Context, u User) error {
	if err := checkUser(&u); err != nil {
		return invalidError(err)
	}
	user := wire.User{Name: u.Name, Admin: u.Admin, Read: u.Read, Write: u.Write, Quota: u.Quota, Backup: u.Backup}
	for _, right := range u.Calls {
		user.Calls = append(user.Calls, wire.CallRight(right))
	}
	if user.HasNarrowRights() { // an older replica could not even decode the request
		if err := wire.NarrowRights.CheckLevel(a.client.FormatLevel()); err != nil {
			return invalidError(err)
		}
	}
	_, err := a.sendUsersControl(ctx, wire.Control{Kind: wire.ControlUser, User: &user})
	return err
}

func checkUser(u *User) error {
	if n := max(len(u.Read), len(u.Write), len(u.Calls)); n > wire.UserPrefixesMax {
		return &wire.LimitError{What: "the user", Size: n, Limit: wire.UserPrefixesMax, Unit: "prefixes with the same right"}
	}
	err := wire.CheckBytes("the name of the user", len(u.Name), wire.NameBytesMax)
	for _, prefix := range slices.Concat(u.Read, u.Write) {
		err = cmp.Or(err, wire.CheckBytes("a prefix of the user", len(prefix), wire.KeyBytesMax))
	}
	for _, right := range u.Calls {
		if right.Command == "" || right.Command != wire.CommandName(right.Command) {
			return fmt.Errorf("%q is not the name of a command", right.Command)
		}
		err = cmp.Or(err, wire.CheckBytes("the name of a command", len(right.Command), wire.CommandIDMax),
			wire.CheckBytes("a prefix of the user", len(right.Prefix), wire.KeyBytesMax))
	}
	return err
}

func (a Admin) sendUsersControl(ctx context.Context, control wire.Control) ([]User, error) {
	payload := wire.AppendControl(nil, &control)
	reply, err := a.client.startOperation(ctx, Request{Payload: payload}, wire.RequestControl).Wait()
	if err != nil {
		return nil, err
	}
	result, err := wire.DecodeUsersResult(reply.Result)
	if err != nil {
		return nil, protocolError(reply.Replica, err)
	}
	if result.RefusalReason != "" {
		return nil, changeRefusedError(result.RefusalReason)
	}
	users := make([]User, len(result.Users))
	for i, u := range result.Users {
		users[i] = User{Name: u.Name, Admin: u.Admin, Read: u.Read, Write: u.Write, Quota: u.Quota, Backup: u.Backup}
		for _, right := range u.Calls {
			users[i].Calls = append(users[i].Calls, CallRight(right))
		}
		users[i].Unconfirmed = u.UnconfirmedBefore == wire.AllCertificates
		if u.NotBefore != 0 {
			users[i].NotBefore = time.Unix(int64(u.NotBefore), 0).UTC()
		}
	}
	return users, nil
}
