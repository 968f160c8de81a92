package state

import (
	"encoding/binary"
	"errors"

	"github.com/epaxos/epaxos/epaxos"
)

// Commands that take several turns (rule X14 of docs/protocol.md).

// ErrInterrupted means that a command had no effect, because it has skipped too many deleted keys for one turn, or
// waited too long for the disk. The caller must execute it again, and before any command that interferes with it. Each
// attempt gets further than the last one. The state stays usable.
var ErrInterrupted = errors.New("the command continues in the next attempt")

// skipsPerAttempt is the number of entries that the scans of one attempt may skip, which takes about 10 ms. Waits for
// the disk count as the entries that a scan skips in the same time.
const skipsPerAttempt = 24 << 10

// partScanner is a Reader whose scans can stop among the entries that they skip, see diskstore.Store.ScanHeadsPart.
type partScanner interface {
	ScanHeadsPart(from, to []byte, skipsLeft *int, visit headVisitor) (rest []byte, err error)
}

// diskWaitCounter is a Reader that measures the time for which its lookups wait, see diskstore.Store.LookupWaits.
type diskWaitCounter interface{ LookupWaits() uint64 }

// noDiskWaits is the diskWaitCounter for a Reader that has none.
type noDiskWaits struct{}

func (noDiskWaits) LookupWaits() uint64 { return 0 }

// scanRecord holds what earlier attempts of a command have found in one of its scans. It stays valid, because the range
// is in the footprint, and the command is deterministic. It is about as large as the budget that the scan has used.
type scanRecord struct {
	entries  []byte // for each key: its length, the length of the head, the size of the value, the key and the head
	rest     string // where the scan continues
	complete bool   // whether it has reached the end of its range
}

// attemptProgress holds how far the interrupted attempts of a command have come.
type attemptProgress struct {
	records     []*scanRecord
	accessCount int // the accesses and scans that they have begun
}

// attemptTracker tracks the attempts of the commands that Execute may interrupt.
type attemptTracker struct {
	interrupted map[epaxos.InstanceID]attemptProgress
	waits       diskWaitCounter

	// These describe the running attempt.
	attemptProgress
	mayInterrupt   bool // see epaxos.Command.MayBeInterrupted
	active         bool // whether the state machine runs for such a command
	recording      bool // false in the first attempt, which is rarely interrupted
	scanCount      int  // scans that have begun
	firstNewAccess int  // accessCount at the beginning of the attempt
	accessIndex    int  // of the next access or scan
	skipsLeft      int
	countedWaits   uint64 // the last result of waits
}

// begin starts an attempt.
func (t *attemptTracker) begin(id epaxos.InstanceID, c *epaxos.Command) {
	// The next attempt repeats all other work, so a large command may skip for about half as long as that takes.
	const bytesPerSkip, skipsPerAccess = 64, 16
	if t.mayInterrupt = c.MayBeInterrupted(); !t.mayInterrupt {
		return
	}
	t.scanCount, t.accessIndex, t.countedWaits = 0, 0, t.waits.LookupWaits()
	t.skipsLeft = skipsPerAttempt + c.Size()/bytesPerSkip + len(c.Footprint)*skipsPerAccess
	t.attemptProgress, t.recording = t.interrupted[id]
	t.firstNewAccess = t.accessCount
}

// end ends an attempt, and keeps its progress if there will be another one.
func (t *attemptTracker) end(id epaxos.InstanceID, err error) {
	switch {
	case !errors.Is(err, ErrInterrupted):
		delete(t.interrupted, id)
	case t.interrupted == nil:
		t.interrupted = map[epaxos.InstanceID]attemptProgress{id: t.attemptProgress}
	default:
		t.interrupted[id] = t.attemptProgress
	}
	t.mayInterrupt, t.records = false, nil
}

// admitAccess reports whether the attempt may continue with an access or a scan. Those of earlier attempts and one more
// are always admitted, so the command proceeds even if the caches have dropped what it has read.
func (t *attemptTracker) admitAccess() bool {
	if !t.active {
		return true
	}
	if t.countWaits(); t.accessIndex > t.firstNewAccess && t.skipsLeft < 0 {
		return false
	}
	t.accessIndex++
	t.accessCount = max(t.accessCount, t.accessIndex)
	return true
}

// countWaits charges the waits of the last access. If that repeats an earlier attempt, this one may instead wait as
// long again for new ones. Otherwise, a cache that keeps nothing would make the total time quadratic.
func (t *attemptTracker) countWaits() {
	total := t.waits.LookupWaits()
	waits := int(total - t.countedWaits)
	if t.countedWaits = total; t.recording && t.accessIndex <= t.firstNewAccess {
		t.skipsLeft += waits
	} else {
		t.skipsLeft -= waits
	}
}

// scanForRequest is scanHeads for the keys of the state machine. Within Execute, it can return ErrInterrupted.
func (s *State) scanForRequest(from, to string, visit func(scanEntry) bool) error {
	t := &s.attempts
	if !t.active {
		return s.scanHeads(epaxos.SpaceState, from, to, visit)
	}
	if !t.recording {
		_, err := s.scanHeadsPart(epaxos.SpaceState, from, to, &t.skipsLeft, visit)
		return err
	}
	if t.scanCount++; t.scanCount > len(t.records) {
		t.records = append(t.records, &scanRecord{rest: from})
	}
	record := t.records[t.scanCount-1]
	if !s.replay(record, visit) || record.complete {
		return nil
	}
	t.countWaits()
	rest, err := s.scanHeadsPart(epaxos.SpaceState, record.rest, to, &t.skipsLeft, func(e scanEntry) bool {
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
