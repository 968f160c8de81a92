package transport

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

const (
	// fragmentOverheadBytes is what each piece counts in addition to its length.
	fragmentOverheadBytes = 64
)

// reassembler joins the pieces of bodies, which arrive on any lane and in any order. It only allocates memory for data
// that has arrived. If a lane is far behind the others, or if the peer never sends the rest, it drops the oldest
// bodies. It is not safe for concurrent use.
type reassembler struct {
	bodyBytesMax  int
	bodies        map[uint64]*splitBody
	usedBytes     int
	lastDroppedID uint64 // ID of the last dropped body; pieces up to this ID are ignored unless their body is in bodies
}

// splitBody contains the pieces of a body that have arrived.
type splitBody struct {
	bodyBytes    int
	arrivedBytes int
	fragments    []fragment
}

type fragment struct {
	offset int
	data   []byte
}

// usedBytesMax leaves room for the bodies that a sender splits at a time, and at least for all bulk data that can be
// under way.
func (r *reassembler) usedBytesMax() int { return max(4*r.bodyBytesMax, bulkQueueBytes) }

// add stores a copy of a piece that decodePiece has accepted. If it was the last one, it returns the body.
func (r *reassembler) add(h pieceHeader, data []byte) (complete *splitBody, err error) {
	b := r.bodies[h.id]
	switch {
	case h.bodyBytes > r.bodyBytesMax:
		return nil, protocolError{fmt.Sprintf("body of %d bytes: the limit is %d", h.bodyBytes, r.bodyBytesMax)}
	case b == nil && h.id <= r.lastDroppedID:
		return nil, nil
	case b == nil:
		if r.bodies == nil {
			r.bodies = make(map[uint64]*splitBody)
		}
		b = &splitBody{bodyBytes: h.bodyBytes}
		r.bodies[h.id] = b
	case b.bodyBytes != h.bodyBytes:
		return nil, protocolError{fmt.Sprintf("pieces of a body of both %d and %d bytes", b.bodyBytes, h.bodyBytes)}
	}
	b.fragments = append(b.fragments, fragment{h.offset, slices.Clone(data)})
	b.arrivedBytes += len(data)
	r.usedBytes += len(data) + fragmentOverheadBytes
	if b.arrivedBytes >= b.bodyBytes {
		r.remove(h.id)
		return b, nil
	}
	for r.usedBytes > r.usedBytesMax() || len(r.bodies) > incompleteBodiesMax {
		r.dropOldest()
	}
	return nil, nil
}

func (r *reassembler) dropOldest() {
	oldest := ^uint64(0)
	for id := range r.bodies {
		oldest = min(oldest, id)
	}
	r.remove(oldest)
	r.lastDroppedID = oldest
}

func (r *reassembler) remove(id uint64) {
	b := r.bodies[id]
	r.usedBytes -= b.arrivedBytes + len(b.fragments)*fragmentOverheadBytes
	delete(r.bodies, id)
}

// join returns the body. It fails if pieces overlap.
func (b *splitBody) join() ([]byte, error) {
	slices.SortFunc(b.fragments, func(x, y fragment) int { return cmp.Compare(x.offset, y.offset) })
	parts, end := make([][]byte, len(b.fragments)), 0
	for i, f := range b.fragments {
		if f.offset != end {
			return nil, protocolError{fmt.Sprintf("piece at byte %d, but the previous one ends at %d", f.offset, end)}
		}
		parts[i], end = f.data, end+len(f.data)
	}
	return bytes.Join(parts, nil), nil
}
