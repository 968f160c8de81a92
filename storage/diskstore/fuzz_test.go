package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
	"github.com/epaxos/epaxos/verification/hostile"
)

// It is almost impossible for a fuzzer to find a valid checksum. Most targets can therefore compute the checksum of
// their input, so that we also test invalid data with a valid checksum.

// wantDamageOrNil fails unless err is nil, ErrDamaged or ErrFormat.
func wantDamageOrNil(t *testing.T, err error) {
	t.Helper()
	if err != nil && !errors.Is(err, storage.ErrDamaged) && !errors.Is(err, storage.ErrFormat) {
		t.Fatalf("violation of integrity: the error is %v, want ErrDamaged or ErrFormat", err)
	}
}

// FuzzIdentity checks that an identity is only accepted if it is encoded exactly as we would write it.
func FuzzIdentity(f *testing.F) {
	for _, whole := range append(identityEncodings(goldenIdentity, false), identityEncodings(goldenIdentity, true)...) {
		f.Add(whole, false)
		f.Add(whole[:bytes.LastIndex(whole, []byte("checksum"))], true)
	}
	f.Add([]byte("epaxos-storage 6\nwhat a later version writes\n"), true)
	f.Add([]byte("epaxos-storage 5\ncluster 00\nreplica -1\nincarnation 99999999999999999999\nstate ?\n"), true)
	f.Fuzz(func(t *testing.T, b []byte, seal bool) {
		if seal {
			b = fmt.Appendf(bytes.Clone(b), "checksum %08x\n", crc32.Checksum(b, castagnoli))
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(b), func() { _, _, _ = parseIdentity(b) })
		id, started, err := parseIdentity(b)
		wantDamageOrNil(t, err)
		if err == nil && !slices.ContainsFunc(identityEncodings(id, started), func(e []byte) bool { return bytes.Equal(e, b) }) {
			t.Errorf("violation of integrity: %q was read as %v, started %v", b, id, started)
		}
		if err != nil && id != (Identity{}) && errors.Is(err, storage.ErrDamaged) {
			t.Errorf("violation of integrity: a damaged identity was read as %v", id)
		}
	})
}

// identityEncodings encodes an identity in each format that we read.
func identityEncodings(id Identity, started hasStarted) (all [][]byte) {
	for format := uint32(formatVersionMin); format <= formatVersion; format++ {
		all = append(all, encodeIdentity(id, started, format))
	}
	return all
}

// FuzzMeta checks that a meta record is only accepted if it is encoded exactly as we write it.
func FuzzMeta(f *testing.F) {
	whole := newMeta(goldenIdentity).encode()
	f.Add(whole, false)
	f.Add(whole, true)
	f.Add(whole[:metaBytes-1], true)
	f.Add([]byte{2}, false)
	f.Fuzz(func(t *testing.T, b []byte, seal bool) {
		if seal && len(b) >= 4 {
			b = bytes.Clone(b)
			binary.BigEndian.PutUint32(b[len(b)-4:], crc32.Checksum(b[:len(b)-4], castagnoli))
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(b), func() { _, _ = parseMeta(b) })
		m, err := parseMeta(b)
		wantDamageOrNil(t, err)
		if err == nil && !bytes.Equal(m.encode(), b) {
			t.Errorf("violation of integrity: %x was read as %+v", b, m)
		}
	})
}

// FuzzMark checks that the newer one of the valid slots is used, and that one valid slot is sufficient.
func FuzzMark(f *testing.F) {
	f.Add(make([]byte, 16), make([]byte, 16), true, true)
	f.Add([]byte("\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00\x00\x00\x00\x00\x02"), []byte("torn"), true, false)
	f.Add([]byte{}, []byte{}, false, false)
	f.Fuzz(func(t *testing.T, first, second []byte, sealFirst, sealSecond bool) {
		file := make([]byte, markFileBytes)
		slot := func(at int, content []byte, seal bool) {
			b := file[at : at+markSlotBytes]
			copy(b, content)
			if seal {
				binary.BigEndian.PutUint32(b[16:], crc32.Checksum(b[:16], castagnoli))
			}
		}
		slot(0, first, sealFirst)
		slot(markSlotSpacing, second, sealSecond)
		for _, size := range []int{markFileBytes, markSlotSpacing, markSlotBytes, 3} {
			valid := sealFirst && size >= markSlotBytes || sealSecond && size == markFileBytes
			number, sequence, err := readMark(bytes.NewReader(file[:size]))
			wantDamageOrNil(t, err)
			if valid && err != nil {
				t.Fatalf("violation of integrity: a sound slot was not read: %v", err)
			}
			if sealFirst && err == nil && sequence == binary.BigEndian.Uint64(file[8:]) &&
				number < binary.BigEndian.Uint64(file) && size < markFileBytes {
				t.Fatalf("violation of durability: the mark went back to %d", number)
			}
		}
	})
}

// FuzzState checks that a value is only returned if the checksum matches both the value and the key.
func FuzzState(f *testing.F) {
	f.Add([]byte("key"), []byte("\x00value"), true)
	f.Add([]byte("key"), append([]byte{kindPointer}, make([]byte, pointerBytes)...), true)
	f.Add([]byte("key"), []byte{kindPointer}, true)
	f.Add([]byte{}, []byte("abc"), false)
	f.Fuzz(func(t *testing.T, key, stored []byte, seal bool) {
		storedKey := appendStateKey(nil, 1, key)
		if seal {
			stored = append(binary.BigEndian.AppendUint32(nil, stateEntryCRC(storedKey, stored)), stored...)
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(key)+len(stored), func() { _, _, _ = parseStateValue(storedKey, stored) })
		value, isPointer, err := parseStateValue(storedKey, stored)
		wantDamageOrNil(t, err)
		if isPointer {
			_ = parsePointer(value)
		}
		if seal && len(stored) > 4 && stored[4] == kindValue && (err != nil || !bytes.Equal(value, stored[stateHeaderBytes:])) {
			t.Errorf("violation of durability: %q became %q, %v", stored, value, err)
		}
	})
}

// FuzzAttempt checks that an attempt is only accepted if it is encoded exactly as we would write it.
func FuzzAttempt(f *testing.F) {
	f.Add(commitAttempt{group: 7, step: 2, undone: true}.encode(), false)
	f.Add(make([]byte, attemptBytes), true)
	f.Fuzz(func(t *testing.T, b []byte, seal bool) {
		if seal && len(b) >= 4 {
			b = bytes.Clone(b)
			binary.BigEndian.PutUint32(b[len(b)-4:], stateEntryCRC([]byte{prefixCommitAttempt}, b[:len(b)-4]))
		}
		a, err := parseAttempt(b)
		wantDamageOrNil(t, err)
		if err == nil && !bytes.Equal(a.encode(), b) {
			t.Errorf("violation of integrity: %x was read as %+v", b, a)
		}
	})
}

// FuzzStaged checks that a staged record is only accepted if it is encoded exactly as we would write it.
func FuzzStaged(f *testing.F) {
	r := stagedRecord{seq: 258, hasStagedState: true, generation: 2, note: []byte("note")}
	f.Add(r.key(), r.encode(), false)
	f.Add(r.key(), r.deactivated().encode(), true)
	f.Add([]byte("n"), []byte{}, true)
	f.Fuzz(func(t *testing.T, key, value []byte, seal bool) {
		if seal && len(value) >= 4 {
			value = bytes.Clone(value)
			binary.BigEndian.PutUint32(value, stateEntryCRC(key, value[4:]))
		}
		r, err := parseStaged(key, value)
		wantDamageOrNil(t, err)
		if err == nil && !bytes.Equal(r.encode(), value) {
			t.Errorf("violation of integrity: %x was read as %+v", value, r)
		}
	})
}

// FuzzValues checks that the places of the values in a record match their bytes.
func FuzzValues(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x0d\x00\x03\x00\x00\x00\x04s\x01kabcd"))
	f.Add([]byte("\x00\x00\x00\x0d\x00\x03\x00\x00\x00\x05s\x01kabcd"))
	f.Add([]byte("\x00\x00\x00\x03"))
	f.Fuzz(func(t *testing.T, body []byte) {
		err := eachValue(segment.Location{Offset: 40}, body, func(key []byte, at segment.Location, value []byte) error {
			if from := at.Offset - 40; len(key) < 2 || !bytes.Equal(body[from:from+int64(len(value))], value) {
				t.Errorf("the value of key %q is not at %d", key, from)
			}
			return nil
		})
		wantDamageOrNil(t, err)
	})
}
