package diskstore_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

const largeBatchKeyCount = 600

// largeBatch returns a batch that requires several transactions. All of its values contain its number.
func largeBatch(number int) storage.Batch {
	b := storage.Batch{Group: []byte(strings.Repeat(fmt.Sprintf("%09d;", number), 17_000))}
	for i := range largeBatchKeyCount {
		w := storage.Write{Key: fmt.Appendf(nil, "key-%03d", i), Value: fmt.Appendf(nil, "%d %s", number, randomBytes[:500])}
		b.Writes = append(b.Writes, w)
	}
	return b
}

// wantLargeBatch fails unless the state and the last group are those of this number.
func wantLargeBatch(t *testing.T, s storage.Store, number int) {
	t.Helper()
	if got := s.LastGroup(); got != uint64(number) {
		t.Fatalf("violation of durability: the last group is %d, want %d", got, number)
	}
	var group string
	err := s.Groups(func(_ uint64, g []byte) error { group = string(g); return nil })
	if err != nil || !strings.HasPrefix(group, fmt.Sprintf("%09d;", number)) {
		t.Fatalf("violation of durability: the last group is %.20q, %v", group, err)
	}
	keys := 0
	err = storage.ScanValues(s, nil, nil, func(key, value []byte) error {
		keys++
		if !strings.HasPrefix(string(value), fmt.Sprint(number, " ")) {
			return fmt.Errorf("key %s is %.20q", key, value)
		}
		return nil
	})
	if err != nil || keys != largeBatchKeyCount {
		t.Fatalf("violation of durability: not all of group %d, %d keys, %v", number, keys, err)
	}
}

// stopAfter runs action, stops the store after this number of transactions, and returns the directory. If action ends
// before that, stopped is false.
func stopAfter(t *testing.T, s *diskstore.Store, dir string, n int, action func() error) (crashedDir string, stopped bool) {
	t.Helper()
	s.StopAfter(n)
	err := action()
	if err == nil {
		return dir, false
	}
	if !errors.Is(err, diskstore.ErrStopped) {
		t.Fatal(err)
	}
	crashedDir = copyDir(t, dir)
	s.Abandon()
	return crashedDir, true
}

// Each transaction waits for the disk, and all users wait meanwhile.
func TestLargeSaveFillsItsTransactions(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s, batch := createStore(t, damageOptions(dir)), largeBatch(1)
	const otherSteps = 3 // the log, the record of the attempt, and the rest of the writes
	s.StopAfter((batch.Bytes()-len(batch.Group))/s.BatchBytesMax() + otherSteps)
	require.NoError(t, s.Save(batch), "violation of progress: a save takes more syncs than it needs")
	closeAll(t, s)
}

// If a save is interrupted, the group must be saved either completely or not at all. This must also be true if Open is
// interrupted while undoing the changes.
func TestLargeSaveIsAtomic(t *testing.T) {
	longtest.Only(t, "opens a store for each step")
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, damageOptions(dir))
	for i := range 3 {
		require.NoError(t, s.Save(largeBatch(i+1)))
	}
	start := copyDir(t, dir)
	closeAll(t, s)
	batch := largeBatch(4)
	batch.DropGroups, batch.Hold = 2, storage.HoldThis
	for n := 0; ; n++ {
		dir := copyDir(t, start)
		s := openStore(t, damageOptions(dir))
		crashedDir, stopped := stopAfter(t, s, dir, n, func() error { return s.Save(batch) })
		if !stopped {
			wantLargeBatch(t, s, 4)
			if n < 5 {
				t.Fatalf("the batch took %d steps", n)
			}
			return
		}
		interruptOpenAtEachStep(t, copyDir(t, crashedDir))
		again := openStore(t, damageOptions(crashedDir))
		wantLargeBatch(t, again, 3)
		if again.Held() != 0 || again.Usage().FirstGroup != 1 {
			t.Fatalf("violation of durability: group %d is held, %+v", again.Held(), again.Usage())
		}
		// It must be possible to save the group again, and to read the state before it.
		pinned := again.Pin()
		require.NoError(t, again.Save(largeBatch(4)))
		wantLargeBatch(t, again, 4)
		past, err := again.At(pinned)
		require.NoError(t, err)
		if value, _, err := past.Get([]byte("key-007")); err != nil || !strings.HasPrefix(string(value), "3 ") {
			t.Fatalf("violation of integrity: an earlier state has %.20q, %v", value, err)
		}
		past.Close()
		closeAll(t, again)
	}
}

// If a merge is interrupted, the old state and the staged writes must both be intact, so that it can be repeated.
func TestMergeIsAtomic(t *testing.T) {
	longtest.Slow(t)
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, damageOptions(dir))
	require.NoError(t, s.Save(largeBatch(1)))
	next := largeBatch(2)
	for i := 0; i < len(next.Writes); i += 4 { // these go to the value log
		next.Writes[i].Value = append(next.Writes[i].Value, make([]byte, 8<<10)...)
	}
	require.NoError(t, s.Stage(append(next.Writes, storage.Write{Key: []byte("missing"), Delete: true}), []byte("note")))
	start, merge := copyDir(t, dir), storage.Batch{Group: next.Group, Merge: true}
	closeAll(t, s)
	for n := 0; ; n += longtest.Pick(3, 1) {
		dir := copyDir(t, start)
		s := openStore(t, damageOptions(dir))
		crashedDir, stopped := stopAfter(t, s, dir, n, func() error { return s.Save(merge) })
		if stopped {
			s = openStore(t, damageOptions(crashedDir))
			wantLargeBatch(t, s, 1)
			require.NoError(t, s.Save(merge))
		}
		closeAll(t, s)
		s = openStore(t, damageOptions(crashedDir)) // compares the checksum
		wantLargeBatch(t, s, 2)
		closeAll(t, s)
		if !stopped {
			require.Greater(t, n, 5, "steps of the merge")
			return
		}
	}
}

// TestOlderCopyOfLogIsDetected replaces the log with an older copy while a change of a later group is incomplete. The
// number of this group is used again, so its traces could hide newer values.
func TestOlderCopyOfLogIsDetected(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, damageOptions(dir))
	require.NoError(t, s.Save(largeBatch(1)))
	older := copyDir(t, dir)
	require.NoError(t, errors.Join(s.Save(storage.Batch{}), s.Save(storage.Batch{})))
	crashedDir, stopped := stopAfter(t, s, dir, 3, func() error { return s.Save(largeBatch(4)) })
	if !stopped {
		t.Fatal("the change was complete")
	}
	for _, name := range filesIn(t, older) {
		if name == "mark" || filepath.Dir(name) == "log" {
			copyFile(t, filepath.Join(older, name), filepath.Join(crashedDir, name))
		}
	}
	wantError(t, openError(t, damageOptions(crashedDir)), storage.ErrDamaged, "group 3", "group 1")
}

// TestLargeSaveInterruptedTwice also interrupts the second attempt.
func TestLargeSaveInterruptedTwice(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, damageOptions(dir))
	require.NoError(t, s.Save(largeBatch(1)))
	for range 3 {
		crashedDir, stopped := stopAfter(t, s, dir, 3, func() error { return s.Save(largeBatch(2)) })
		if !stopped {
			t.Fatal("the change was complete")
		}
		dir, s = crashedDir, openStore(t, damageOptions(crashedDir))
		wantLargeBatch(t, s, 1)
	}
}

// closeAll closes stores early, because open ones use CPU time.
func closeAll(t *testing.T, stores ...*diskstore.Store) {
	t.Helper()
	for _, s := range stores {
		require.NoError(t, s.Close())
	}
}

// interruptOpenAtEachStep opens a directory after an interrupted save. This is also interrupted after each transaction.
func interruptOpenAtEachStep(t *testing.T, interrupted string) {
	t.Helper()
	for n := 0; ; n++ {
		dir := copyDir(t, interrupted)
		o := damageOptions(dir)
		diskstore.StopAfter(&o, n)
		s, err := diskstore.Open(o)
		if err != nil && !errors.Is(err, diskstore.ErrStopped) {
			t.Fatalf("violation of durability: %v", err)
		}
		if err == nil {
			wantLargeBatch(t, s, 3)
			closeAll(t, s)
			return
		}
		again := openStore(t, damageOptions(dir))
		wantLargeBatch(t, again, 3)
		closeAll(t, again)
	}
}

// If Stage is interrupted, the old note must remain. If DropStaged is interrupted, nothing must be left. If the staged
// state is adopted after an interruption, it must be complete.
func TestStagingInterruptedAtEachStep(t *testing.T) {
	longtest.Only(t, "opens a store for each step")
	start := filepath.Join(t.TempDir(), "data")
	s := createStore(t, damageOptions(start))
	old := largeBatch(1)
	require.NoError(t, errors.Join(s.Save(old), s.Stage(old.Writes[:1], []byte("old")), s.Close()))
	for n := 0; ; n++ {
		dir := copyDir(t, start)
		s := openStore(t, damageOptions(dir))
		crashedDir, stopped := stopAfter(t, s, dir, n, func() error {
			next := largeBatch(2)
			adopted := storage.Batch{Group: next.Group, Adopt: true}
			return errors.Join(s.Stage(old.Writes[:1], []byte("old")), s.DropStaged(),
				s.Stage(next.Writes, []byte("new")), s.Save(adopted))
		})
		if !stopped {
			wantLargeBatch(t, s, 2)
			return
		}
		again := openStore(t, damageOptions(crashedDir))
		note, err := again.Staged()
		if err != nil || again.LastGroup() == 2 && note != nil {
			t.Fatalf("violation of durability: the note is %q, %v", note, err)
		}
		wantLargeBatch(t, again, int(again.LastGroup()))
		if string(note) == "new" {
			require.NoError(t, again.Save(storage.Batch{Group: largeBatch(2).Group, Adopt: true}))
			wantLargeBatch(t, again, 2)
		}
		closeAll(t, again)
	}
}

const largeDirEnv = "STORAGE_TEST_LARGE_DIR"

// TestLargeProcess runs in the process that TestKillInLargeSave kills.
func TestLargeProcess(t *testing.T) {
	dir := os.Getenv(largeDirEnv)
	if dir == "" {
		t.Skip("only for the process of TestKillInLargeSave")
	}
	s, err := diskstore.Open(damageOptions(dir))
	require.NoError(t, err)
	for number := int(s.LastGroup()) + 1; ; number++ {
		b := largeBatch(number)
		if number > 3 {
			b.DropGroups = 1
		}
		require.NoError(t, s.Save(b))
		fmt.Printf("saved %d\n", number)
	}
}

// If a process is killed during a large save, the last group must be saved either completely or not at all.
func TestKillInLargeSave(t *testing.T) {
	longtest.Only(t, "kills processes while they write")
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, diskstore.Create(damageOptions(dir)))
	for _, until := range []int{1, 4, 9, 11} {
		acked := runUntilSaved(t, "TestLargeProcess", largeDirEnv+"="+dir, until)
		s := openStore(t, damageOptions(dir))
		last := int(s.LastGroup())
		if last != acked && last != acked+1 {
			t.Fatalf("violation of durability: group %d was acknowledged, the log ends at %d", acked, last)
		}
		wantLargeBatch(t, s, last)
		dir = copyDir(t, dir)
		require.NoError(t, s.Close())
	}
}
