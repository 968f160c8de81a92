package diskstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/storage/segment"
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
	sizes := []int{0, 1, largeValueBytesMin - 1, largeValueBytesMin, len(zeros) + 1}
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
			writes := []storedWrite{{Write: test.write}}
			must(t, b.transactAt(lastVersion(test.group), writes, func(w *txnWriter) error {
				return w.writeAll(b.meta.generation, writes)
			}))
			if _, _, err := b.Scrub(storage.ScrubPosition{}, 1<<30); test.group != b.Held() && !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("violation of integrity: Scrub returns %v, want ErrDamaged", err)
			}
			must(t, b.Close())
			if _, err := Open(b.opts); !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("violation of integrity: Open returns %v, want ErrDamaged", err)
			}
		})
	}
}

func TestOpenFormat1(t *testing.T) {
	b := testStore(t, 1)
	o, want := b.opts, b.Checksum()
	must(t, b.Close(), os.RemoveAll(b.logOptions().Dir))
	log, err := segment.Create(b.logOptions())
	must(t, err)
	_, err = log.Append(1, []byte("old"))
	must(t, err, log.Close(), writeFileDurably(o.Dir, identityFileName, encodeIdentity(o.Identity, true, 1)))

	b = mustOpen(t, o)
	must(t, b.Save(storage.Batch{Group: []byte("new")}), b.Close())
	b = mustOpen(t, o)
	groups := ""
	must(t, b.Groups(func(_ uint64, group []byte) error { groups += string(group); return nil }))
	if groups != "oldnew" || b.Checksum() != want {
		t.Errorf("got groups %q and checksum %x, want oldnew and %x", groups, b.Checksum(), want)
	}
	identity, err := os.ReadFile(filepath.Join(o.Dir, identityFileName))
	if !bytes.Equal(identity, encodeIdentity(o.Identity, true, formatVersion)) {
		t.Errorf("the format was not raised: %q, %v", identity, err)
	}
}
