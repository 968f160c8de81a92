package kv

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// A saved value consists of the version (8 bytes, big endian) and the value of the key. When a key is deleted, its
// tombstone is the version, with deletedBit set (View.DeleteWithTombstone). If versions started again, a client that
// compares them could mistake a new key for the one that it has read. If the key is attached to a lease, leasedBit is
// set and the lease ID is stored between the version and the value. If claimBit is set, a claim follows. If expiryBit
// is set, an expiry comes right before the value. lockBit adds no bytes.
//
// If jobBit is set, a jobState takes the place of the claim, so that all of these fit into the head of the value. The
// reason of the job comes after the expiry.

const (
	versionBytes = 8
	deletedBit   = 1 << 63
	leasedBit    = 1 << 62
	expiryBit    = 1 << 61
	claimBit     = 1 << 60
	lockBit      = 1 << 59
	jobBit       = 1 << 58
	flagBits     = deletedBit | leasedBit | expiryBit | claimBit | lockBit | jobBit
	leaseBytes   = 16
	claimBytes   = 8
)

// errMalformedValue is returned if the saved state contains a value that Machine did not write.
var errMalformedValue = errors.New("kv: the value has no valid version: it is damaged, or was put without kv.Store")

// keyState is the current state of a key.
type keyState struct {
	found     bool
	version   uint64 // 0 if the key never existed
	value     []byte
	valueSize int              // length of the value; only set by executor.getHead
	lease     epaxos.SessionID // zero if the key has no lease
	claim     uint64           // rank of the claim; 0 if there is none
	job       jobState
	expiry    expiry
	isLock    bool // whether the key is a lock, whose changes cannot be undone
}

// parseKeyState decodes a saved value. The result shares its memory.
func parseKeyState(saved []byte) (keyState, error) {
	if len(saved) < versionBytes {
		return keyState{}, errMalformedValue
	}
	version, rest := binary.BigEndian.Uint64(saved), saved[versionBytes:]
	rec := keyState{found: version&deletedBit == 0, version: version &^ flagBits, isLock: version&lockBit != 0}
	if !rec.found {
		if len(rest) > 0 || version&flagBits != deletedBit {
			return keyState{}, errMalformedValue
		}
		return rec, nil
	}
	if version&leasedBit != 0 {
		if len(rest) < leaseBytes {
			return keyState{}, errMalformedValue
		}
		rec.lease, rest = epaxos.SessionID(rest[:leaseBytes]), rest[leaseBytes:]
	}
	if version&claimBit != 0 {
		if len(rest) < claimBytes {
			return keyState{}, errMalformedValue
		}
		rec.claim, rest = binary.BigEndian.Uint64(rest), rest[claimBytes:]
	}
	if version&jobBit != 0 {
		var ok bool
		if rec.job, rest, ok = parseJobState(rest); !ok {
			return keyState{}, errMalformedValue
		}
	}
	if version&expiryBit != 0 {
		var ok bool
		if rec.expiry, rest, ok = parseExpiry(rest); !ok {
			return keyState{}, errMalformedValue
		}
	}
	rec.value = rec.job.cutReason(rest)
	return rec, nil
}

// encode returns the saved value of a key that exists. It is the inverse of parseKeyState.
func (rec *keyState) encode() []byte {
	version, head := rec.version, make([]byte, versionBytes, versionBytes+leaseBytes+claimBytes+expiryBytesMax)
	if !rec.lease.IsZero() {
		version, head = version|leasedBit, append(head, rec.lease[:]...)
	}
	if rec.claim != 0 {
		version, head = version|claimBit, binary.BigEndian.AppendUint64(head, rec.claim)
	}
	if rec.job.isSet() {
		version, head = version|jobBit, rec.job.append(head)
	}
	if rec.expiry.versionStamp != 0 {
		version, head = version|expiryBit, rec.expiry.append(head)
	}
	if rec.isLock {
		version |= lockBit
	}
	binary.BigEndian.PutUint64(head, version)
	return bytes.Join([][]byte{head, rec.job.Reason, rec.value}, nil) // unlike make, it does not clear the memory first
}

// LeaseEnded implements execution.Leaser. When a lease ends, its keys are deleted in the same way as by a normal
// delete.
func (Machine) LeaseEnded(value []byte, lease epaxos.SessionID) (after []byte, attached bool, err error) {
	rec, err := parseKeyState(value)
	if err != nil || !rec.found || rec.lease != lease {
		return nil, false, err
	}
	return encodeTombstone(rec.version + 1), true, nil
}

// RaiseVersion implements execution.Versioner.
func (Machine) RaiseVersion(saved []byte, floor uint64) (after []byte, err error) {
	if saved == nil {
		return encodeTombstone(floor), nil
	}
	rec, err := parseKeyState(saved)
	if err != nil {
		return nil, err
	}
	rec.version = max(rec.version, floor)
	if !rec.found {
		return encodeTombstone(rec.version), nil
	}
	return rec.encode(), nil
}

// encodeTombstone encodes the version of a deleted key.
func encodeTombstone(version uint64) []byte {
	return binary.BigEndian.AppendUint64(nil, version|deletedBit)
}

// visibleVersion returns the version that clients see, which is 0 for a deleted key.
func (rec *keyState) visibleVersion() uint64 {
	if !rec.found {
		return 0
	}
	return rec.version
}

// result returns a result with the state of the key.
func (rec keyState) result(status wire.OpStatus) wire.Result {
	return wire.Result{
		Status: status, Found: rec.found, Value: rec.value, Version: rec.visibleVersion(), Lease: rec.lease,
		ExpiresAt: rec.expiry.deadline, Claim: rec.claim,
	}
}

// satisfies reports whether a comparison is true. If the key does not exist, its version and its number are 0, and its
// value is not equal to, less than or greater than any other.
func (rec *keyState) satisfies(c *wire.Compare) bool {
	order := cmp.Compare(rec.visibleVersion(), c.Version)
	switch c.Target {
	case wire.CompareValue:
		if !rec.found {
			return c.Relation == wire.NotEqual
		}
		order = bytes.Compare(rec.value, c.Value)
	case wire.CompareLease:
		lease := ""
		if !rec.lease.IsZero() {
			lease = rec.lease.Key()
		}
		order = cmp.Compare(lease, string(c.Value))
	case wire.CompareLastVersion:
		order = cmp.Compare(rec.version, c.Version)
	case wire.CompareSize:
		order = cmp.Compare(uint64(rec.valueSize), c.Version)
	case wire.CompareClaim:
		order = cmp.Compare(cmp.Or(rec.claim, math.MaxUint64), c.Version)
	case wire.CompareNumber:
		number, ok := rec.number()
		if !ok { // from wire.FormatOfStrictConditions on, the request has failed before
			return c.Relation == wire.NotEqual
		}
		order = cmp.Compare(number, c.Number)
	}
	return c.Relation.Holds(order)
}

// number returns the decimal number in the key, or 0 if the key does not exist. It returns false if it is not a number.
func (rec *keyState) number() (number int64, ok bool) {
	if !rec.found {
		return 0, true
	}
	if len(rec.value) > numberBytesMax {
		return 0, false
	}
	number, err := strconv.ParseInt(string(rec.value), 10, 64)
	return number, err == nil
}

// numberBytesMax limits the length of a number, with its leading zeros.
const numberBytesMax = 64

// MergeBytesMax implements execution.MergeLimiter.
func (Machine) MergeBytesMax() int { return execution.HeadBytes + numberBytesMax }

// Merge adds to a counter. Two additions commute, because the sum is the same and the version is incremented by two. If
// the key does not contain a number, both are rejected and the key isn't changed.
func (Machine) Merge(value []byte, found bool, operand []byte) (merged []byte, ok bool, err error) {
	wanted, _, valid := parseExpiry(operand[min(len(operand), deltaBytes):])
	if !valid {
		return nil, false, fmt.Errorf("kv: invalid operand %x", operand)
	}
	var rec keyState
	if found {
		if rec, err = parseKeyState(value); err != nil {
			return nil, false, err
		}
	}
	number, ok := rec.number()
	if !ok {
		return nil, false, nil
	}
	sum := strconv.AppendInt(nil, number+int64(binary.BigEndian.Uint64(operand)), 10) // it wraps around, to commute
	after := keyState{found: true, version: rec.version + 1, value: sum, lease: rec.lease, expiry: rec.expiry}
	after.isLock = rec.isLock
	after.expiry.merge(&wanted, after.version)
	after.job = rec.job.afterPayloadChange()
	return after.encode(), true, nil
}

const deltaBytes = 8

// encodeAddOperand encodes the delta and the expiry of an addition.
func encodeAddOperand(delta int64, wanted expiry) []byte {
	return wanted.append(binary.BigEndian.AppendUint64(make([]byte, 0, 4*deltaBytes), uint64(delta)))
}
