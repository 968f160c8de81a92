package wire

import (
	"testing"

	"pgregory.net/rapid"
)

func drawUser(t *rapid.T) User {
	return User{
		Name: rapid.SampledFrom([]string{FirstUser, "shop"}).Draw(t, "name"), Admin: rapid.Bool().Draw(t, "admin"),
		Read: drawList(t, 3, drawString), Write: drawList(t, 3, drawString),
		NotBefore: rapid.Uint64().Draw(t, "not before"), Generation: rapid.Uint64().Draw(t, "generation"),
		Quota: rapid.Uint64().Draw(t, "quota"),
	}
}

var usersCodec = codec[UsersResult]{
	name: "users", fixed: true,
	samples: []sample[UsersResult]{
		{"refused", UsersResult{Refused: "no"}},
		{"two", UsersResult{Users: []User{{Name: FirstUser, Admin: true}, {Name: "shop", Read: []string{""}}}}},
	},
	generate: func(t *rapid.T) UsersResult { return UsersResult{Users: drawList(t, 3, drawUser)} },
	encode:   func(dst []byte, r UsersResult) []byte { return AppendUsersResult(dst, &r) }, decode: DecodeUsersResult,
}

func TestUsersResult(t *testing.T)       { usersCodec.test(t) }
func FuzzDecodeUsersResult(f *testing.F) { usersCodec.fuzz(f) }

var userCodec = codec[User]{
	name: "user", fixed: true,
	samples: []sample[User]{
		{"some", User{Name: "shop", Read: []string{"config/"}, Write: []string{"shop/", "tmp/"}}},
		{"removed", User{Name: "shop", NotBefore: 1800000000, Generation: 2}},
		{"quota", User{Name: "shop", Write: []string{"shop/"}, Quota: 1 << 30}},
	},
	optional: func(u User) bool { return u.Quota == 0 },
	generate: drawUser,
	encode:   func(dst []byte, u User) []byte { return AppendUser(dst, &u) }, decode: DecodeUser,
}

func TestUser(t *testing.T)       { userCodec.test(t) }
func FuzzDecodeUser(f *testing.F) { userCodec.fuzz(f) }
