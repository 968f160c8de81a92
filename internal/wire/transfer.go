package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

func (e *encoder) encodeEnded(m *epaxos.Ended) {
	e.encodeMessageHeader(TypeEnded, 2)
	e.uint(uint64(m.Epoch))
	e.bool(m.ServesFetch)
}

func (d *decoder) decodeEnded() epaxos.Message {
	return epaxos.Ended{Epoch: d.decodeEpoch("epoch"), ServesFetch: d.bool("decided")}
}

func (e *encoder) encodeStateRequest(m *epaxos.StateRequest) {
	e.encodeMessageHeader(TypeStateRequest, 6)
	e.uint(uint64(m.Epoch))
	e.uint(m.SinceGroup)
	e.uint(m.AtGroup)
	e.bytes(m.AfterKey)
	e.bool(m.AnyBase)
	e.bool(m.Repeat)
}

func (d *decoder) decodeStateRequest() epaxos.Message {
	return epaxos.StateRequest{
		Epoch: d.decodeEpochOrNone("epoch"), SinceGroup: d.uint64("since"), AtGroup: d.uint64("at"),
		AfterKey: d.bytes("after", PeerFrameMax), AnyBase: d.bool("any base"), Repeat: d.bool("repeat"),
	}
}

const (
	stateWriteFields   = 3
	stateWriteMinBytes = 1 + stateWriteFields
)

func (e *encoder) encodeStateChunk(m *epaxos.StateChunk) {
	e.encodeMessageHeader(TypeStateChunk, 10)
	e.uint(m.SinceGroup)
	e.uint(m.AtGroup)
	e.uint(uint64(m.Epoch))
	e.bool(m.EpochStart)
	e.bytes(m.AfterKey)
	e.array(len(m.Writes))
	for i := range m.Writes {
		w := &m.Writes[i]
		e.array(stateWriteFields)
		e.bytes(w.Key)
		e.encodeUserData(w.Value)
		e.bool(w.Delete)
	}
	e.uint(m.Checksum)
	e.bool(m.Last)
	e.bool(m.Unavailable)
	e.uint(m.TotalBytes)
}

func (d *decoder) decodeStateChunk() epaxos.Message {
	m := epaxos.StateChunk{
		SinceGroup: d.uint64("since"), AtGroup: d.uint64("at"), Epoch: d.decodeEpochOrNone("epoch"),
		EpochStart: d.bool("boundary"),
		AfterKey:   d.bytes("after", PeerFrameMax),
	}
	if n := d.array("writes", stateWriteMinBytes, PeerFrameMax); n > 0 {
		m.Writes = make([]epaxos.StateWrite, 0, n)
		for i := 0; i < n && d.ok(); i++ {
			d.exactFields("write", stateWriteFields)
			m.Writes = append(m.Writes, epaxos.StateWrite{
				Key: d.bytes("key", PeerFrameMax), Value: d.bytes("value", PeerFrameMax), Delete: d.bool("delete"),
			})
		}
	}
	m.Checksum, m.Last, m.Unavailable = d.uint64("sum"), d.bool("last"), d.bool("gone")
	m.TotalBytes = d.uint64("total bytes")
	return m
}

func (e *encoder) encodeChecksum(m *epaxos.Checksum) {
	e.encodeMessageHeader(TypeChecksum, 2)
	e.encodeInstance(m.Snapshot)
	e.uint(m.Sum)
}

func (d *decoder) decodeChecksum() epaxos.Message {
	return epaxos.Checksum{Snapshot: d.decodeInstance("snapshot"), Sum: d.uint("sum", 0, math.MaxUint64)}
}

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

const (
	stagingProgressFields    = 9
	stagingProgressFieldsMin = 6 // fields of a StagingProgress in early versions, which only stage whole states
)

// AppendStagingProgress appends [origin, epoch, epoch start, last key, checksum, complete, since, bytes, total bytes].
func AppendStagingProgress(dst []byte, n *StagingProgress) []byte {
	e := newEncoder(dst)
	e.array(stagingProgressFields)
	e.encodeOrigin(&n.Origin)
	e.uint(uint64(n.Epoch))
	e.bool(n.EpochStart)
	e.bytes(n.LastKey)
	e.uint(n.Checksum)
	e.bool(n.Complete)
	e.uint(n.SinceGroup)
	e.uint(n.Bytes)
	e.uint(n.TotalBytes)
	return e.finish()
}

// DecodeStagingProgress decodes the output of AppendStagingProgress.
func DecodeStagingProgress(body []byte) (StagingProgress, error) {
	return decode("Note", body, func(d *decoder) StagingProgress {
		extra := d.minFields("array", stagingProgressFieldsMin)
		n := StagingProgress{
			Origin: d.decodeOrigin(), Epoch: d.decodeEpoch("epoch"), EpochStart: d.bool("boundary"),
			LastKey: d.bytes("after", PeerFrameMax), Checksum: d.uint64("sum"), Complete: d.bool("whole"),
		}
		if later := stagingProgressFields - stagingProgressFieldsMin; extra >= later {
			n.SinceGroup, n.Bytes, n.TotalBytes = d.uint64("since"), d.uint64("bytes"), d.uint64("total bytes")
			extra -= later
		}
		d.skip(extra)
		return n
	})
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
}

// SnapshotHeader describes the origin of a snapshot.
type SnapshotHeader struct {
	Cluster [16]byte
	Members Members // the members at the time of the snapshot
}

// SnapshotEntry is a key and its value. The first byte of the key is its space.
type SnapshotEntry struct {
	Key   []byte
	Value []byte
}

const (
	snapshotEntryFields   = 2
	snapshotEntryMinBytes = 1 + snapshotEntryFields
)

// AppendSnapshotExtension appends [history, instance, ttl].
func AppendSnapshotExtension(dst []byte, x SnapshotExtension) []byte {
	e := newEncoder(dst)
	e.array(3)
	e.encodeHistory(x.Snapshot.HistoryID)
	e.encodeInstance(x.Snapshot.Instance)
	e.uint(x.TTLMillis)
	return e.finish()
}

// DecodeSnapshotExtension decodes the output of AppendSnapshotExtension.
func DecodeSnapshotExtension(body []byte) (SnapshotExtension, error) {
	return decode("Extension", body, func(d *decoder) SnapshotExtension {
		d.exactFields("extension", 3)
		return SnapshotExtension{
			Snapshot:  SnapshotID{HistoryID: d.decodeHistory(), Instance: d.decodeInstance("instance")},
			TTLMillis: d.uint("ttl", 0, SnapshotTTLMillisMax),
		}
	})
}

// AppendSnapshotPart appends [header or nil, [[key, value]...], last], the header being [cluster, members].
func AppendSnapshotPart(dst []byte, p *SnapshotPart) []byte {
	e := newEncoder(dst)
	e.array(3)
	if p.Header == nil {
		e.nil()
	} else {
		e.array(2)
		e.bytes(p.Header.Cluster[:])
		e.encodeMembers(&p.Header.Members)
	}
	e.array(len(p.Entries))
	for i := range p.Entries {
		e.array(snapshotEntryFields)
		e.bytes(p.Entries[i].Key)
		e.bytes(p.Entries[i].Value)
	}
	e.bool(p.Last)
	return e.finish()
}

// DecodeSnapshotPart decodes the output of AppendSnapshotPart. The members are not validated.
func DecodeSnapshotPart(body []byte) (SnapshotPart, error) {
	return decode("SnapshotPart", body, (*decoder).decodeSnapshotPart)
}

func (d *decoder) decodeSnapshotPart() SnapshotPart {
	d.exactFields("array", 3)
	var p SnapshotPart
	if !d.skipNil("head") {
		d.exactFields("head", 2)
		p.Header = &SnapshotHeader{Cluster: d.decodeCluster(), Members: d.decodeMembers()}
	}
	if n := d.array("entries", snapshotEntryMinBytes, ClientFrameMax); n > 0 {
		p.Entries = make([]SnapshotEntry, 0, n)
		for i := 0; i < n && d.ok(); i++ {
			d.exactFields("entry", snapshotEntryFields)
			p.Entries = append(p.Entries, SnapshotEntry{
				Key: d.bytes("key", ClientFrameMax), Value: d.bytes("value", ClientFrameMax),
			})
		}
	}
	p.Last = d.bool("last")
	return p
}
