package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Who may see which part of the past (rule H17 of docs/internals/protocol). A purge hides the earlier changes of some
// keys from everybody, and a new right shows its user only the later ones. We call both a cutoff. They are commands
// that interfere with everything, so each change is before or after them at all replicas.
//
// The changes themselves are in the journal of each voter, which is not replicated. But the cutoffs are in the state.
// So a voter that was down during a purge learns of it when it catches up, and hides its own copy of these changes,
// too.

// Visibility tells which changes one user may see. It is immutable, so any goroutine may use it. A nil Visibility shows
// everything.
type Visibility struct {
	user         *wire.User
	rights       []wire.DatedRight
	cutoffs      *cutoffIndex
	level4Purges *level4Index
}

// Hides reports whether the user must not see a change of a key. before has the instances that were executed before the
// change. It may lack some of them, but not one that interferes with everything.
func (v *Visibility) Hides(key string, before *wire.InstanceSet) bool {
	if v == nil {
		return false
	}
	shows := func(r wire.DatedRight) bool { return strings.HasPrefix(key, r.Prefix) && before.Has(r.Since) }
	return !slices.ContainsFunc(v.rights, shows) || v.cutoffs.hides(key, before) || v.level4Purges.hides(key, before)
}

// MayWrite reports whether the user could take back a change of a key.
func (v *Visibility) MayWrite(key string) bool {
	hasKey := func(prefix string) bool { return strings.HasPrefix(key, prefix) }
	return v == nil || v.user.Admin || slices.ContainsFunc(v.user.Write, hasKey)
}

// Visibility returns what a user may see now.
func (s *State) Visibility(user string) (*Visibility, error) {
	if v := s.visibilities[user]; v != nil {
		return v, nil
	}
	u, err := s.User(user)
	if err != nil {
		return nil, err
	}
	rights, err := s.datedRights(u)
	if err != nil {
		return nil, err
	}
	cutoffs, err := s.loadCutoffs()
	if err != nil {
		return nil, err
	}
	level4Purges, err := s.loadLevel4Index()
	if err != nil {
		return nil, err
	}
	if s.visibilities == nil || len(s.visibilities) >= wire.UsersMax {
		s.visibilities = map[string]*Visibility{}
	}
	s.visibilities[user] = &Visibility{user: u, rights: rights, cutoffs: cutoffs.index, level4Purges: level4Purges}
	return s.visibilities[user], nil
}

// readablePrefixes returns the prefixes of all keys that a user may read.
func readablePrefixes(u *wire.User) []string {
	if u.Admin {
		return []string{""}
	}
	return slices.Concat(u.Read, u.Write)
}

// datedRights returns since when a user may read its prefixes. If the state has no dates for the user, it has always
// had these rights.
func (s *State) datedRights(u *wire.User) (rights []wire.DatedRight, err error) {
	var record wire.DatedRights
	body, found, err := s.Get(epaxos.SpaceControl, wire.RightsPrefix+u.Name)
	if err == nil && found {
		record, err = wire.DecodeDatedRights(body)
	}
	if err != nil {
		return nil, fmt.Errorf("dates of the rights of user %q: %w", u.Name, err)
	}
	if found && record.LineageID == s.lineageID {
		return record.List, nil
	}
	for _, prefix := range readablePrefixes(u) {
		rights = append(rights, wire.DatedRight{Prefix: prefix})
	}
	return rights, nil
}

// recordDatesOfRights records which prefixes a user gains in an instance. An administrator sees all changes, because it
// could read them in a backup anyway.
func (s *State) recordDatesOfRights(id epaxos.InstanceID, before, after *wire.User) error {
	s.visibilities = nil
	if s.formatLevel < wire.FormatOfUndo {
		return nil
	}
	old, err := s.datedRights(before)
	if err != nil {
		return err
	}
	key := wire.RightsPrefix + after.Name
	if after.Admin || after.HasNoRights() {
		s.Delete(epaxos.SpaceControl, key)
		return nil
	}
	record := wire.DatedRights{LineageID: s.lineageID, List: updatedRights(old, readablePrefixes(after), id)}
	s.Put(epaxos.SpaceControl, key, wire.AppendDatedRights(nil, &record))
	return nil
}

// updatedRights returns the dates for the prefixes that a user has after an instance. What it could read before keeps
// its date.
//
// Invariant: if one right is within another, it is no younger. So the longest one that covers a prefix is the oldest.
func updatedRights(old []wire.DatedRight, prefixes []string, id epaxos.InstanceID) (rights []wire.DatedRight) {
	for _, prefix := range prefixes {
		right, longest := wire.DatedRight{Prefix: prefix, Since: id}, -1
		for _, r := range old {
			if strings.HasPrefix(prefix, r.Prefix) && len(r.Prefix) > longest {
				right.Since, longest = r.Since, len(r.Prefix)
			}
		}
		rights = append(rights, right)
	}
	for _, r := range old { // keep the older date of a narrower right: "shop/orders/", if the user now has "shop/"
		isKept := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(r.Prefix, prefix) })
		if isKept && !slices.Contains(prefixes, r.Prefix) && len(rights) < wire.DatedRightsMax {
			rights = append(rights, r)
		}
	}
	return rights
}

// GainsReadableKeys reports whether a user who is no administrator may read more keys after a change of its rights.
func GainsReadableKeys(before, after *wire.User) bool {
	return !after.Admin && !before.Admin && !permitsAll(before, epaxos.Read, readablePrefixes(after))
}
