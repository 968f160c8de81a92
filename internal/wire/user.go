package wire

import (
	"math"
)

// FirstUser is the only user of a new cluster. It is an administrator until this is changed.
const FirstUser = "admin"

// UserPrefix followed by a name is the key of that user in epaxos.SpaceControl.
const UserPrefix = "user/"

const (
	// UsersMax is the maximum number of users.
	UsersMax = 1024
	// UserPrefixesMax is the maximum number of prefixes for which a user has the same right.
	UserPrefixesMax = 64
)

// User contains the rights of a user. A user without any rights does not exist.
type User struct {
	Name  string   // the name in the user's certificate
	Admin bool     // whether the user may do everything, also change members and users
	Read  []string // prefixes of the keys that the user may read
	Write []string // prefixes of the keys that the user may read and write
	Quota uint64   // limit for the bytes under the prefixes of Write (rule U9); 0 is no limit

	// The cluster maintains these fields. They never decrease, and outlive the removal of the user.
	NotBefore       uint64 // certificates that became valid earlier are revoked, in seconds since 1970 (rule U11)
	RevocationCount uint64 // how often the user has lost a right (rule U13)

	// UnconfirmedBefore is like NotBefore, but only lasts from a restore until ControlConfirmUsers (rule J10).
	UnconfirmedBefore uint64
}

// AllCertificates, as User.UnconfirmedBefore, is later than the beginning of any certificate.
const AllCertificates = math.MaxUint64

// HasNoRights reports whether the user is no administrator and has no prefixes, like an unknown or removed user.
func (u *User) HasNoRights() bool { return !u.Admin && len(u.Read) == 0 && len(u.Write) == 0 }

// RefusesCertificate reports whether the user's certificate with this epaxos.Request.CertIssuedAt is revoked or
// unconfirmed.
func (u *User) RefusesCertificate(issued uint64) bool {
	return issued != 0 && issued < max(u.NotBefore, u.UnconfirmedBefore)
}

// UsersResult is the result of ControlUser.
type UsersResult struct {
	RefusalReason string // why the change had no effect; empty if it succeeded
	Users         []User // all users after the request, sorted by name
}

// AppendUser appends the saved form of a user.
func AppendUser(dst []byte, v *User) []byte { return write(dst, v, (*coder).user) }

// DecodeUser decodes the output of AppendUser.
func DecodeUser(body []byte) (User, error) {
	return read("User", body, (*coder).user)
}

func (c *coder) user(u *User) {
	defer c.end(c.begin("user"))
	c.text("name", &u.Name, NameBytesMax)
	c.bool("admin", &u.Admin)
	c.list("read", &u.Read, UserPrefixesMax, (*coder).key)
	c.list("write", &u.Write, UserPrefixesMax, (*coder).key)
	c.trailingNumbers("user", &u.NotBefore, &u.RevocationCount, &u.Quota, &u.UnconfirmedBefore)
}

// AppendUsersResult appends the result of ControlUser.
func AppendUsersResult(dst []byte, v *UsersResult) []byte { return write(dst, v, (*coder).usersResult) }

// DecodeUsersResult decodes the output of AppendUsersResult.
func DecodeUsersResult(body []byte) (UsersResult, error) {
	return read("UsersResult", body, (*coder).usersResult)
}

func (c *coder) usersResult(r *UsersResult) {
	defer c.end(c.begin("result"))
	c.text("refusal", &r.RefusalReason, DetailBytesMax)
	c.list("users", &r.Users, UsersMax, (*coder).user)
}
