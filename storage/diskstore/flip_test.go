package diskstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

// bitFlip is a flipped bit and its outcome.
type bitFlip struct {
	file    string
	offset  int64
	bit     int
	outcome string
	err     error // the error that has revealed the flip, or nil
}

// These are the acceptable outcomes of a flipped bit. The test fails if a read returns wrong data or acknowledged
// data is lost.
const (
	refusedAtOpen   = "refused at open"
	detectedAtRead  = "detected at read"
	detectedByScrub = "detected by scrub"
	harmless        = "harmless"
)

// flippableFiles returns the files of a directory with their sizes, including and excluding the zeros at the end.
func flippableFiles(t *testing.T, dir string) (files []flippableFile) {
	t.Helper()
	for _, name := range filesIn(t, dir) {
		content, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		if size := len(strings.TrimRight(string(content), "\x00")); size > 0 {
			files = append(files, flippableFile{name, int64(len(content)), int64(size)})
		}
	}
	return files
}

type flippableFile struct {
	name            string
	size, usedBytes int64
}

// randomFlips chooses one bit per seed for each kind of file. Most of them are not among the zeros at the end.
func randomFlips(stream uint64, files []flippableFile) (all []bitFlip) {
	kinds := map[string][]flippableFile{}
	for _, f := range files {
		kinds[fileKind(f.name)] = append(kinds[fileKind(f.name)], f)
	}
	for _, seed := range diskstore.Seeds(1, 3) {
		r := rand.New(rand.NewPCG(seed, stream))
		for _, name := range slices.Sorted(maps.Keys(kinds)) {
			f := kinds[name][r.IntN(len(kinds[name]))]
			if r.IntN(4) == 0 {
				f.usedBytes = f.size
			}
			all = append(all, bitFlip{file: f.name, offset: r.Int64N(f.usedBytes), bit: r.IntN(8)})
		}
	}
	return all
}

func (f *bitFlip) apply(dir string) error {
	file, err := os.OpenFile(filepath.Join(dir, f.file), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var b [1]byte
	if _, err := file.ReadAt(b[:], f.offset); err != nil {
		return err
	}
	b[0] ^= 1 << f.bit
	_, err = file.WriteAt(b[:], f.offset)
	return errors.Join(err, file.Close())
}

// classify opens the directory, reads all data, and saves more. If the store can be opened, all acknowledged data must
// be there.
func (f *bitFlip) classify(t *testing.T, dir string, want func(storage.Store) error) {
	t.Helper()
	s, err := diskstore.OpenUnverified(damageOptions(dir)) // with Open, more would be refused
	if err != nil {
		f.outcome, f.err = refusedAtOpen, err
	} else {
		s.ShortenScrubRetries()
		f.outcome = harmless
		if err = want(s); err != nil {
			f.outcome, f.err = detectedAtRead, err
		} else if err = scrubAll(s, 64<<10); err != nil {
			f.outcome, f.err = detectedByScrub, err
		}
		_ = s.Close()
	}
	if err != nil && !errors.Is(err, storage.ErrDamaged) && !errors.Is(err, storage.ErrFormat) {
		t.Errorf("violation of durability: bit %d of byte %d of %s: %v", f.bit, f.offset, f.file, err)
	}
}

func scrubAll(s storage.Store, budget int) error {
	for at, done := (storage.ScrubPosition{}), false; !done; {
		var err error
		if at, done, err = s.Scrub(at, budget); err != nil {
			return err
		}
	}
	return nil
}

// TestFlippedBits flips random bits. A flipped bit must either be harmless, or be detected at the start or later. Reads
// must never return wrong data. The test prints the outcomes for each kind of file.
func TestFlippedBits(t *testing.T) {
	longtest.Only(t, "opens a store for each bit")
	for _, d := range flipDirectories(t) {
		t.Run(d.name, func(t *testing.T) {
			files := flippableFiles(t, d.dir)
			table := map[string]int{}
			for _, f := range randomFlips(5, files) {
				damaged := copyDir(t, d.dir)
				require.NoError(t, f.apply(damaged))
				f.classify(t, damaged, d.checkContent)
				table[fmt.Sprintf("%-12s %s", fileKind(f.file), f.outcome)]++
				if f.outcome == harmless {
					t.Logf("harmless: bit %d of byte %d of %s", f.bit, f.offset, f.file)
				}
				removeCopy(t, damaged)
			}
			for _, line := range slices.Sorted(func(yield func(string) bool) {
				for what, n := range table {
					if !yield(fmt.Sprintf("%s: %d", what, n)) {
						return
					}
				}
			}) {
				t.Log(line)
			}
		})
	}
}

func fileKind(file string) string {
	if ext := filepath.Ext(file); ext != "" {
		return filepath.Join(filepath.Dir(file), "*"+ext)
	}
	return file
}

type flipDirectory struct {
	name         string
	dir          string
	checkContent func(storage.Store) error
}

// flipDirectories returns the directory of a replica that was killed, and that of one that was closed.
func flipDirectories(t *testing.T) []flipDirectory {
	t.Helper()
	acked := newExpectedContent(560)
	killed := acked.writeKilledDir(t)
	closed := copyDir(t, killed)
	require.NoError(t, openStore(t, damageOptions(closed)).Close())
	two, want := dirWithTwoLogs(t)
	large, before := dirKilledInLargeSave(t)
	return []flipDirectory{
		{"killed", killed, acked.check}, {"closed", closed, acked.check},
		{"killed with two logs", two, want.check}, {"killed in a large save", large, before},
	}
}

// dirWithTwoLogs returns a directory in which the older of two memory tables was being flushed when the process was
// killed. All groups of the older log had already been deleted. Thus, the log of groups has no gap that would reveal
// that writes of the state are missing.
func dirWithTwoLogs(t *testing.T) (dir string, want expectedContent) {
	t.Helper()
	const older, all = 40, 60
	want = newExpectedContent(all)
	for i := range want.batches {
		want.batches[i].DropGroups = 0
	}
	want.batches[all-10].DropGroups, want.droppedGroupCount = older+5, older+5
	first := filepath.Join(t.TempDir(), "first")
	s := createStore(t, damageOptions(first))
	for _, b := range want.batches[:older] {
		require.NoError(t, s.Save(b))
	}
	first = copyDir(t, first)
	dir = copyDir(t, first)
	s = openStore(t, damageOptions(dir))
	for _, b := range want.batches[older:] {
		require.NoError(t, s.Save(b))
	}
	dir = copyDir(t, dir)
	// The older table is not in the manifest until it has been flushed.
	for _, pattern := range []string{"*.sst", "MANIFEST"} {
		names, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, name := range names {
			require.NoError(t, os.Remove(name))
		}
	}
	logs, err := filepath.Glob(filepath.Join(first, "*.mem"))
	if err != nil || len(logs) != 1 {
		t.Fatalf("logs: %v, %v", logs, err)
	}
	for _, name := range []string{"MANIFEST", filepath.Base(logs[0])} {
		copyFile(t, filepath.Join(first, name), filepath.Join(dir, name))
	}
	require.NoError(t, openAndCheck(copyDir(t, dir), want))
	return dir, want
}

// dirKilledInLargeSave returns a directory whose process was killed during a large change, so the group must not be
// there. There is also a staged state.
func dirKilledInLargeSave(t *testing.T) (dir string, check func(storage.Store) error) {
	t.Helper()
	const groups = 40
	want := newExpectedContent(groups)
	dir = want.writeKilledDir(t)
	staged := largeBatch(groups).Writes
	s := openStore(t, damageOptions(dir))
	require.NoError(t, errors.Join(s.Stage(staged, []byte("all")), s.Close()))
	s = openStore(t, damageOptions(dir))
	crashedDir, stopped := stopAfter(t, s, dir, 4, func() error { return s.Save(largeBatch(groups + 1)) })
	if !stopped {
		t.Fatal("the batch took fewer than five steps")
	}
	return crashedDir, func(s storage.Store) error {
		if err := want.check(s); err != nil {
			return err
		}
		next := 0
		err := s.ScanStaged(nil, func(key, value []byte) error {
			if next >= len(staged) || !bytes.Equal(key, staged[next].Key) || !bytes.Equal(value, staged[next].Value) {
				return fmt.Errorf("wrong data: %q is staged", key)
			}
			next++
			return nil
		})
		if note, _ := s.Staged(); err == nil && string(note) == "all" && next < len(staged) {
			err = fmt.Errorf("wrong data: %d of %d keys are staged", next, len(staged))
		}
		return err
	}
}

// TestFlippedWhileRunning flips bits in the files of a running store. A scrub must find the same damage as Open, and
// nothing after the bit has been restored.
func TestFlippedWhileRunning(t *testing.T) {
	acked := newExpectedContent(60)
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, damageOptions(dir))
	for _, b := range acked.batches[:40] {
		require.NoError(t, s.Save(b))
	}
	if err := s.Close(); err != nil { // now there is one table, and nothing to compact
		t.Fatal(err)
	}
	s = openStore(t, damageOptions(dir))
	for _, b := range acked.batches[40:] {
		require.NoError(t, s.Save(b))
	}
	s.ShortenScrubRetries()
	files := flippableFiles(t, dir)
	require.NoError(t, scrubAll(s, 64<<10))
	table := map[string]int{}
	format := bitFlip{file: "identity", offset: int64(len("epaxos-storage "))} // looks like another version
	for _, f := range append(randomFlips(6, files), format) {
		require.NoError(t, f.apply(dir))
		err := scrubAll(s, 64<<10)
		refused := openAndCheck(copyDir(t, dir), acked)
		switch {
		case err != nil && !errors.Is(err, storage.ErrDamaged):
			t.Fatal(err)
		case err == nil && refused != nil:
			t.Errorf("bit %d of byte %d of %s is not detected until the next start: %v", f.bit, f.offset, f.file, refused)
		case err == nil:
			table[fileKind(f.file)+" harmless"]++
		default:
			table[fileKind(f.file)+" detected by scrub"]++
		}
		require.NoError(t, f.apply(dir))
	}
	t.Log(table)
	require.NoError(t, scrubAll(s, 1))
}
