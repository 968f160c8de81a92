package wire

// FirstUser is the name in the certificate that `epaxos init` creates. This user is an administrator until this is
// changed.
const FirstUser = "client"

// UserPrefix is before the name of a user in the keys of epaxos.SpaceControl.
const UserPrefix = "user/"

const (
	// UsersMax is the maximum number of users.
	UsersMax = 1024
	// PrefixesMax is the maximum number of prefixes for which a user has the same right.
	PrefixesMax = 64

	userMinBytes = 5 // the array, an empty name, a boolean and two empty arrays
)

// User contains the rights of a user. A user without any rights does not exist.
type User struct {
	Name  string   // in the certificate
	Admin bool     // may do everything, also change members and users
	Read  []string // prefixes of the keys that the user may read
	Write []string // prefixes of the keys that the user may read and write
	Quota uint64   // bytes under the prefixes of Write from which the user cannot add data (rule U9); 0 is no limit

	// The cluster maintains these fields. They never decrease, and outlive the removal of the user.
	NotBefore  uint64 // certificates that became valid earlier are revoked, in seconds since 1970 (rule U11)
	Generation uint64 // how often the user has lost a right (rule U13)
}

// HasNoRights reports whether the user has no right.
func (u *User) HasNoRights() bool { return !u.Admin && len(u.Read) == 0 && len(u.Write) == 0 }

// Revoked reports whether a certificate of the user is revoked. See epaxos.Request for issued.
func (u *User) Revoked(issued uint64) bool { return issued != 0 && issued < u.NotBefore }

// user encodes [name, admin, [prefix...], [prefix...], not before, generation, quota], without trailing zeros.
func (e *encoder) user(u *User) {
	numbers := []uint64{u.NotBefore, u.Generation, u.Quota}
	e.array(4 + trailingCount(numbers...))
	e.text(u.Name)
	e.bool(u.Admin)
	e.prefixes(u.Read)
	e.prefixes(u.Write)
	e.trailing(numbers...)
}

func (e *encoder) prefixes(all []string) {
	e.array(len(all))
	for _, prefix := range all {
		e.blob(prefix)
	}
}

func (d *decoder) user() User {
	extra := d.minFields("user", 4)
	u := User{
		Name: d.text("name", NameMax), Admin: d.bool("admin"), Read: d.prefixes("read"), Write: d.prefixes("write"),
	}
	d.trailing("user", extra, &u.NotBefore, &u.Generation, &u.Quota)
	return u
}

func (d *decoder) prefixes(field string) (all []string) {
	for range d.array(field, 1, PrefixesMax) {
		all = append(all, d.text(field, KeyMax))
	}
	return all
}

// userName reads the user of a request. In most cases, this is FirstUser, which doesn't require any memory.
func (d *decoder) userName(field string) string {
	name := d.bytesNoCopy(field, NameMax)
	if string(name) == FirstUser {
		return FirstUser
	}
	return string(name)
}

// AppendUser appends the saved form of a user.
func AppendUser(dst []byte, u *User) []byte {
	e := newEncoder(dst)
	e.user(u)
	return e.finish()
}

// DecodeUser decodes the output of AppendUser.
func DecodeUser(body []byte) (User, error) { return decode("User", body, (*decoder).user) }

// UsersResult is the result of ControlUser.
type UsersResult struct {
	Refused string // why the change had no effect; empty if it succeeded
	Users   []User // after the request, sorted by name
}

// AppendUsersResult appends [refused, [user...]].
func AppendUsersResult(dst []byte, r *UsersResult) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.text(r.Refused)
	e.array(len(r.Users))
	for i := range r.Users {
		e.user(&r.Users[i])
	}
	return e.finish()
}

// DecodeUsersResult decodes the output of AppendUsersResult.
func DecodeUsersResult(body []byte) (UsersResult, error) {
	return decode("UsersResult", body, func(d *decoder) UsersResult {
		d.exactFields("array", 2)
		r := UsersResult{Refused: d.text("refused", DetailMax)}
		for range d.array("users", userMinBytes, UsersMax) {
			r.Users = append(r.Users, d.user())
		}
		return r
	})
}
