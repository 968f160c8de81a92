package diskstore_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

const pageBytes = 4096

// fileRegion is the part of a file that holds one kind of data.
type fileRegion struct {
	path     string
	content  []byte // of the whole file
	from, to int
}

// damageTarget is a kind of data. choose returns one place that has such data.
type damageTarget struct {
	name   string
	choose func(*modelledStore) fileRegion
}

var damageTargets = []damageTarget{
	{"block", func(m *modelledStore) fileRegion { return m.chooseTable().blocks }},
	{"index", func(m *modelledStore) fileRegion { return m.chooseTable().index }},
	{"filter", func(m *modelledStore) fileRegion { return m.chooseTable().filter }},
	{"value", func(m *modelledStore) fileRegion { return m.chooseFileIn("values") }},
	{"journal", func(m *modelledStore) fileRegion { return m.chooseFileIn("journal") }},
}

// damageMoments call damage once, while the store is doing something.
var damageMoments = []struct {
	name string
	run  func(m *modelledStore, damage func()) error
}{
	{"at rest", func(_ *modelledStore, damage func()) error { damage(); return nil }},
	{"during a compaction", func(m *modelledStore, damage func()) error {
		var compaction sync.WaitGroup
		compaction.Go(m.Flatten)
		time.Sleep(time.Duration(m.random.Int64N(int64(10 * time.Millisecond)))) // any moment is a valid one
		damage()
		compaction.Wait()
		return m.Err()
	}},
	{"during a backup", func(m *modelledStore, damage func()) error { return m.checkBackup(m.atRandomCall(damage)) }},
	{"during a transfer", func(m *modelledStore, damage func()) error { return m.checkTransfer(m.atRandomCall(damage)) }},
}

// A page or a bit of a running store changes, as it can when the kernel reads it from the disk again. From then on, each
// read is right or returns ErrDamaged, also after compactions and a restart. Twenty seeds in a row try each kind of data
// at each moment.
func TestDamageOfARunningStoreIsNoAnswer(t *testing.T) {
	for _, seed := range diskstore.Seeds(6, 20) {
		target := damageTargets[seed%uint64(len(damageTargets))]
		moment := damageMoments[seed%uint64(len(damageMoments))]
		t.Run(fmt.Sprintf("%d %s %s", seed, target.name, moment.name), func(t *testing.T) {
			m := newModelledStore(t, seed)
			require.NoError(t, m.write(40))
			m.Flatten()
			require.NoError(t, m.write(10))
			require.NoError(t, m.restart())
			require.NoError(t, m.write(20))
			require.NoError(t, m.checkBackup(func() {}), "all pages have been intact once")

			region := target.choose(m)
			err := moment.run(m, func() { region.damage(t, m.random) })
			steps := []func() error{
				m.checkGets, m.checkScans, m.checkHistory,
				func() error { return m.checkBackup(func() {}) },
				func() error { return m.checkTransfer(func() {}) },
				func() error { return m.write(10) },
				func() error { m.Flatten(); return m.Err() },
			}
			m.random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
			for _, step := range append(steps, m.checkScans, m.restart, m.checkScans) {
				if err == nil {
					err = step()
				}
			}
			t.Logf("outcome: %s: failed: %v, gaps: %v", target.name, err != nil, m.hasSeenGap)
			if err != nil {
				requireFailure(t, m.Store, err)
			}
		})
	}
}

// requireFailure checks that an error is one of damage, and that the store has stopped for it. s is nil if Open has
// returned the error.
func requireFailure(t *testing.T, s *diskstore.Store, err error) {
	require.ErrorIs(t, err, storage.ErrDamaged)
	if s != nil {
		require.Error(t, s.Save(storage.Batch{}), "violation of integrity: the store goes on after damage")
	}
}

// damage changes a bit of the region, or the page with that bit: to zeros, to noise, or to another page of the file.
func (r fileRegion) damage(t *testing.T, random *rand.Rand) {
	at := r.from + random.IntN(r.to-r.from)
	start := at - at%pageBytes
	page := bytes.Clone(r.content[start:min(start+pageBytes, len(r.content))])
	switch random.IntN(4) {
	case 0:
		page[at-start] ^= 1 << random.IntN(8)
	case 1:
		clear(page)
	case 2:
		copy(page, r.content[random.IntN(r.to)/pageBytes*pageBytes:])
	default:
		for i := range page {
			page[i] = byte(random.Uint32())
		}
	}
	file, err := os.OpenFile(r.path, os.O_WRONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return // a compaction has already replaced the table
	}
	require.NoError(t, err)
	_, err = file.WriteAt(page, int64(start))
	require.NoError(t, errors.Join(err, file.Close()))
}

type tableRegions struct{ blocks, index, filter fileRegion }

// chooseTable returns the regions of a table that is in use.
func (m *modelledStore) chooseTable() tableRegions {
	for {
		paths := m.TablePaths()
		path := paths[m.random.IntN(len(paths))]
		content, err := os.ReadFile(path)
		if err != nil || !slices.Contains(m.TablePaths(), path) {
			continue // a compaction has replaced it
		}
		indexEnd := len(content) - 8 - int(binary.BigEndian.Uint32(content[len(content)-4:]))
		indexStart := indexEnd - int(binary.BigEndian.Uint32(content[indexEnd:]))
		filter := fb.GetRootAsTableIndex(content[indexStart:], 0).BloomFilterBytes()
		filterStart := cap(content) - cap(filter)
		return tableRegions{
			blocks: fileRegion{path, content, 0, indexStart},
			index:  fileRegion{path, content, indexStart, len(content)},
			filter: fileRegion{path, content, filterStart, filterStart + len(filter)},
		}
	}
}

// chooseFileIn returns the used part of a file in a subdirectory.
func (m *modelledStore) chooseFileIn(dir string) fileRegion {
	paths, err := filepath.Glob(filepath.Join(m.Dir(), dir, "*"))
	require.NoError(m.t, err)
	for _, i := range m.random.Perm(len(paths)) {
		content, _ := os.ReadFile(paths[i]) // it may be a directory, or deleted by now
		if used := len(bytes.TrimRight(content, "\x00")); used > pageBytes {
			return fileRegion{paths[i], content, 0, used}
		}
	}
	m.t.Fatalf("%s has no data", dir)
	return fileRegion{}
}

// atRandomCall returns a function that calls f once, at one of its first calls. Each state has more keys than that.
func (m *modelledStore) atRandomCall(f func()) func() {
	callsLeft := 1 + m.random.IntN(modelKeyCount/2)
	return func() {
		callsLeft--
		if callsLeft == 0 {
			f()
		}
	}
}

// A value is not in a table, so Badger does not notice its damage. Each kind of read must make the store fail, because
// the owner of the store may never see the error of a reader in the background.
func TestEachReaderMakesTheStoreFail(t *testing.T) {
	key, value := []byte("k"), bytes.Repeat([]byte("large "), storage.LargeValueBytesMin)
	get := func(r storage.Reader) error {
		_, _, err := r.Get(key)
		return err
	}
	scan := func(r storage.Reader) error {
		return storage.ScanValues(r, nil, nil, func(_, _ []byte) error { return nil })
	}
	for name, read := range map[string]func(*diskstore.Store, storage.Snapshot) error{
		"get":           func(s *diskstore.Store, _ storage.Snapshot) error { return get(s) },
		"scan":          func(s *diskstore.Store, _ storage.Snapshot) error { return scan(s) },
		"snapshot get":  func(_ *diskstore.Store, snapshot storage.Snapshot) error { return get(snapshot) },
		"snapshot scan": func(_ *diskstore.Store, snapshot storage.Snapshot) error { return scan(snapshot) },
		"changes": func(s *diskstore.Store, _ storage.Snapshot) error {
			return s.Changes(0, s.LastGroup(), nil, func(storage.Write) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := createStore(t, testOptions(t.TempDir()))
			require.NoError(t, s.Save(storage.Batch{Writes: []storage.Write{{Key: key, Value: value}}}))
			snapshot, err := s.At(s.LastGroup())
			require.NoError(t, err)
			defer snapshot.Close()
			random := rand.New(rand.NewPCG(1, 1))
			region := (&modelledStore{Store: s, t: t, random: random}).chooseFileIn("values")
			region.from, region.to = pageBytes, 2*pageBytes
			region.damage(t, random)

			requireFailure(t, s, read(s, snapshot))
			<-s.Failed()
			require.ErrorIs(t, s.Err(), storage.ErrDamaged)
		})
	}
}
