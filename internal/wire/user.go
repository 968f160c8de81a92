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
	Quota uint64   // limit for the bytes under the prefixes of Write and Calls (rule U9); 0 is no limit

	// These need NarrowRights.
	Calls  []CallRight // rule U17
	Backup bool        // whether the user may save backups (rule U18)

	// The cluster maintains these fields. They never decrease, and outlive the removal of the user.
	NotBefore       uint64 // certificates that became valid earlier are revoked, in seconds since 1970 (rule U11)
	RevocationCount uint64 // how often the user has lost a right (rule U13)

	// UnconfirmedBefore is like NotBefore, but only lasts from a restore until ControlConfirmUsers (rule J10).
	UnconfirmedBefore uint64
}

// CallRight lets a user call a command on the keys with a prefix.
type CallRight struct {
	Command string // its name, without the hash of its types
	Prefix  string
}

// NarrowRights is the feature of User.Calls and User.Backup.
var NarrowRights = Feature{Name: "the right to call a command or to save backups", Level: 5}

// AllCertificates, as User.UnconfirmedBefore, is later than the beginning of any certificate.
const AllCertificates = math.MaxUint64

// HasNoRights reports whether the user may do nothing, like an unknown or removed user.
func (u *User) HasNoRights() bool { return !u.Admin && !u.hasPrefixes() && !u.HasNarrowRights() }

func (u *User) hasPrefixes() bool { return len(u.Read) > 0 || len(u.Write) > 0 }

// HasNarrowRights reports whether the user needs the feature NarrowRights.
func (u *User) HasNarrowRights() bool { return len(u.Calls) > 0 || u.Backup }

// MayBackUp reports whether the snapshots of the user have the whole state, and the limits that a backup needs.
func (u *User) MayBackUp() bool { return u.Admin || u.Backup }

// MaySend reports whether the user may send control requests of a kind.
func (u *User) MaySend(kind ControlKind) bool {
	switch kind {
	case ControlSnapshot:
		return u.MayBackUp() || u.hasPrefixes()
	case ControlBackup:
		return u.MayBackUp()
	default:
		return u.Admin
	}
}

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
	numbers := []*uint64{&u.NotBefore, &u.RevocationCount, &u.Quota, &u.UnconfirmedBefore}
	if !c.hasOptional(len(numbers)+2, u.HasNarrowRights()) {
		c.trailingNumbers("user", numbers...)
		return
	}
	for _, number := range numbers {
		c.uint("user", number)
	}
	c.bool("backup", &u.Backup)
	c.list("calls", &u.Calls, UserPrefixesMax, (*coder).callRight)
	c.require(u.HasNarrowRights(), "calls", "they are empty")
}

func (c *coder) callRight(r *CallRight) {
	defer c.end(c.begin("call"))
	c.text("command", &r.Command, CommandIDMax)
	c.key(&r.Prefix)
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
