package wire

import (
	"github.com/epaxos/epaxos/epaxos"
)

// StagingProgress describes a state that is being staged. It contains the origin of the state, and how much of it is
// complete.
type StagingProgress struct {
	Origin     Origin
	Epoch      epaxos.Epoch // the epoch of the state
	EpochStart bool         // whether it is the state at the beginning of the epoch
	LastKey    []byte       // the last staged key
	Checksum   uint64       // checksum of the complete state
	Complete   bool         // whether all chunks have been staged
	SinceGroup uint64       // the staged keys are the changes since this group of the origin; 0 for a whole state
	Bytes      uint64       // size of the staged keys and values
	TotalBytes uint64       // an estimate of Bytes at the end
}

// SnapshotExtension determines how long a replica keeps a snapshot.
type SnapshotExtension struct {
	Snapshot  SnapshotID
	TTLMillis uint64 // keep it for at least this many milliseconds from now; 0 drops it at once
}

// SnapshotPart is a part of a snapshot. A snapshot file consists of these parts.
type SnapshotPart struct {
	Header  *SnapshotHeader // only in the first part
	Entries []SnapshotEntry
	Last    bool // this is the last part

	// OmittedThrough is set if the part has no entries, and is not the last one. The backup omits all entries up to this
	// key (rule S15). It may name a deleted key, so no file has it.
	OmittedThrough []byte
}

// End returns the key after which the next part begins, or nil if the part makes no progress.
func (p *SnapshotPart) End() []byte {
	if len(p.Entries) == 0 {
		return p.OmittedThrough
	}
	return p.Entries[len(p.Entries)-1].Key
}

// SnapshotHeader describes the origin of a snapshot.
type SnapshotHeader struct {
	Cluster [16]byte
	Members Members // the members at the time of the snapshot

	// IsStale is set if no quorum has confirmed the state, so that it may lack acknowledged writes. StateUnixMillis is
	// then the time that the state is from, or 0 if that is unknown. Programs that lack these fields refuse such a header.
	IsStale         bool
	StateUnixMillis uint64
}

// SnapshotEntry is a key and its value. The first byte of the key is its space.
type SnapshotEntry struct {
	Key   []byte
	Value []byte
}

// AppendStagingProgress appends the progress of a transfer.
func AppendStagingProgress(dst []byte, v *StagingProgress) []byte {
	return write(dst, v, (*coder).stagingProgress)
}

// DecodeStagingProgress decodes the output of AppendStagingProgress.
func DecodeStagingProgress(body []byte) (StagingProgress, error) {
	return read("StagingProgress", body, (*coder).stagingProgress)
}

func (c *coder) stagingProgress(p *StagingProgress) {
	defer c.endSkippingNew(c.begin("progress"))
	c.origin(&p.Origin)
	c.positive("epoch", &p.Epoch)
	c.bool("epoch start", &p.EpochStart)
	c.bytes("last key", &p.LastKey, PeerFrameBytesMax)
	c.uint("checksum", &p.Checksum)
	c.bool("complete", &p.Complete)
	if c.hasOptional(3, true) {
		c.uint("since", &p.SinceGroup)
		c.uint("bytes", &p.Bytes)
		c.uint("total bytes", &p.TotalBytes)
	}
	if c.hasOptional(1, true) {
		c.executedSlots(&p.Origin.Executed)
	}
}

// AppendSnapshotExtension appends the extension of a snapshot.
func AppendSnapshotExtension(dst []byte, v SnapshotExtension) []byte {
	return write(dst, &v, (*coder).snapshotExtension)
}

// DecodeSnapshotExtension decodes the output of AppendSnapshotExtension.
func DecodeSnapshotExtension(body []byte) (SnapshotExtension, error) {
	return read("SnapshotExtension", body, (*coder).snapshotExtension)
}

func (c *coder) snapshotExtension(x *SnapshotExtension) {
	defer c.end(c.begin("extension"))
	c.uint("history", &x.Snapshot.LineageID)
	c.instance("instance", &x.Snapshot.Instance)
	c.boundedNumber("ttl", &x.TTLMillis, 0, SnapshotTTLMillisMax)
}

// AppendSnapshotPart appends a part of a snapshot.
func AppendSnapshotPart(dst []byte, v *SnapshotPart) []byte {
	return write(dst, v, (*coder).snapshotPart)
}

// DecodeSnapshotPart decodes the output of AppendSnapshotPart. The members are not validated.
func DecodeSnapshotPart(body []byte) (SnapshotPart, error) {
	return read("SnapshotPart", body, (*coder).snapshotPart)
}

func (c *coder) snapshotPart(p *SnapshotPart) {
	defer c.end(c.begin("part"))
	c.pointer("header", &p.Header, (*coder).snapshotHeader)
	c.list("entries", &p.Entries, ClientFrameBytesMax, (*coder).snapshotEntry)
	c.bool("last", &p.Last)
	if c.hasOptional(1, len(p.OmittedThrough) > 0) {
		c.bytes("omitted through", &p.OmittedThrough, ClientFrameBytesMax)
		c.require(len(p.OmittedThrough) > 0, "omitted through", "it is empty")
	}
}

func (c *coder) snapshotHeader(h *SnapshotHeader) {
	defer c.end(c.begin("header"))
	c.id("cluster", &h.Cluster)
	c.members(&h.Members)
	if c.hasOptional(2, h.IsStale || h.StateUnixMillis > 0) {
		c.bool("stale", &h.IsStale)
		c.uint("state time", &h.StateUnixMillis)
	}
}

func (c *coder) snapshotEntry(e *SnapshotEntry) {
	defer c.end(c.begin("entry"))
	c.bytes("key", &e.Key, ClientFrameBytesMax)
	c.bytes("value", &e.Value, ClientFrameBytesMax)
}
