package wire

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/epaxos/epaxos/epaxos"
)

// A cutoff hides the changes before some command from history and watches, either because they were purged, or because
// the user had no right to read them then (rules H17 and H18 of docs/internals/protocol). They are part of the applied
// state, in epaxos.SpaceControl.

const (
	// PurgesKey is the key of the cutoffs that apply to all users.
	PurgesKey = "purges"
	// RightsPrefix, followed by a name, is the key that says since when this user has its rights.
	RightsPrefix = "rights/"

	// PurgesMax limits the list of purges, which each purge writes again, to 40 KiB.
	PurgesMax = 1024
	// DatedRightsMax limits the entries of DatedRights: the prefixes that a user may read now, and former ones within
	// them, such as "shop/orders/" within "shop/", which keep their earlier date. Former ones that do not fit are dropped.
	DatedRightsMax = 4 * UserPrefixesMax
)

// Purges lists what administrators have purged, oldest first.
type Purges struct {
	LineageID epaxos.LineageID // in any other lineage, the list is empty
	List      []PurgeRecord
}

// PurgeRecord hides the earlier changes of some keys from everybody.
type PurgeRecord struct {
	Instance epaxos.InstanceID
	PurgedKeys
}

// PurgedKeys stands for a key or a prefix without containing it, because the name may be the secret.
type PurgedKeys struct {
	Length uint32
	IsKey  bool // whether it stands for a single key instead of a prefix
	Hash   [16]byte
}

// NewPurgedKeys returns what stands for a key or a prefix. The lineage salts the hash.
func NewPurgedKeys(lineage epaxos.LineageID, name string, isKey bool) PurgedKeys {
	hash := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, uint64(lineage)), name...))
	return PurgedKeys{Length: uint32(len(name)), IsKey: isKey, Hash: [16]byte(hash[:])}
}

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

// Purge is one step of a purge.
type Purge struct {
	Name  string // a key or a prefix
	IsKey bool
	Next  []byte // the result of the previous step; empty for the first one
}

// Range returns the keys of a purge. If end is empty, there is no upper bound.
func (p *Purge) Range() (from, end string) {
	if p.IsKey {
		return p.Name, p.Name + "\x00"
	}
	return p.Name, PrefixEnd(p.Name)
}

// purgeNextKeyBytesMax is more than the longest key of the state, which is that of an entry in the list of a lease.
const purgeNextKeyBytesMax = 2 * KeyBytesMax

func (c *coder) purge(p *Purge) {
	defer c.end(c.begin("purge"))
	c.key(&p.Name)
	c.bool("is key", &p.IsKey)
	c.bytes("next", &p.Next, purgeNextKeyBytesMax)
}

// AppendPurges appends the saved form of the purges.
func AppendPurges(dst []byte, v *Purges) []byte { return write(dst, v, (*coder).purges) }

// DecodePurges decodes the output of AppendPurges.
func DecodePurges(body []byte) (Purges, error) { return read("Purges", body, (*coder).purges) }

func (c *coder) purges(p *Purges) {
	defer c.end(c.begin("purges"))
	c.uint("history", &p.LineageID)
	c.list("list", &p.List, PurgesMax, (*coder).purged)
}

func (c *coder) purged(p *PurgeRecord) {
	defer c.end(c.begin("purged"))
	c.instance("instance", &p.Instance)
	c.boundedNumber("length", &p.Length, 0, KeyBytesMax)
	c.bool("is key", &p.IsKey)
	c.id("hash", &p.Hash)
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
