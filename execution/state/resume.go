package state

import (
	"encoding/binary"
	"errors"

	"github.com/epaxos/epaxos/epaxos"
)

// Scans that take several turns (rule X14 of docs/protocol.md).

// ErrInterrupted means that a command had no effect, because its scans have skipped too many deleted keys for one
// turn. The caller must execute it again, and before any command that interferes with it. Each attempt continues the
// scans where the last one has stopped. The state stays usable.
var ErrInterrupted = errors.New("the scans of the command continue in the next attempt")

// skipsPerAttempt is the number of entries that the scans of one attempt may skip, which takes about 10 ms.
const skipsPerAttempt = 24 << 10

// partScanner is a Reader whose scans can stop among the entries that they skip, see diskstore.Store.ScanHeadsPart.
type partScanner interface {
	ScanHeadsPart(from, to []byte, skipsLeft *int, visit headVisitor) (rest []byte, err error)
}

// scanRecord holds what earlier attempts of a command have found in one of its scans. It stays valid, because the range
// is in the footprint, and the command is deterministic. It is about as large as the budget that the scan has used.
type scanRecord struct {
	entries  []byte // for each key: its length, the length of the head, the size of the value, the key and the head
	rest     string // where the scan continues
	complete bool   // whether it has reached the end of its range
}

// resumableScans tracks the scans of the commands that Execute may interrupt.
type resumableScans struct {
	interrupted map[epaxos.InstanceID][]*scanRecord

	// These describe the running attempt.
	active    bool
	recording bool // false in the first attempt, which is rarely interrupted
	records   []*scanRecord
	count     int // scans that have begun
	skipsLeft int
}

// begin starts an attempt. Only a command with a single request can be undone, but no other one has a range.
func (r *resumableScans) begin(id epaxos.InstanceID, c *epaxos.Command) {
	// The next attempt repeats all other work, so a large command may skip for about half as long as that takes.
	const bytesPerSkip, skipsPerAccess = 64, 16
	r.active, r.count = len(c.Requests) == 1, 0
	r.skipsLeft = skipsPerAttempt + c.Size()/bytesPerSkip + len(c.Footprint)*skipsPerAccess
	r.records, r.recording = r.interrupted[id]
}

// end ends an attempt, and keeps its records if there will be another one.
func (r *resumableScans) end(id epaxos.InstanceID, err error) {
	switch {
	case !errors.Is(err, ErrInterrupted):
		delete(r.interrupted, id)
	case r.interrupted == nil:
		r.interrupted = map[epaxos.InstanceID][]*scanRecord{id: r.records}
	default:
		r.interrupted[id] = r.records
	}
	r.active, r.records = false, nil
}

// scanForRequest is scanHeads for the keys of the state machine. Within Execute, it can return ErrInterrupted.
func (s *State) scanForRequest(from, to string, visit func(scanEntry) bool) error {
	r := &s.scans
	if !r.active {
		return s.scanHeads(epaxos.SpaceState, from, to, visit)
	}
	if !r.recording {
		_, err := s.scanHeadsPart(epaxos.SpaceState, from, to, &r.skipsLeft, visit)
		return err
	}
	if r.count++; r.count > len(r.records) {
		r.records = append(r.records, &scanRecord{rest: from})
	}
	record := r.records[r.count-1]
	if !s.replay(record, visit) || record.complete {
		return nil
	}
	rest, err := s.scanHeadsPart(epaxos.SpaceState, record.rest, to, &r.skipsLeft, func(e scanEntry) bool {
		record.add(e)
		return visit(e)
	})
	record.rest, record.complete = rest, err == nil
	return err
}

func (r *scanRecord) add(e scanEntry) {
	head := headOf(e.head)
	for _, n := range [...]int{len(e.key), len(head), e.valueSize} {
		r.entries = binary.AppendUvarint(r.entries, uint64(n))
	}
	r.entries = append(append(r.entries, e.key...), head...)
}

// replay visits the recorded entries. It returns false if visit does.
func (s *State) replay(r *scanRecord, visit func(scanEntry) bool) bool {
	var e scanEntry
	e.load = func() ([]byte, error) {
		value, _, err := s.Get(epaxos.SpaceState, e.key)
		return value, err
	}
	rest := r.entries
	number := func() int {
		n, size := binary.Uvarint(rest)
		rest = rest[size:]
		return int(n)
	}
	for len(rest) > 0 {
		keyBytes, headBytes, valueSize := number(), number(), number()
		e.key, e.head, e.valueSize = string(rest[:keyBytes]), rest[keyBytes:keyBytes+headBytes], valueSize
		rest = rest[keyBytes+headBytes:]
		if s.work++; !visit(e) {
			return false
		}
	}
	return true
}
