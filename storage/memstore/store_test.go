package memstore_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/storage/storetest"
)

func batch(group, key, value string) storage.Batch {
	return storage.Batch{Group: []byte(group), Writes: []storage.Write{{Key: []byte(key), Value: []byte(value)}}}
}

func wantContent(t *testing.T, m *memstore.Store, last uint64, value string) {
	t.Helper()
	if got := m.LastGroup(); got != last {
		t.Errorf("the last group is %d, want %d", got, last)
	}
	if got, _, err := m.Get([]byte("k")); err != nil || string(got) != value {
		t.Errorf("the key holds %q, %v; want %q", got, err, value)
	}
}

func TestCrashMayLoseUnsyncedBatches(t *testing.T) {
	for name, test := range map[string]struct {
		keep  bool
		last  uint64
		value string
	}{
		"loses what is not synced": {keep: false, last: 1, value: "1"},
		"or keeps it":              {keep: true, last: 3, value: "3"},
	} {
		t.Run(name, func(t *testing.T) {
			m := memstore.New(memstore.Options{})
			err := errors.Join(m.Save(batch("a", "k", "1")), m.WriteUnsynced(batch("b", "k", "2")), m.WriteUnsynced(batch("c", "k", "3")))
			require.NoError(t, err)
			wantContent(t, m, 1, "1") // unsynced batches are not visible
			next := m.Crash(test.keep)
			wantContent(t, next, test.last, test.value)
			if err := m.Save(batch("d", "k", "4")); !errors.Is(err, storage.ErrClosed) {
				t.Errorf("the crashed store saves: %v", err)
			}
			require.NoError(t, next.Save(batch("d", "k", "4")))
			wantContent(t, next, test.last+1, "4")
		})
	}
}

func TestSyncedBatchesSurviveCrash(t *testing.T) {
	m := memstore.New(memstore.Options{})
	require.NoError(t, errors.Join(m.WriteUnsynced(batch("a", "k", "1")), m.WriteUnsynced(batch("b", "k", "2")), m.Sync()))
	wantContent(t, m.Crash(false), 2, "2")
}

func TestFailedSaveStopsTheStore(t *testing.T) {
	m := memstore.New(memstore.Options{})
	broken := errors.New("the disk is broken")
	require.NoError(t, m.Save(batch("a", "k", "1")))
	m.FailNextSave(broken)
	wantError(t, m.Save(batch("b", "k", "2")), broken, "group 2")
	wantError(t, m.Save(batch("b", "k", "2")), broken, "earlier failure")
	_, _, err := m.Get([]byte("k"))
	wantError(t, err, broken)
	wantContent(t, m.Crash(true), 1, "1")
}

func TestFullDiskRejectsSaves(t *testing.T) {
	m := memstore.New(memstore.Options{})
	m.SetFull(true)
	wantError(t, m.Save(batch("a", "k", "1")), storage.ErrNoSpace)
	if free := m.Usage().FreeBytes; free != 0 {
		t.Errorf("a full disk has %d bytes free", free)
	}
	m = m.Crash(false)
	wantError(t, m.Save(batch("a", "k", "1")), storage.ErrNoSpace)
	m.SetFull(false)
	require.NoError(t, m.Save(batch("a", "k", "1")))
	wantContent(t, m, 1, "1")
}

func TestCorruptGroupIsDetected(t *testing.T) {
	m := memstore.New(memstore.Options{})
	for _, group := range []string{"a", "b", "c"} {
		require.NoError(t, m.Save(batch(group, "k", group)))
	}
	m.Corrupt(2)
	for range 2 {
		var read []uint64
		err := m.Groups(func(number uint64, _ []byte) error { read = append(read, number); return nil })
		wantError(t, err, storage.ErrDamaged, "group 2")
		_, _, err = m.Scrub(storage.ScrubPosition{}, 1<<10)
		wantError(t, err, storage.ErrDamaged, "group 2")
		if len(read) != 1 {
			t.Errorf("groups %v were read before the damaged one", read)
		}
		m = m.Crash(false)
	}
}

func TestCloneIsIndependent(t *testing.T) {
	m := memstore.New(memstore.Options{})
	require.NoError(t, m.Save(batch("a", "k", "1")))
	old := m.Clone()
	require.NoError(t, m.Save(batch("b", "k", "2")))
	wantContent(t, old, 1, "1")
	require.NoError(t, old.Save(batch("other", "k", "3")))
	wantContent(t, m, 2, "2")
	wantContent(t, old, 2, "3")
}

func TestStoreContract(t *testing.T) {
	storetest.Run(t, func(t *testing.T) storetest.Factory {
		o := memstore.Options{
			BatchBytesMax: storage.BatchBytesMax(2 << 20),
			SaveBytesMax:  3 << 20,
		}
		crash := func(_ *testing.T, s storage.Store) storage.Store { return s.(*memstore.Store).Crash(false) }
		return storetest.Factory{
			BatchBytesMax: o.BatchBytesMax,
			SaveBytesMax:  o.SaveBytesMax,
			Open:          func(t *testing.T) storage.Store { return memstore.New(o) },
			Reopen:        crash,
			Crash:         crash,
		}
	})
}

// wantError fails unless err is of this kind and contains all of the words.
func wantError(t *testing.T, err, kind error, words ...string) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got error %v, want %v", err, kind)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			t.Fatalf("error %q does not contain %q", err, word)
		}
	}
}
