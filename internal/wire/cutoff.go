package wire

import "github.com/epaxos/epaxos/epaxos"

// The dates of a user's rights hide the earlier changes from its history and its watches (rule H17 of
// docs/internals/protocol). They are part of the applied state, in epaxos.SpaceControl.

const (
	// RightsPrefix, followed by a name, is the key that says since when this user has its rights.
	RightsPrefix = "rights/"

	// DatedRightsMax limits the entries of DatedRights: the prefixes that a user may read now, and former ones within
	// them, such as "shop/orders/" within "shop/", which keep their earlier date. Former ones that do not fit are dropped.
	DatedRightsMax = 4 * UserPrefixesMax
)

// DatedRights says since when a user may read its prefixes.
type DatedRights struct {
	LineageID epaxos.LineageID // in any other lineage, the user has always had its rights
	List      []DatedRight
}

// DatedRight shows a user the changes of a prefix after an instance.
type DatedRight struct {
	Prefix string
	Since  epaxos.InstanceID // zero for all changes
}

// AppendDatedRights appends the saved form of the dates of a user's rights.
func AppendDatedRights(dst []byte, v *DatedRights) []byte { return write(dst, v, (*coder).datedRights) }

// DecodeDatedRights decodes the output of AppendDatedRights.
func DecodeDatedRights(body []byte) (DatedRights, error) {
	return read("DatedRights", body, (*coder).datedRights)
}

func (c *coder) datedRights(r *DatedRights) {
	defer c.end(c.begin("rights"))
	c.uint("history", &r.LineageID)
	c.list("list", &r.List, DatedRightsMax, (*coder).datedRight)
}

func (c *coder) datedRight(r *DatedRight) {
	defer c.end(c.begin("right"))
	c.key(&r.Prefix)
	if !c.isNilField("since", r.Since.IsZero()) {
		c.instance("since", &r.Since)
	}
}
