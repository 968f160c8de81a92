package diskstore_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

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

func openError(t *testing.T, o diskstore.Options) error {
	t.Helper()
	s, err := diskstore.Open(o)
	if err == nil {
		_ = s.Close()
		t.Fatal("the directory was opened")
	}
	return err
}

func TestOpenRefusesWhatWasNotCreated(t *testing.T) {
	dir := t.TempDir()
	wantError(t, openError(t, testOptions(dir)), storage.ErrEmpty, dir)
	wantError(t, openError(t, testOptions(filepath.Join(dir, "missing"))), storage.ErrEmpty, "missing")
	if names, _ := os.ReadDir(dir); len(names) > 0 {
		t.Fatalf("after a failed Open, the directory contains %v", names)
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "thesis.txt"), nil, 0o600))
	wantError(t, openError(t, testOptions(dir)), storage.ErrForeign, "thesis.txt", "an empty directory")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "MANIFEST"), nil, 0o600))
	wantError(t, openError(t, testOptions(dir)), storage.ErrDamaged, "MANIFEST", "identity")
}

func TestWipedDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, testOptions(dir))
	require.NoError(t, errors.Join(s.Save(storage.Batch{}), s.Close(), os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
	wantError(t, openError(t, testOptions(dir)), storage.ErrEmpty)
}

func TestCreateRequiresEmptyDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	require.NoError(t, diskstore.Create(testOptions(dir)))
	if id, err := diskstore.ReadIdentity(dir); err != nil || id != testIdentity {
		t.Fatalf("the identity reads %v, %v", id, err)
	}
	wantError(t, diskstore.Create(testOptions(dir)), os.ErrExist, "identity")
	if err := diskstore.Create(testOptions(filepath.Join(dir, "identity", "below"))); err == nil {
		t.Fatal("a directory was created below a file")
	}
}

func TestOpenRefusesForeignDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, createStore(t, testOptions(dir)).Close())
	for name, change := range map[string]func(*diskstore.Identity){
		"cluster":     func(id *diskstore.Identity) { id.Cluster[4]++ },
		"replica":     func(id *diskstore.Identity) { id.Replica = 5 },
		"incarnation": func(id *diskstore.Identity) { id.Incarnation++ },
	} {
		o := testOptions(dir)
		change(&o.Identity)
		t.Run(name, func(t *testing.T) {
			wantError(t, openError(t, o), storage.ErrForeign, testIdentity.String(), o.Identity.String())
		})
	}
	openStore(t, testOptions(dir)) // the owner can still open it
}

// Open must refuse a directory whose identity file and database belong to different replicas, for example because files
// were copied by mistake.
func TestOpenRefusesMixedDirectories(t *testing.T) {
	mine, theirs := filepath.Join(t.TempDir(), "mine"), filepath.Join(t.TempDir(), "theirs")
	foreign := testOptions(theirs)
	foreign.Identity.Replica = 4
	require.NoError(t, errors.Join(createStore(t, testOptions(mine)).Close(), createStore(t, foreign).Close()))
	copyFile(t, filepath.Join(mine, "identity"), filepath.Join(theirs, "identity"))
	wantError(t, openError(t, testOptions(theirs)), storage.ErrForeign, "replica 3", "replica 4")
}

func TestOpenRefusesOtherFormat(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, createStore(t, testOptions(dir)).Close())
	path := filepath.Join(dir, "identity")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	newer := bytes.Replace(content, []byte("epaxos-storage 5\n"), []byte("epaxos-storage 9\n"), 1)
	if bytes.Equal(newer, content) {
		t.Fatalf("the identity no longer begins with its format:\n%s", content)
	}
	require.NoError(t, os.WriteFile(path, newer, 0o600))
	wantError(t, openError(t, testOptions(dir)), storage.ErrFormat, "format 9", "reads 3")
}

func TestOneProcessAtATime(t *testing.T) {
	t.Parallel() // it waits for the lock
	dir := filepath.Join(t.TempDir(), "data")
	s := createStore(t, testOptions(dir))
	if err := openError(t, testOptions(dir)); !strings.Contains(err.Error(), "another process uses "+dir) {
		t.Fatalf("got %v", err)
	}
	if err := s.Save(storage.Batch{}); err != nil {
		t.Fatalf("the store that has it open fails: %v", err)
	}
}

// A child process that is being started keeps the locks of a closed store for a moment, both ours and Badger's.
func TestOpenWaitsForAReleasedLock(t *testing.T) {
	for _, name := range []string{"lock", "."} {
		options := testOptions(filepath.Join(t.TempDir(), "data"))
		require.NoError(t, createStore(t, options).Close())
		inherited, err := os.Open(filepath.Join(options.Dir, name))
		require.NoError(t, err)
		require.NoError(t, unix.Flock(int(inherited.Fd()), unix.LOCK_EX))
		time.AfterFunc(50*time.Millisecond, func() { _ = inherited.Close() })

		s, err := diskstore.Open(options)
		require.NoError(t, err, name)
		require.NoError(t, s.Close())
	}
}

// If there is a log even though the replica was never started according to the identity, somebody must have restored
// the identity file. If this were treated as a first start, the replica would forget all promises.
func TestUnstartedIdentityWithLogIsDamage(t *testing.T) {
	dir, fresh := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "fresh")
	require.NoError(t, diskstore.Create(testOptions(fresh)))
	s := createStore(t, testOptions(dir))
	require.NoError(t, errors.Join(s.Save(storage.Batch{Group: []byte("promise")}), s.Close()))
	copyFile(t, filepath.Join(fresh, "identity"), filepath.Join(dir, "identity"))
	wantError(t, openError(t, testOptions(dir)), storage.ErrDamaged, "never started", "identity")
}

// After a crash during the first start, there is a database, but the replica was never started according to the
// identity. Open must repeat the first start.
func TestFirstStartIsRepeated(t *testing.T) {
	dir, fresh := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "fresh")
	require.NoError(t, diskstore.Create(testOptions(fresh)))
	s := createStore(t, testOptions(dir))
	half := copyDir(t, dir)
	require.NoError(t, s.Close())
	copyFile(t, filepath.Join(fresh, "identity"), filepath.Join(half, "identity"))
	require.NoError(t, os.Remove(filepath.Join(half, "mark")))
	for _, name := range []string{"00001.mem", "000001.vlog"} { // a crash before these files grow
		earlier := copyDir(t, half)
		require.NoError(t, os.Truncate(filepath.Join(earlier, name), 0))
		openStore(t, testOptions(earlier))
	}
	s = openStore(t, testOptions(half))
	require.NoError(t, errors.Join(s.Save(storage.Batch{}), s.Close()))
	if got := openStore(t, testOptions(half)).LastGroup(); got != 1 {
		t.Fatalf("the last group is %d, want 1", got)
	}
}

// If the process crashes right after creating a log, the file is empty, and Badger would refuse to open it.
func TestEmptyLogsAreMovedAside(t *testing.T) {
	acked := newExpectedContent(40)
	dir := acked.writeKilledDir(t)
	for _, name := range []string{"00099.mem", "000099.vlog"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	var log bytes.Buffer
	o := damageOptions(dir)
	o.Logger = slog.New(slog.NewTextHandler(&log, nil))
	require.NoError(t, acked.check(openStore(t, o)))
	for _, name := range []string{"00099.mem", "000099.vlog"} {
		if _, err := os.Stat(filepath.Join(dir, name+".empty")); err != nil {
			t.Error(err)
		}
		if !strings.Contains(log.String(), name) {
			t.Errorf("the log does not mention %s:\n%s", name, &log)
		}
	}
}

// If a log with groups becomes empty, it must not be mistaken for a log that was created right before a crash.
func TestEmptiedLogIsNoticed(t *testing.T) {
	dir := newExpectedContent(40).writeKilledDir(t)
	logs, err := filepath.Glob(filepath.Join(dir, "*.mem"))
	if err != nil || len(logs) != 1 {
		t.Fatalf("logs: %v, %v; want one", logs, err)
	}
	require.NoError(t, os.Truncate(logs[0], 0))
	wantError(t, openError(t, damageOptions(dir)), storage.ErrDamaged)
}

// Open must succeed after MemTableBytes was lowered, although Badger would crash if an unflushed log is larger than its
// memory tables.
func TestLoweredMemTableAfterACrash(t *testing.T) {
	acked := newExpectedContent(210)
	dir := filepath.Join(t.TempDir(), "data")
	large := damageOptions(dir)
	large.MemTableBytes = 8 << 20
	acked.save(t, createStore(t, large))
	for _, step := range []string{"after a crash", "after a crash during that", "after a close"} {
		if step != "after a close" {
			dir = copyDir(t, dir)
		}
		s := openStore(t, damageOptions(dir))
		if err := acked.check(s); err != nil {
			t.Fatalf("%s: %v", step, err)
		}
		if step != "after a crash" {
			require.NoError(t, s.Close())
		}
	}
	want := storage.BatchBytesMax(damageMemTableBytes)
	if got := openStore(t, damageOptions(dir)).BatchBytesMax(); got != want {
		t.Fatalf("once all is flushed batches may have %d bytes, want %d as configured", got, want)
	}
}

func TestOptionsAreChecked(t *testing.T) {
	for name, o := range map[string]diskstore.Options{
		"no directory":    {},
		"tiny mem table":  {Dir: t.TempDir(), MemTableBytes: 1},
		"large mem table": {Dir: t.TempDir(), MemTableBytes: 1 << 40},
	} {
		if err := openError(t, o); !strings.HasPrefix(err.Error(), "storage: ") || errors.Is(err, storage.ErrEmpty) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := diskstore.Create(diskstore.Options{}); err == nil {
		t.Error("a replica was created without a directory")
	}
}

func TestCloseLeavesNothingRunning(t *testing.T) {
	before := goleak.IgnoreCurrent()
	s := createStore(t, testOptions(filepath.Join(t.TempDir(), "data")))
	require.NoError(t, errors.Join(s.Save(storage.Batch{}), s.Close()))
	goleak.VerifyNone(t, before)
}

// The space of overwritten values must be reclaimed. Badger keeps at most six tables that are waiting for compaction,
// so this limit always applies.
func TestOverwritesAreReclaimed(t *testing.T) {
	longtest.Only(t, "writes until tables are compacted")
	s := createStore(t, damageOptions(filepath.Join(t.TempDir(), "data")))
	var written uint64
	for written < 45<<20 {
		b := storage.Batch{}
		for i := range 30 {
			b.Writes = append(b.Writes, storage.Write{Key: numberedKey(i), Value: randomBytes[:4000]})
		}
		require.NoError(t, s.Save(b))
		written += uint64(b.Bytes())
	}
	if u := s.Usage(); u.DiskBytes > written/2 {
		t.Fatalf("120 kB of live data take %d of the %d bytes that were ever written", u.DiskBytes, written)
	}
}
