package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	require.NoError(t, errors.Join(errs...))
}

func mustOpen(t *testing.T, o Options) *Store {
	t.Helper()
	b, err := Open(o)
	must(t, err)
	t.Cleanup(func() { _ = b.Close() })
	return b
}

// The checksum must not depend on the generation, on the place of a value, or on what the cache holds.
func TestChecksumDependsOnlyOnTheState(t *testing.T) {
	b, m := testStore(t, 0), memstore.New(memstore.Options{})
	b.cache = newKeyCache(0)
	sizes := []int{0, 1, largeValueBytesMin - 1, largeValueBytesMin, 256<<10 + 1}
	for round := range 10 {
		var writes []storage.Write
		for i := range 6 {
			value := bytes.Repeat([]byte{byte(round)}, sizes[(round+i)%len(sizes)])
			writes = append(writes, storage.Write{Key: []byte{byte(i)}, Value: value})
		}
		for _, s := range []storage.Store{b, m} {
			batch := storage.Batch{Writes: append(writes, storage.Write{Key: []byte{byte(round)}, Delete: true})}
			if round%3 == 0 {
				must(t, s.Stage(writes[:4], nil), s.Stage(writes[2:], nil))
				batch = storage.Batch{Adopt: true}
			}
			must(t, s.Save(batch))
		}
		if b.Checksum() != m.Checksum() {
			t.Fatalf("round %d: the checksum is %x, want %x", round, b.Checksum(), m.Checksum())
		}
	}
}

// A large batch skips its lookups if its range is empty, which it must not assume if only one of its keys exists.
func TestChecksumAfterALargeAscendingBatch(t *testing.T) {
	const count = rangeCheckEntriesMin
	write := func(i int, value string) storage.Write {
		return storage.Write{Key: binary.BigEndian.AppendUint16(nil, uint16(i)), Value: []byte(value)}
	}
	var writes []storage.Write
	for i := range count {
		writes = append(writes, write(1+i, "new"))
	}
	for _, existing := range []int{0, 1, count / 2, count, count + 1} {
		b, m := testStore(t, 0), memstore.New(memstore.Options{})
		for _, s := range []storage.Store{b, m} {
			must(t, s.Save(storage.Batch{Writes: []storage.Write{write(existing, "old")}}), s.Save(storage.Batch{Writes: writes}))
		}
		require.Equal(t, m.Checksum(), b.Checksum(), "key %d existed", existing)
	}
}

// Each of these changes leaves all files and values valid, as a bug in Badger would.
func TestChecksumFindsChangedState(t *testing.T) {
	for name, test := range map[string]struct {
		group uint64
		write storage.Write
	}{
		"lost key":               {2, storage.Write{Key: []byte("a"), Delete: true}},
		"old value":              {2, storage.Write{Key: []byte("a"), Value: []byte("old")}},
		"lost deletion":          {2, storage.Write{Key: []byte("b")}},
		"lost key of held state": {1, storage.Write{Key: []byte("b"), Delete: true}},
	} {
		t.Run(name, func(t *testing.T) {
			b := testStore(t, 0)
			mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte("a"), Value: []byte("old")}, {Key: []byte("b")}}, Hold: storage.HoldThis})
			mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte("a")}, {Key: []byte("b"), Delete: true}}})
			mustSave(t, b, storage.Batch{})
			must(t, b.commitWrites(lastVersion(test.group), b.meta.generation, []storage.Write{test.write}))
			if _, _, err := b.Scrub(storage.ScrubPosition{}, 1<<30); !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("violation of integrity: Scrub returns %v, want ErrDamaged", err)
			}
			must(t, b.Close())
			if _, err := Open(b.opts); !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("violation of integrity: Open returns %v, want ErrDamaged", err)
			}
		})
	}
}

func TestOldFormatsAreRaisedOrRefused(t *testing.T) {
	s := testStore(t, 1)
	o := s.opts
	must(t, s.Close())
	for format, want := range []error{storage.ErrFormat, storage.ErrFormat, storage.ErrFormat, nil, nil} {
		before := encodeIdentity(o.Identity, true, uint32(format))
		writeTestFile(t, filepath.Join(o.Dir, identityFileName), before)
		s, err := Open(o)
		require.ErrorIs(t, err, want)
		after := before
		if err == nil {
			must(t, s.Close())
			after = encodeIdentity(o.Identity, true, formatVersion)
		}
		identity, err := os.ReadFile(filepath.Join(o.Dir, identityFileName))
		must(t, err)
		require.Equal(t, string(after), string(identity))
	}
}
