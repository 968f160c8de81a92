package diskstore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/verification/longtest"
)

type diskImage map[string][]byte

func readDisk(t *testing.T, dir string) diskImage {
	t.Helper()
	for {
		before, d, whole := manifestOf(t, dir), diskImage{}, true
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				whole = whole && err == nil
				return nil
			}
			name, _ := filepath.Rel(dir, path)
			d[name], err = os.ReadFile(path)
			whole = whole && err == nil
			return nil
		})
		if err == nil && whole && bytes.Equal(before, manifestOf(t, dir)) {
			return d
		}
	}
}

// manifestOf returns the content of the manifest, which changes with each flush and compaction.
func manifestOf(t *testing.T, dir string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, badger.ManifestFilename))
	require.NoError(t, err)
	names, err := filepath.Glob(filepath.Join(dir, "*.mem"))
	require.NoError(t, err)
	return append(content, strings.Join(names, " ")...)
}

func (d diskImage) write(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	require.NoError(t, errors.Join(os.Mkdir(filepath.Join(dir, logDirName), 0o700), os.Mkdir(filepath.Join(dir, valuesDirName), 0o700)))
	for name, content := range d {
		file, err := os.Create(filepath.Join(dir, name))
		require.NoError(t, err)
		err = file.Truncate(int64(len(content)))
		for at := 0; at < len(content) && err == nil; at += 4096 {
			if page := content[at:min(at+4096, len(content))]; bytes.Count(page, []byte{0}) < len(page) {
				_, err = file.WriteAt(page, int64(at))
			}
		}
		err = errors.Join(err, file.Close())
		require.NoError(t, err)
	}
	return dir
}

// simulatePowerLoss returns a disk as it may be after a power failure between d and after. Each of the changed pages
// may have been written or not. The mark was last synced in opened.
func (d diskImage) simulatePowerLoss(r *rand.Rand, opened, after diskImage) diskImage {
	torn := maps.Clone(after)
	keep := r.Float64()
	synced := r.IntN(4) == 0 // the mark moves only then
	for _, name := range slices.Sorted(maps.Keys(after)) {
		mapped := strings.HasSuffix(name, ".mem") || strings.HasSuffix(name, ".vlog")
		if !mapped && name != markFileName && filepath.Dir(name) == "." {
			continue // synced by itself
		}
		old, existed := d[name]
		if name == markFileName {
			torn[name] = bytes.Clone(d[name])
			if synced {
				torn[name] = bytes.Clone(after[name])
			}
			for at := 0; at < len(opened[name]); at += 4096 {
				if end := min(at+4096, len(opened[name])); r.IntN(2) == 0 {
					copy(torn[name][at:end], opened[name][at:end])
				}
			}
			continue
		}
		if synced {
			continue
		}
		if !existed && mapped {
			switch r.IntN(4) {
			case 0:
				delete(torn, name)
				continue
			case 1:
				torn[name] = nil
				continue
			}
		}
		content := bytes.Clone(after[name])
		old = append(bytes.Clone(old), make([]byte, max(0, len(content)-len(old)))...)
		for at := 0; at < len(content); at += 4096 {
			if end := min(at+4096, len(content)); r.Float64() > keep {
				copy(content[at:end], old[at:end])
			}
		}
		torn[name] = content
	}
	return torn
}

// storeModel is what a store must contain.
type storeModel struct {
	firstGroup uint64
	groups     []string
	state      map[string]string
	heldGroup  uint64
	heldState  map[string]string // the held state
	stagedNote string
	staged     map[string]string
}

func (m storeModel) save(b storage.Batch) storeModel {
	m.groups = append(slices.Clip(m.groups), string(b.Group))
	m.firstGroup += uint64(b.DropGroups)
	m.state = maps.Clone(m.state)
	if b.Adopt {
		m.state, m.staged, m.stagedNote, m.heldGroup, m.heldState = maps.Clone(m.staged), nil, "", 0, nil
	}
	for _, w := range b.Writes {
		delete(m.state, string(w.Key))
		if !w.Delete {
			m.state[string(w.Key)] = string(w.Value)
		}
	}
	switch b.Hold {
	case storage.HoldThis:
		m.heldGroup, m.heldState = uint64(len(m.groups)), m.state
	case storage.HoldNone:
		m.heldGroup, m.heldState = 0, nil
	}
	return m
}

func scanToMap(r storage.Reader) (map[string]string, error) {
	got := map[string]string{}
	err := storage.ScanValues(r, nil, nil, func(key, value []byte) error { got[string(key)] = string(value); return nil })
	return got, err
}

func stagedKeys(b *Store) (map[string]string, error) {
	got := map[string]string{}
	err := b.ScanStaged(nil, func(key, value []byte) error { got[string(key)] = string(value); return nil })
	return got, err
}

func (m storeModel) check(b *Store) error {
	next := m.firstGroup
	err := b.Groups(func(number uint64, group []byte) error {
		if number != next || number > uint64(len(m.groups)) || string(group) != m.groups[number-1] {
			return fmt.Errorf("group %d instead of %d, or it differs", number, next)
		}
		next++
		return nil
	})
	if err != nil || next != uint64(len(m.groups))+1 || b.LastGroup() != uint64(len(m.groups)) {
		return fmt.Errorf("groups %d to %d, want %d: %v", next, b.LastGroup(), len(m.groups), err)
	}
	if err := m.checkState(b); err != nil {
		return err
	}
	if b.Held() != m.heldGroup {
		return fmt.Errorf("held %d, want %d", b.Held(), m.heldGroup)
	}
	if m.heldGroup > 0 {
		past, err := b.At(m.heldGroup)
		if err != nil {
			return err
		}
		defer past.Close()
		if was, err := scanToMap(past); err != nil || !maps.Equal(was, m.heldState) {
			return fmt.Errorf("held state of %d keys, want %d: %v", len(was), len(m.heldState), err)
		}
	}
	note, err := b.Staged()
	if err != nil || string(note) != m.stagedNote {
		return fmt.Errorf("note %q, want %q: %v", note, m.stagedNote, err)
	}
	if m.stagedNote != "" {
		staged, err := stagedKeys(b)
		for k, v := range m.staged {
			if staged[k] != v {
				return fmt.Errorf("staged %q is wrong", k)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m storeModel) checkState(b *Store) error {
	state, err := scanToMap(b)
	if err != nil || !maps.Equal(state, m.state) {
		return fmt.Errorf("state of %d keys, want %d: %v", len(state), len(m.state), err)
	}
	return nil
}

func randomBatch(r *rand.Rand, m storeModel) storage.Batch {
	b := storage.Batch{Group: bytes.Repeat([]byte{byte(r.Uint32())}, r.IntN(1<<r.IntN(17)))}
	size := 0
	switch r.IntN(6) {
	case 0, 1:
		return b
	case 2:
		size = 30 + r.IntN(80)
	default:
		size = r.IntN(8)
	}
	for range size {
		w := storage.Write{Key: fmt.Appendf(nil, "key %d", r.IntN(100)), Delete: r.IntN(3) == 0}
		if !w.Delete {
			w.Value = bytes.Repeat([]byte{byte(r.Uint32())}, r.IntN(9000))
		}
		b.Writes = append(b.Writes, w)
	}
	if r.IntN(3) == 0 {
		b.DropGroups = r.IntN(len(m.groups) - int(m.firstGroup) + 2)
	}
	if r.IntN(3) == 0 {
		b.Hold = storage.HoldAction(r.IntN(3))
	}
	b.Adopt = m.stagedNote != "" && r.IntN(3) == 0
	if b.Adopt {
		b.Writes = nil
	}
	return b
}

// randomOp returns a random operation and the state after it.
func (m storeModel) randomOp(r *rand.Rand, b *Store) (func() error, storeModel) {
	switch r.IntN(8) {
	case 0:
		if m.stagedNote == "" {
			m.staged = nil
		}
		m.staged = maps.Clone(m.staged)
		if m.staged == nil {
			m.staged = map[string]string{}
		}
		m.stagedNote = fmt.Sprint("note ", r.Uint32())
		var writes []storage.Write
		for range r.IntN(60) {
			key := fmt.Sprint("key ", r.IntN(1000))
			if _, ok := m.staged[key]; !ok {
				// Derive the value from the key, because a staged key must always have the same value.
				m.staged[key] = strings.Repeat(key, 500)
				writes = append(writes, storage.Write{Key: []byte(key), Value: []byte(m.staged[key])})
			}
		}
		note := []byte(m.stagedNote)
		return func() error { return b.Stage(writes, note) }, m
	case 1:
		m.staged, m.stagedNote = nil, ""
		return b.DropStaged, m
	default:
		batch := randomBatch(r, m)
		return func() error { return b.Save(batch) }, m.save(batch)
	}
}

// TestPowerFailures simulates a power failure at any step of random operations, and often another one while the store
// is being recovered. The store must then be in the state before or after the operation.
func TestPowerFailures(t *testing.T) {
	longtest.Only(t, "opens a store hundreds of times")
	for _, seed := range Seeds(6, 6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { testPowerFailures(t, rand.New(rand.NewPCG(seed, 3))) })
	}
}

func testPowerFailures(t *testing.T, r *rand.Rand) {
	o := Options{Dir: t.TempDir(), Identity: goldenIdentity, FreeReserveBytes: 1, MemTableBytes: engine.MemTableBytesMin}
	require.NoError(t, Create(o))
	m := storeModel{firstGroup: 1, state: map[string]string{}}
	next := m
	for round := range 30 {
		b, err := Open(o)
		if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if err := m.check(b); err != nil {
			if after := next.check(b); after != nil {
				t.Fatalf("round %d: %v\n%v", round, err, after)
			}
			m = next
		}
		if m.stagedNote != "" { // some of an interrupted staging may be there
			m.staged, _ = stagedKeys(b)
		}
		opened := readDisk(t, o.Dir)
		for range r.IntN(6) {
			action, after := m.randomOp(r, b)
			require.NoError(t, action())
			m = after
			if err := m.check(b); err != nil {
				t.Fatalf("round %d, before the crash: %v", round, err)
			}
		}
		var action func() error
		action, next = m.randomOp(r, b)
		images := captureImages(t, &b.opts, action)
		_ = b.Close()
		at := r.IntN(len(images) - 1)
		crashedDir := images[at].simulatePowerLoss(r, opened, images[at+1])
		for r.IntN(2) == 0 { // and again, while it recovers
			o.Dir = crashedDir.write(t)
			var b *Store
			images := captureImages(t, &o, func() (err error) { b, err = Open(o); return err })
			o.stepHook = nil
			_ = b.Close()
			if len(images) > 2 {
				at := 1 + r.IntN(len(images)-2)
				crashedDir = images[at].simulatePowerLoss(r, crashedDir, images[at+1])
			}
		}
		o.Dir = crashedDir.write(t)
	}
}

// captureImages returns the content of the directory before an action, at each of its steps, and after it.
func captureImages(t *testing.T, o *Options, action func() error) (images []diskImage) {
	t.Helper()
	capture := func() error { images = append(images, readDisk(t, o.Dir)); return nil }
	_ = capture()
	o.stepHook = capture
	require.NoError(t, action())
	o.stepHook = nil
	_ = capture()
	return images
}
