package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

var goldenIdentity = Identity{
	Cluster: [16]byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}, Replica: 3, Incarnation: 7,
}

// The format must not be changed without increasing formatVersion, because later versions have to read existing
// disks.
func TestGoldenBytes(t *testing.T) {
	key := appendStateKey(nil, 1, []byte("key"))
	golden := stagedRecord{seq: 258, hasStagedState: true, generation: 2, note: []byte("note")}
	for name, test := range map[string]struct{ got, want string }{
		"state key":   {fmt.Sprintf("%x", key), "73016b6579"},
		"state value": {fmt.Sprintf("%08x", stateEntryCRC(key, []byte("value"))), "85e05eb4"},
		"meta":        {fmt.Sprintf("%x", newMeta(goldenIdentity).encode()), goldenMeta},
		"attempt":     {fmt.Sprintf("%x", commitAttempt{258, 3, true}.encode()), "000000000000010200030177cb8531"},
		"summaries": {fmt.Sprintf("%x", savedSummaries{1, summary{2, 3, 4, 5, 6}, summary{7, 8, 9, 10, 11}}.entry().Value),
			fmt.Sprintf(strings.Repeat("%016x", 11), 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11) + "549db443"},
		"staged key": {fmt.Sprintf("%x", golden.key()), "6e0000000000000102"},
		"staged":     {fmt.Sprintf("%x", golden.encode()), "ecb344f301026e6f7465"},
		"identity": {string(encodeIdentity(goldenIdentity, true, 1)), "epaxos-storage 1\n" +
			"cluster 000102030405060708090a0b0c0d0e0f\nreplica 3\nincarnation 7\nstate started\nchecksum e891801f\n"},
	} {
		if test.got != test.want {
			t.Errorf("%s: got %s, want %s", name, test.got, test.want)
		}
	}
}

const goldenMeta = "0301000000000000000100000000000000000000000000000000000000000000000100000000000000000000000000000000" +
	"000102030405060708090a0b0c0d0e0f0000000300000000000000070000000000000000ad68c09f"

func TestMetaAndIdentityAreReadAsWritten(t *testing.T) {
	m := meta{generation: 2, firstGroup: 77, lastStateChangeGroup: 79, heldGroup: 78, keptGroup: 70, values: valuesMeta{5, 6, 7}, identity: goldenIdentity}
	if got, err := parseMeta(m.encode()); err != nil || got != m {
		t.Errorf("meta: got %+v, %v, want %+v", got, err, m)
	}
	a := commitAttempt{group: 7, step: 3, undone: true}
	if got, err := parseAttempt(a.encode()); err != nil || got != a {
		t.Errorf("attempt: got %+v, %v, want %+v", got, err, a)
	}
	for _, started := range []hasStarted{false, true} {
		id, gotRan, err := parseIdentity(encodeIdentity(goldenIdentity, started, formatVersion))
		if err != nil || id != goldenIdentity || gotRan != started {
			t.Errorf("identity: got %v, %v, %v", id, gotRan, err)
		}
	}
}

// If a byte of a small record is changed, or its end is missing, this must always be detected.
func TestSmallRecordsNoticeEveryFlip(t *testing.T) {
	state := appendStateKey(nil, 1, []byte("key"))
	stagedNote := stagedRecord{seq: 7, hasStagedState: true, generation: 2, note: []byte("note")}
	value := []byte("\x00value")
	stored := append(binary.BigEndian.AppendUint32(nil, stateEntryCRC(state, value)), value...)
	for name, record := range map[string]struct {
		bytes []byte
		parse func([]byte) error
	}{
		"meta":    {newMeta(goldenIdentity).encode(), func(b []byte) error { _, err := parseMeta(b); return err }},
		"attempt": {commitAttempt{group: 7}.encode(), func(b []byte) error { _, err := parseAttempt(b); return err }},
		"summaries": {savedSummaries{lastStateChangeGroup: 7}.entry().Value, func(b []byte) error {
			_, err := parseSummaries(b)
			return err
		}},
		"staged": {stagedNote.encode(), func(b []byte) error {
			_, err := parseStaged(stagedNote.key(), b)
			return err
		}},
		"identity": {encodeIdentity(goldenIdentity, true, formatVersion), func(b []byte) error {
			_, _, err := parseIdentity(b)
			return err
		}},
		"state": {stored, func(b []byte) error { _, _, err := parseStateValue(state, b); return err }},
	} {
		if err := record.parse(record.bytes); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for i := range record.bytes {
			damaged := bytes.Clone(record.bytes)
			damaged[i] ^= 0x10
			for what, b := range map[string][]byte{"flipped": damaged, "cut": record.bytes[:i]} {
				if err := record.parse(b); !errors.Is(err, storage.ErrDamaged) && !errors.Is(err, storage.ErrFormat) {
					t.Errorf("%s %s at %d: %v", name, what, i, err)
				}
			}
		}
	}
	if _, _, err := parseStateValue(appendStateKey(nil, 1, []byte("kez")), stored); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("a value under another key: %v", err)
	}
}

func TestMarkSurvivesTornSlot(t *testing.T) {
	dir := t.TempDir()
	if _, err := openMark(dir); !errors.Is(err, storage.ErrDamaged) {
		t.Fatalf("a missing mark: %v", err)
	}
	m, err := createMark(dir)
	require.NoError(t, err)
	for number := uint64(1); number <= 5; number++ {
		require.NoError(t, m.set(number))
		if got := reopenMark(t, dir); got != number {
			t.Fatalf("the mark reads %d after a move to %d", got, number)
		}
	}
	require.NoError(t, m.close())
	// If the newest slot is damaged, the mark before it must be used. If both slots are damaged, there is no mark.
	path := filepath.Join(dir, markFileName)
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	newest := int(m.sequence%2) * markSlotSpacing
	for i := range markSlotBytes {
		torn := bytes.Clone(content)
		torn[newest+i] ^= 4
		writeTestFile(t, path, torn)
		if got := reopenMark(t, dir); got != 4 {
			t.Fatalf("with byte %d of its newest slot spoilt the mark reads %d, want 4", i, got)
		}
		torn[(newest+markSlotSpacing)%(2*markSlotSpacing)] ^= 4
		writeTestFile(t, path, torn)
		if _, err := openMark(dir); !errors.Is(err, storage.ErrDamaged) {
			t.Fatalf("with both slots spoilt: %v", err)
		}
	}
}

func reopenMark(t *testing.T, dir string) uint64 {
	t.Helper()
	m, err := openMark(dir)
	require.NoError(t, err)
	require.NoError(t, m.close())
	return m.group
}

func writeTestFile(t *testing.T, path string, content []byte) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, content, 0o600))
}

func TestMarkIsSyncedPeriodically(t *testing.T) {
	m, err := createMark(t.TempDir())
	require.NoError(t, err)
	defer m.close()
	for range groupsPerMarkSync - 1 {
		require.NoError(t, m.set(m.group+1))
	}
	if m.unsyncedCount != groupsPerMarkSync-1 {
		t.Fatalf("%d moves are unsynced, want %d", m.unsyncedCount, groupsPerMarkSync-1)
	}
	if err := m.set(m.group + 1); err != nil || m.unsyncedCount != 0 {
		t.Fatalf("%d moves are unsynced after the sync, %v", m.unsyncedCount, err)
	}
}

func testStore(t *testing.T, groups int) *Store {
	t.Helper()
	o := Options{Dir: t.TempDir(), Identity: goldenIdentity, FreeReserveBytes: 1, MemTableBytes: engine.MemTableBytesMin}
	require.NoError(t, Create(o))
	b, err := Open(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	for i := range groups {
		writes := []storage.Write{{Key: []byte("k"), Value: []byte("v")}}
		require.NoError(t, b.Save(storage.Batch{Group: fmt.Appendf(nil, "group %d", i+1), Writes: writes}))
	}
	return b
}

// overwrite changes the data in Badger without using the store.
func overwrite(t *testing.T, b *Store, change func(txn *badger.Txn) error) {
	t.Helper()
	txn := b.badger().NewTransactionAt(engine.NewestVersion, true)
	defer txn.Discard()
	require.NoError(t, errors.Join(change(txn), txn.CommitAt(versionOf(b.lastGroup.Load()+1, 1000), nil)))
	b.cache.clear()
}

func TestReadsDetectChangedValue(t *testing.T) {
	b := testStore(t, 2)
	key := appendStateKey(nil, b.meta.generation, []byte("k"))
	overwrite(t, b, func(txn *badger.Txn) error { return txn.Set(key, []byte("\x00\x00\x00\x00w")) })
	if _, _, err := b.Get([]byte("k")); !errors.Is(err, storage.ErrDamaged) || !strings.Contains(err.Error(), `"k"`) {
		t.Errorf("get: %v", err)
	}
	if err := storage.ScanValues(b, nil, nil, func(_, _ []byte) error { return nil }); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("scan: %v", err)
	}
}

// Keys of another generation must not be visible.
func TestOtherGenerationsAreInvisible(t *testing.T) {
	b := testStore(t, 1)
	overwrite(t, b, func(txn *badger.Txn) error {
		return txn.Set(appendStateKey(nil, b.meta.generation+1, []byte("other")), []byte("????v"))
	})
	if _, found, err := b.Get([]byte("other")); found || err != nil {
		t.Errorf("get: %v, %v", found, err)
	}
	if err := storage.ScanValues(b, nil, nil, func(key, _ []byte) error {
		if string(key) != "k" {
			return fmt.Errorf("key %q", key)
		}
		return nil
	}); err != nil {
		t.Errorf("scan: %v", err)
	}
}

func TestMarkAheadOfTheLog(t *testing.T) {
	b := testStore(t, 3)
	require.NoError(t, errors.Join(b.mark.set(9), b.mark.sync()))
	b.lastGroup.Store(9) // so that Close leaves the mark there
	require.NoError(t, b.Close())
	for range 2 { // a refused Open lets the directory go, and changes nothing about it
		_, err := Open(b.opts)
		want := "it ends with record 3, but record 9 was durable"
		if !errors.Is(err, storage.ErrDamaged) || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want ErrDamaged that says %q", err, want)
		}
	}
}

// Any failure after the first byte was written must make the store unusable.
func TestFailureIsFinal(t *testing.T) {
	for name, breakIt := range map[string]func(b *Store){
		"the mark cannot be moved": func(b *Store) { _ = b.mark.file.Close() },
		"the commit failed":        func(b *Store) { _ = b.badger().Close() },
		"free space is unknown":    func(b *Store) { b.freeBytes = func() (uint64, error) { return 0, os.ErrInvalid } },
	} {
		t.Run(name, func(t *testing.T) {
			b := testStore(t, 2)
			breakIt(b)
			first := b.Save(storage.Batch{Hold: storage.HoldNone})
			if first == nil || b.LastGroup() != 2 {
				t.Fatalf("the save succeeded, or counts: %v, last group %d", first, b.LastGroup())
			}
			_, _, getErr := b.Get([]byte("k"))
			for action, err := range map[string]error{
				"save":   b.Save(storage.Batch{}),
				"get":    getErr,
				"scan":   storage.ScanValues(b, nil, nil, nil),
				"groups": b.Groups(nil),
			} {
				if err == nil || !strings.Contains(err.Error(), "earlier failure") {
					t.Errorf("%s goes on: %v", action, err)
				}
			}
			_ = b.badger().Close() // Close leaves it alone, and the test has no process to end
		})
	}
}

func TestNoSpaceIsNotFinal(t *testing.T) {
	b := testStore(t, 2)
	real := b.freeBytes
	b.freeBytes = func() (uint64, error) { return 0, nil }
	if err := b.Save(storage.Batch{Group: []byte("refused")}); !errors.Is(err, storage.ErrNoSpace) {
		t.Fatalf("got %v, want ErrNoSpace", err)
	}
	b.opts.FreeReserveBytes = 1 << 20
	b.freeBytes = func() (uint64, error) { return 3 << 18, nil }
	for hold, want := range []error{storage.HoldKeep: storage.ErrNoSpace, storage.HoldThis: storage.ErrNoSpace, storage.HoldNone: nil} {
		batch := storage.Batch{Group: []byte("group 3"), Hold: storage.HoldAction(hold)}
		if err := b.Save(batch); !errors.Is(err, want) {
			t.Fatalf("save with hold action %d within half of the reserve: %v, want %v", hold, err, want)
		}
	}
	b.freeBytes, b.opts.FreeReserveBytes = real, 1
	require.NoError(t, b.Save(storage.Batch{Group: []byte("group 4")}))
	n := 0
	if err := b.Groups(func(number uint64, group []byte) error {
		n++
		if string(group) != fmt.Sprintf("group %d", number) {
			return fmt.Errorf("group %d is %q", number, group)
		}
		return nil
	}); err != nil || n != 4 {
		t.Fatalf("%d groups, %v", n, err)
	}
}

// ErrNoSpace promises that nothing has changed, so the caller tries again. If the disk fills up in the middle of a
// merge, the store stops, and the caller must stop as well.
func TestStoppedStoreDoesNotReportNoSpace(t *testing.T) {
	s := testStore(t, 1)
	require.NoError(t, s.Stage([]storage.Write{{Key: []byte("k"), Value: make([]byte, largeValueBytesMin)}}, nil))
	s.opts.stepHook = func() error {
		if s.nextCommitAttempt.group == 0 {
			return nil
		}
		return translateLogError(syscall.ENOSPC)
	}
	for range 2 {
		err := s.Save(storage.Batch{Merge: true})
		require.ErrorContains(t, err, syscall.ENOSPC.Error())
		require.NotErrorIs(t, err, storage.ErrNoSpace)
	}
	s.Abandon()
}
