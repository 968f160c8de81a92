package state

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A request with an idempotency key is executed once, and a repetition gets the recorded result. Unlike a session, this
// also works for a client that has restarted. Old records are deleted by a command, the sweep. It also raises a floor,
// so that a very late copy cannot take effect again (rules O11 to O14 of docs/internals/protocol).
//
// The records are stored under the zero session ID, which no session has. The first byte of the hash of a key selects
// one of 256 shards.
//
//	ZERO SHARD      the floor of the shard: a time before which requests are not executed any more
//	ZERO HASH USER  the time of the request, the RevocationCount of its user, and its wire.SessionRecord
//
// Times are in Unix milliseconds, and each number has eight bytes.

const keyedHeaderBytes = 16

var errMalformedKeyedRecord = errors.New("malformed record of an idempotency key")

// IsKeyed reports whether a request has an idempotency key. Its Session is then the hash of this key.
func IsKeyed(r *epaxos.Request) bool { return r.Number == wire.KeyedRequestNumber }

func keyedRecordKey(r *epaxos.Request) string {
	return epaxos.SessionID{}.Key() + r.Session.Key() + r.User
}

// KeyedRecordOwner returns the user and the size of a record (rule O14). ok is false for other keys of SpaceSession.
func KeyedRecordOwner(key string, valueBytes int) (user string, bytes int, ok bool) {
	if len(key) < 2*sessionKeyBytes || key[:sessionKeyBytes] != (epaxos.SessionID{}).Key() {
		return "", 0, false
	}
	return key[2*sessionKeyBytes:], recordKeyBytes + valueBytes, true
}

// executeKeyed is executeOnce for a request with an idempotency key.
func (s *State) executeKeyed(m *Machine, request attempt, u *wire.User) (Result, error) {
	key := keyedRecordKey(request.Request)
	c, err := s.load(epaxos.SpaceSession, key)
	if err != nil {
		return Result{}, err
	}
	if c.found {
		return s.keyedResult(m, request, u, c)
	}
	floor, err := s.ShardFloor(request.Session[0])
	if err != nil || request.UnixMillis < floor {
		return Result{Status: KeyTooLate}, err
	}
	result, err := s.executeIfPermitted(m, request)
	if err != nil || result.Status == Deferred {
		return result, err
	}
	body := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, request.UnixMillis), u.RevocationCount)
	body = wire.AppendSessionRecord(body, new(newRecord(m, request.Payload, &result)))
	s.requestRecordedBytes += recordKeyBytes + len(body)
	s.Put(epaxos.SpaceSession, key, body)
	return result, nil
}

// keyedResult returns the result of a request whose key has the record c.
func (s *State) keyedResult(m *Machine, request attempt, u *wire.User, c *cacheEntry) (Result, error) {
	if r := s.deferIfOverBudget(request, c.valueSize); r.Status == Deferred {
		return r, nil
	}
	body, err := s.valueOf(c)
	switch {
	case err != nil:
		return Result{}, err
	case len(body) < keyedHeaderBytes:
		return Result{}, errMalformedKeyedRecord
	case keyedRevocationCount(body) != u.RevocationCount:
		return Result{Status: KeyRevoked}, nil
	}
	record, err := wire.DecodeSessionRecord(body[keyedHeaderBytes:])
	if err != nil {
		return Result{}, fmt.Errorf("%w: %w", errMalformedKeyedRecord, err)
	}
	return recordedResult(m, request.Payload, &record), nil
}

// keyedRevocationCount returns how often the user of a record had lost a right when it was written.
func keyedRevocationCount(body []byte) uint64 { return binary.BigEndian.Uint64(body[8:]) }

// ShardFloor returns the time before which the requests of a shard are no longer executed, or 0.
func (s *State) ShardFloor(shard uint8) (unixMillis uint64, err error) {
	body, _, err := s.Get(epaxos.SpaceSession, wire.ShardKey(shard))
	return leadingTime(body), err
}

// leadingTime returns the time with which a floor or a record begins, or 0 if there is none.
func leadingTime(value []byte) uint64 {
	var time [8]byte
	copy(time[:], value)
	return binary.BigEndian.Uint64(time[:])
}

// sweepRange returns the keys of the records that a sweep covers.
func sweepRange(sweep *wire.Sweep) (from, end string) {
	shard := wire.ShardKey(sweep.Shard)
	from, end = shard+max(sweep.From, "\x00"), shard+sweep.End
	if sweep.End == "" {
		end = wire.PrefixEnd(shard)
	}
	return from, end
}

func isOldEnoughToSweep(sweep *wire.Sweep, record []byte) bool {
	return leadingTime(record)+sweep.LifetimeMillis < sweep.FloorMillis
}

// PlanSweep sets the End of a sweep, so that it is short enough for a turn. It reports whether there is a record to
// delete.
func (s *State) PlanSweep(sweep *wire.Sweep) (deletes bool, err error) {
	from, end := sweepRange(sweep)
	seen, next := 0, ""
	records := Scan{Space: epaxos.SpaceSession, From: from, To: end, InParts: true}
	rest, err := s.scanEntries(records, func(e scanEntry) bool {
		seen++
		if seen > sweepRecordsMax {
			next = e.key
			return false
		}
		deletes = deletes || isOldEnoughToSweep(sweep, e.head)
		return true
	})
	if next := cmp.Or(next, rest); next != "" {
		sweep.End = next[len(wire.ShardKey(sweep.Shard)):]
	}
	return deletes, err
}

// sweepRecordsMax limits the records that one sweep examines or deletes.
const sweepRecordsMax = 4096

// Sweep raises the floor of a shard, and deletes the old records in a part of it (rule O13). It calls deleted for each.
func (s *State) Sweep(sweep *wire.Sweep, deleted func(key string, valueBytes int)) error {
	floor, err := s.ShardFloor(sweep.Shard)
	if err != nil {
		return err
	}
	if floor < sweep.FloorMillis || floor == sweep.WrongFloorMillis {
		s.Put(epaxos.SpaceSession, wire.ShardKey(sweep.Shard), binary.BigEndian.AppendUint64(nil, sweep.FloorMillis))
	}
	var keys []string
	from, end := sweepRange(sweep)
	_, err = s.scanEntries(Scan{Space: epaxos.SpaceSession, From: from, To: end}, func(e scanEntry) bool {
		if isOldEnoughToSweep(sweep, e.head) {
			keys = append(keys, e.key)
			deleted(e.key, e.valueSize)
		}
		return len(keys) < sweepRecordsMax
	})
	for _, key := range keys {
		s.Delete(epaxos.SpaceSession, key)
	}
	return err
}
