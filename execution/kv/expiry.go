package kv

import (
	"encoding/binary"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// expiry is the part of a keyState that determines when the key is deleted.
type expiry struct {
	// stamp is the version that the key had when its expiry was set. Replicas may execute additions in different orders.
	// So the first addition to a key without a stamp sets it to the new version, whether or not that addition has a TTL,
	// and later ones keep it (rule E3).
	stamp     uint64
	ttlMillis uint64 // time to live in milliseconds; 0 if the key does not expire
	deadline  uint64 // end of the TTL by the client's clock, see wire.Expiry
	fromAdd   bool   // whether ttlMillis was set by an addition
}

// expiryBytesMax is the maximum size of an encoded expiry.
const expiryBytesMax = 3 * binary.MaxVarintLen64

func (e *expiry) append(dst []byte) []byte {
	ttl := e.ttlMillis << 1
	if e.fromAdd {
		ttl |= 1
	}
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, e.stamp), ttl), e.deadline)
}

func parseExpiry(b []byte) (e expiry, rest []byte, ok bool) {
	var fields [3]uint64
	for i := range fields {
		var n int
		if fields[i], n = binary.Uvarint(b); n <= 0 {
			return expiry{}, nil, false
		}
		b = b[n:]
	}
	e = expiry{stamp: fields[0], ttlMillis: fields[1] >> 1, deadline: fields[2], fromAdd: fields[1]&1 == 1}
	return e, b, e.ttlMillis <= wire.TTLMillisMax
}

// set changes the expiry for a write that creates the given version.
func (e *expiry) set(to *wire.Expiry, version uint64) {
	switch {
	case to.Keep:
	case to.TTLMillis == 0:
		*e = expiry{}
	default:
		*e = expiry{stamp: version, ttlMillis: to.TTLMillis, deadline: to.AtUnixMillis}
	}
}

// merge changes the expiry for an addition that creates the given version. The result must not depend on the order of
// additions, so the longest TTL wins, and then the earliest end.
func (e *expiry) merge(other *expiry, version uint64) {
	if e.stamp == 0 {
		e.stamp = version
	}
	if other.ttlMillis == 0 || e.ttlMillis > 0 && !e.fromAdd {
		return
	}
	if other.ttlMillis > e.ttlMillis || other.ttlMillis == e.ttlMillis && other.deadline < e.deadline {
		e.ttlMillis, e.deadline, e.fromAdd = other.ttlMillis, other.deadline, true
	}
}

// setExpiry sets or removes the expiry of an existing key. The result contains the previous deadline.
func (e *executor) setExpiry(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	result := wire.Result{
		Status: wire.OpOK, Found: rec.found, Version: rec.visibleVersion(), ExpiresAt: rec.expiry.deadline,
	}
	switch {
	case !rec.found || op.Expiry.TTLMillis == 0 && rec.expiry.ttlMillis == 0:
	case e.grownBytes+rec.valueSize > wire.GrowthBytesMax: // a new expiry rewrites the whole value, which counts as growth
		result.Status = wire.OpLimitExceeded
	default:
		e.grownBytes += rec.valueSize
		rec.expiry.set(&op.Expiry, rec.version+1)
		result.Version = e.put(op.Key, rec, e.get(op.Key).value).Version
	}
	return result
}

// Expiry implements execution.Expirer.
func (Machine) Expiry(value []byte) (ttl time.Duration, stamp uint64) {
	rec, _ := parseKeyState(value) // Apply reports damaged values
	return time.Duration(rec.expiry.ttlMillis) * time.Millisecond, rec.expiry.stamp
}

// Expired implements execution.Expirer. An expired key is deleted in the same way as by a normal delete.
func (Machine) Expired(value []byte) (tombstone []byte) {
	rec, _ := parseKeyState(value) // Expiry has accepted it
	return encodeTombstone(rec.version + 1)
}

// SetsTTL implements execution.Expirer.
func (Machine) SetsTTL(payload []byte) bool {
	op, err := wire.DecodeOp(payload)
	return err == nil && maskTTLs(&op)
}

// RequestChecksum implements execution.Checksummer. It ignores TTLs and deadlines, because a client that builds a
// request again gets other times from its clock.
func (Machine) RequestChecksum(payload []byte) uint32 {
	if op, err := wire.DecodeOp(payload); err == nil && maskTTLs(&op) {
		payload = wire.AppendOp(nil, &op)
	}
	return wire.PayloadChecksum(payload)
}

// maskTTLs replaces all TTLs of a request with a constant. It reports whether there are any.
func maskTTLs(op *wire.Op) (found bool) {
	if found = op.Expiry.TTLMillis > 0; found {
		op.Expiry = wire.Expiry{TTLMillis: 1}
	}
	for _, branch := range [][]wire.Op{op.Then, op.Else} {
		for i := range branch {
			found = maskTTLs(&branch[i]) || found
		}
	}
	return found
}
