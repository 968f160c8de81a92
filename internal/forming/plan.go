package forming

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// AutoFaultTolerance, as the value of f or e, means the largest possible value.
const AutoFaultTolerance = -1

// Plan describes the beginning of a lineage.
type Plan struct {
	Members Members `json:"members"` // the first epoch
	Origin
}

// Origin determines the first state of a lineage that was formed. It is zero for a replica that joins later, and for a
// cluster of "epaxos init", which has a new authority and thus no earlier lineage.
type Origin struct {
	Backup        string `json:"backup,omitempty"`          // digest of the backup; empty for a state without keys
	Admin         string `json:"admin,omitempty"`           // the user who has formed it
	AdminIssuedAt uint64 `json:"admin_issued_at,omitempty"` // when that certificate became valid, in seconds since 1970
	ConfirmUsers  bool   `json:"confirm_users,omitempty"`   // whether the users of the backup have access at once
}

// Equal reports whether two plans are the same. A nil plan equals no plan.
func (p *Plan) Equal(other *Plan) bool {
	return p != nil && other != nil && p.Origin == other.Origin && bytes.Equal(p.Members.encode(), other.Members.encode())
}

// lineage returns the lineage that the plan begins, or 0 for a nil plan.
func (p *Plan) lineage() epaxos.LineageID {
	if p == nil {
		return 0
	}
	return p.Members.LineageID
}

// Members is a membership whose JSON form contains the encoding of package wire.
type Members struct{ wire.Members }

// FirstMembers returns the first epoch of a lineage. The voters must be sorted by ID. f and e may be
// AutoFaultTolerance.
func FirstMembers(voters []wire.Member, f, e int, format uint32, lineage epaxos.LineageID) Members {
	m := wire.Members{Epoch: 1, F: f, E: e, Format: format, Voters: voters, LineageID: lineage}
	if f == AutoFaultTolerance {
		m.F = (len(voters) - 1) / 2
	}
	if e == AutoFaultTolerance {
		m.E = epaxos.LargestE(len(voters), m.F)
	}
	for _, v := range voters {
		m.NextReplica = v.Replica + 1
	}
	return Members{m}
}

func (m *Members) encode() []byte { return wire.AppendMembers(nil, &m.Members) }

// MarshalJSON implements json.Marshaler.
func (m Members) MarshalJSON() ([]byte, error) { return json.Marshal(m.encode()) }

// UnmarshalJSON implements json.Unmarshaler. It rejects an invalid membership.
func (m *Members) UnmarshalJSON(text []byte) (err error) {
	if !bytes.HasPrefix(text, []byte(`"`)) { // package json would accept an array, and build an error for each element
		return errors.New("the members are not a string")
	}
	var body []byte
	if err := json.Unmarshal(text, &body); err != nil {
		return err
	}
	if m.Members, err = wire.DecodeMembers(body); err != nil {
		return err
	}
	return m.Validate()
}

// findIncarnation returns the member with an incarnation.
func findIncarnation(m *wire.Members, incarnation uint64) (wire.Member, bool) {
	for _, member := range m.All() {
		if member.Incarnation == incarnation {
			return member, true
		}
	}
	return wire.Member{}, false
}

// membersNamed returns the members with a name, the voter first. There are two while a learner replaces a voter.
func membersNamed(m *wire.Members, name string) []wire.Member {
	return slices.DeleteFunc(m.All(), func(member wire.Member) bool { return member.Name != name })
}
