package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
)

// The command that purges some names, and the cutoff that the state keeps for each of them (rule H18 of
// docs/internals/protocol).

// The agent keeps the lock of a Consul key in further keys, whose names are that of the key and one of these markers.
const (
	ConsulLockMarker  = "\x00lock"
	ConsulDelayMarker = "\x00delay"
)

// KeyWithMarkers returns a key, and the keys that the product derives from it.
func KeyWithMarkers(key string) []string {
	return []string{key, key + ConsulLockMarker, key + ConsulDelayMarker}
}

// CutMarker returns the key from which a key is derived, or false if it has no marker.
func CutMarker(key string) (string, bool) {
	if marked, found := strings.CutSuffix(key, ConsulLockMarker); found {
		return marked, true
	}
	return strings.CutSuffix(key, ConsulDelayMarker)
}

// PurgeFeature is the format level that a Purge needs.
var PurgeFeature = Feature{Name: "a purge", Level: FormatOfErasure}

// Purge hides the earlier changes of some names from everybody.
type Purge struct {
	Names []PurgedName
	// JournalAgeMillis is the journal.age of the replica that proposes the purge, which sets it. Older cutoffs are
	// folded into one. With 0, none is.
	JournalAgeMillis uint64
}

// PurgedName is a key with its markers, or a prefix. With a queue, it is the ID of a job or a prefix of IDs instead,
// and stands for the keys of these jobs in both folders, whatever their times and attempts.
type PurgedName struct {
	Name     string
	IsPrefix bool
	Queue    string
}

// AllKeys is the name that stands for all keys.
var AllKeys = PurgedName{IsPrefix: true}

// KeyRange contains the keys in [From, End). If End is empty, there is no upper bound.
type KeyRange struct{ From, End string }

// Ranges returns ranges that contain all keys of the name. For jobs, these are the folders of their queue.
func (n PurgedName) Ranges() (ranges []KeyRange) {
	switch {
	case n.Queue != "":
		for _, folder := range [...]string{JobsWaiting, JobsFailed} { // the time in the key of a job begins with a digit
			ranges = append(ranges, KeyRange{n.Queue + folder + "0", n.Queue + folder + string('9'+1)})
		}
	case n.IsPrefix:
		ranges = append(ranges, KeyRange{n.Name, PrefixEnd(n.Name)})
	default:
		for _, key := range KeyWithMarkers(n.Name) {
			ranges = append(ranges, KeyRange{key, key + "\x00"})
		}
	}
	return ranges
}

// NameHash stands for a purged name without containing it, because the name may be the secret.
type NameHash [16]byte

// Hash returns what stands for the name. The lineage salts it.
func (n PurgedName) Hash(lineage epaxos.LineageID) NameHash {
	text := binary.BigEndian.AppendUint64(make([]byte, 0, 128), uint64(lineage))
	text = append(text, 0)
	if n.IsPrefix {
		text[len(text)-1] = 1
	}
	text = binary.AppendUvarint(text, uint64(len(n.Queue)))
	text = append(append(text, n.Queue...), n.Name...)
	hash := sha256.Sum256(text)
	return NameHash(hash[:])
}

// CutoffPrefix, followed by a NameHash, is the key of a Cutoff in epaxos.SpaceControl.
const CutoffPrefix = "purged/"

// Cutoff hides the changes of one purged name before an instance.
type Cutoff struct {
	Hash       NameHash
	Hint       uint32 // a short hash of the name that is much faster to compute
	Length     uint32 // of the name
	IsPrefix   bool
	IsOfJobs   bool
	Instance   epaxos.InstanceID
	Sequence   uint64 // orders the cutoffs as they were executed
	UnixMillis uint64 // the agreed time of the purge, or 0 if there was none
}

func (c *coder) purge(p *Purge) {
	defer c.end(c.begin("purge"))
	c.list("names", &p.Names, PurgeNamesMax, (*coder).purgedName)
	c.boundedNumber("journal age", &p.JournalAgeMillis, 0, math.MaxInt64)
}

func (c *coder) purgedName(n *PurgedName) {
	defer c.end(c.begin("name"))
	c.key(&n.Name)
	c.bool("is prefix", &n.IsPrefix)
	c.key(&n.Queue)
}

// AppendCutoff appends the saved form of a cutoff.
func AppendCutoff(dst []byte, v *Cutoff) []byte { return write(dst, v, (*coder).cutoff) }

// DecodeCutoff decodes the output of AppendCutoff.
func DecodeCutoff(body []byte) (Cutoff, error) { return read("Cutoff", body, (*coder).cutoff) }

func (c *coder) cutoff(v *Cutoff) {
	defer c.end(c.begin("cutoff"))
	c.id("hash", (*[16]byte)(&v.Hash))
	c.uint("hint", &v.Hint)
	c.boundedNumber("length", &v.Length, 0, KeyBytesMax)
	c.bool("is prefix", &v.IsPrefix)
	c.bool("is of jobs", &v.IsOfJobs)
	c.instance("instance", &v.Instance)
	c.uint("sequence", &v.Sequence)
	c.uint("time", &v.UnixMillis)
}
