package kv

import "encoding/binary"

// CheckValue checks a value or a tombstone of a backup, which may be of any state machine. ours is false if it does not
// begin with a version, so that Machine has not written it. Otherwise, err says whether Machine can decode it.
func CheckValue(saved []byte) (ours bool, err error) {
	const versionMax = 1 << 53
	if len(saved) < versionBytes || binary.BigEndian.Uint64(saved)&^flagBits > versionMax {
		return false, nil
	}
	rec, err := parseKeyState(saved)
	// Without a TTL, there can be no start time. So we have read the first bytes of the value as one.
	if err == nil && rec.expiry.ttlMillis == 0 && rec.expiry.startUnixMillis != 0 {
		err = errMalformedValue
	}
	if rec.job.missingReasonBytes() > 0 {
		err = errMalformedValue
	}
	return true, err
}
