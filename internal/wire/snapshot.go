package wire

// SnapshotExtension determines how long a replica should keep a snapshot.
type SnapshotExtension struct {
	Snapshot SnapshotID
	TTL      uint64 // keep it for at least this many milliseconds from now; 0 drops it at once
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
	Members Members // at the time of the snapshot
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
	e.history(x.Snapshot.History)
	e.instance(x.Snapshot.Instance)
	e.uint(x.TTL)
	return e.finish()
}

// DecodeSnapshotExtension decodes the output of AppendSnapshotExtension.
func DecodeSnapshotExtension(body []byte) (SnapshotExtension, error) {
	return decode("Extension", body, func(d *decoder) SnapshotExtension {
		d.exactFields("extension", 3)
		return SnapshotExtension{
			Snapshot: SnapshotID{History: d.history(), Instance: d.instance("instance")},
			TTL:      d.uint("ttl", 0, SnapshotTTLMax),
		}
	})
}

// AppendSnapshotPart appends [head or nil, [[key, value]...], last], the head being [cluster, members].
func AppendSnapshotPart(dst []byte, p *SnapshotPart) []byte {
	e := newEncoder(dst)
	e.array(3)
	if p.Header == nil {
		e.nil()
	} else {
		e.array(2)
		e.bytes(p.Header.Cluster[:])
		e.members(&p.Header.Members)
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
	return decode("SnapshotPart", body, (*decoder).snapshotPart)
}

func (d *decoder) snapshotPart() SnapshotPart {
	d.exactFields("array", 3)
	var p SnapshotPart
	if !d.nil("head") {
		d.exactFields("head", 2)
		p.Header = &SnapshotHeader{Cluster: d.cluster(), Members: d.members()}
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
