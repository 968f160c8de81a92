package state

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A user may have the right to call a command on keys that it cannot read or write otherwise (rule U17). During such a
// call, the prefix counts as one that the user may write. All other checks stay as they are.

// RightsDuring returns the rights that a user has for a request with this payload. They must not be modified.
func RightsDuring(u *wire.User, m *Machine, payload []byte) *wire.User {
	if len(u.Calls) == 0 {
		return u
	}
	if id, isCall := m.CommandOf(payload); isCall {
		return rightsDuringCall(u, wire.CommandName(id))
	}
	return u
}

func rightsDuringCall(u *wire.User, command string) *wire.User {
	during := *u
	during.Write = slices.Clip(u.Write)
	for _, right := range u.Calls {
		if right.Command == command {
			during.Write = append(during.Write, right.Prefix)
		}
	}
	return &during
}

// MayReadAll reports whether a user may read all keys that a footprint accesses, outside of any call.
func MayReadAll(u *wire.User, footprint epaxos.Footprint) bool {
	return u.Admin || permits(&wire.User{Write: slices.Concat(u.Read, u.Write)}, footprint)
}

// losesCall reports whether a user may no longer call a command on all keys on which it could before a change.
func losesCall(before, after *wire.User) bool {
	return slices.ContainsFunc(before.Calls, func(right wire.CallRight) bool {
		return !permitsAll(rightsDuringCall(after, right.Command), epaxos.Write, []string{right.Prefix})
	})
}

// writablePrefixes returns the prefixes under which a user can add data, directly or with a command.
func writablePrefixes(u *wire.User) []string {
	prefixes := slices.Clone(u.Write)
	for _, right := range u.Calls {
		prefixes = append(prefixes, right.Prefix)
	}
	return prefixes
}
