package wire

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/epaxos/epaxos/epaxos"
)

// The purges of format level 4, which took several steps and shared one list. Logs and states can still have them.

const (
	// PurgesKey is the key of the list in epaxos.SpaceControl.
	PurgesKey = "purges"
	// PurgesMax limits the list, which each purge writes again, to 40 KiB.
	PurgesMax = 1024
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

// PurgeStep is one step of a purge.
type PurgeStep struct {
	Name  string // a key or a prefix
	IsKey bool
	Next  []byte // the result of the previous step; empty for the first one
}

// Range returns the keys of a purge. If end is empty, there is no upper bound.
func (p *PurgeStep) Range() (from, end string) {
	if p.IsKey {
		return p.Name, p.Name + "\x00"
	}
	return p.Name, PrefixEnd(p.Name)
}

// purgeNextKeyBytesMax is more than the longest key of the state, which is that of an entry in the list of a lease.
const purgeNextKeyBytesMax = 2 * KeyBytesMax

func (c *coder) purgeStep(p *PurgeStep) {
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
