package diskstore_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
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
	"github.com/epaxos/epaxos/verification/poll"
)

const damageMemTableBytes = 1 << 20 // the minimum, so that a few groups fill several tables

func damageOptions(dir string) diskstore.Options {
	o := testOptions(dir)
	o.MemTableBytes = damageMemTableBytes
	return o
}

// expectedContent is the expected content of a store after some groups. The batches come from numberedBatch.
type expectedContent struct {
	batches           []storage.Batch
	state             map[string]string
	droppedGroupCount int
}

const numberedKeyCount = 200

func newExpectedContent(groups int) expectedContent {
	h := expectedContent{state: map[string]string{}}
	for number := 1; number <= groups; number++ {
		b := numberedBatch(number)
		h.batches = append(h.batches, b)
		h.droppedGroupCount += b.DropGroups
		for _, w := range b.Writes {
			if w.Delete {
				delete(h.state, string(w.Key))
			} else {
				h.state[string(w.Key)] = string(w.Value)
			}
		}
	}
	return h
}

// randomBytes contains the data of groups. No two parts of it are equal.
var randomBytes = func() []byte {
	b := make([]byte, 4096+12000)
	rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}()

// numberedBatch sets three keys. Some values are large enough to be stored in the value log. It sometimes deletes a
// key, or many old groups.
func numberedBatch(number int) storage.Batch {
	r := rand.New(rand.NewPCG(uint64(number), 1))
	at := r.IntN(4096)
	b := storage.Batch{Group: randomBytes[at : at+r.IntN(6000)]}
	value := fmt.Appendf(nil, "%d-%s", number, randomBytes[at:at+number*37%3000])
	for _, i := range [...]int{1, 7, 13} {
		b.Writes = append(b.Writes, storage.Write{Key: numberedKey(number * i), Value: value})
	}
	if number%11 == 0 {
		b.Writes = append(b.Writes, storage.Write{Key: numberedKey(number * 3), Delete: true})
	}
	if number%60 == 0 {
		b.DropGroups = 15
	}
	return b
}

func numberedKey(i int) []byte { return fmt.Appendf(nil, "key-%04d", i%numberedKeyCount) }

func (h expectedContent) save(t *testing.T, s storage.Store) {
	t.Helper()
	for _, b := range h.batches {
		require.NoError(t, s.Save(b))
	}
}

// writeKilledDir saves the batches in a new directory. It returns a copy as it would remain if the process were killed
// after the last acknowledgement, with tables and an unflushed log.
func (h expectedContent) writeKilledDir(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	h.save(t, createStore(t, damageOptions(dir)))
	return copyDir(t, dir)
}

// check reads all data and compares it with the expected content. Errors of the store are returned.
func (h expectedContent) check(s storage.Store) error {
	next := h.droppedGroupCount
	var wrong error
	err := s.Groups(func(number uint64, group []byte) error {
		if wrong == nil && (number != uint64(next)+1 || !bytes.Equal(group, h.batches[next].Group)) {
			wrong = fmt.Errorf("wrong data in group %d", number) // unless we find damage later
		}
		next++
		return nil
	})
	if err := cmp.Or(err, wrong); err != nil {
		return err
	}
	if next < len(h.batches) {
		return fmt.Errorf("%d of %d groups without an error", next, len(h.batches))
	}
	return h.checkState(s)
}

func (h expectedContent) checkState(s storage.Store) error {
	for i := range numberedKeyCount {
		key := numberedKey(i)
		got, found, err := s.Get(key)
		if err != nil {
			return err
		}
		if want, ok := h.state[string(key)]; found != ok || string(got) != want {
			return fmt.Errorf("wrong data: key %s is %q, %v", key, got, found)
		}
	}
	seen := 0
	err := storage.ScanValues(s, nil, nil, func(key, value []byte) error {
		seen++
		if h.state[string(key)] != string(value) {
			return fmt.Errorf("wrong data: a scan returns %q for key %s", value, key)
		}
		return nil
	})
	if err == nil && seen != len(h.state) {
		err = fmt.Errorf("a scan returns %d of %d keys without an error", seen, len(h.state))
	}
	return err
}

// damage is one way to damage a file.
type damage struct {
	file      string
	kind      string // flip, cut, append or remove
	offset    int64
	usedBytes int64 // size of the file without the zeros at its end
}

func (d damage) String() string { return fmt.Sprintf("%s %s %d", d.kind, d.file, d.offset) }

func (d damage) apply(dir string) error {
	path := filepath.Join(dir, d.file)
	switch d.kind {
	case "cut":
		return os.Truncate(path, d.offset)
	case "remove":
		return os.Remove(path)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if d.kind == "append" {
		content = append(content, "\x07garbage after the end\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"...)
	} else {
		content[d.offset] ^= 1 << (d.offset % 8)
	}
	return os.WriteFile(path, content, 0o600)
}

// sampleDamages returns a sample of possible damages. It includes all files and all kinds, and a number of flips that
// depends on the size.
func sampleDamages(t *testing.T, dir string) []damage {
	t.Helper()
	r := rand.New(rand.NewPCG(3, 4))
	var all []damage
	for _, name := range filesIn(t, dir) {
		content, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		size := int64(len(bytes.TrimRight(content, "\x00")))
		add := func(kind string, offsets ...int64) {
			slices.Sort(offsets)
			for _, offset := range slices.Compact(offsets) {
				all = append(all, damage{name, kind, offset, size})
			}
		}
		add("remove", 0)
		switch {
		case size == 0: // not used yet
		case strings.EqualFold(name, "lock"):
		case name == "KEYREGISTRY", name == "DISCARD", filepath.Ext(name) == ".vlog": // contain none of our data
			add("cut", 0)
			add("flip", r.Int64N(max(1, size)))
		default:
			add("cut", 0, size/2, size-1)
			add("append", 0)
			add("flip", 0, min(20, size-1), r.Int64N(size), r.Int64N(size), size-1)
		}
		if filepath.Ext(name) == ".mem" {
			add("flip", size+7, 9, r.Int64N(size), r.Int64N(size), r.Int64N(size))
		}
	}
	return all
}

// mustBeDetected reports whether the damage affects data or checksums, so that it must be detected. Other damage may be
// harmless, for example in the zeros at the end of a log.
func (d damage) mustBeDetected() bool {
	switch filepath.Ext(d.file) {
	case ".sst":
		return true
	case ".mem":
		// The first 8 bytes contain the ID of the encryption key, and the next 12 a salt.
		flippedData := d.kind == "flip" && (d.offset < 8 || d.offset >= 20) && d.offset < d.usedBytes
		return d.kind == "remove" || d.kind == "cut" || flippedData
	}
	return d.file == "MANIFEST" || d.file == "identity" || (d.file == "mark" && d.kind == "remove")
}

// Damage must either be detected or be harmless. It must never change data or lose acknowledged groups.
func TestDamageIsDetectedOrHarmless(t *testing.T) {
	longtest.Slow(t)
	acked := newExpectedContent(560)
	s := createStore(t, damageOptions(filepath.Join(t.TempDir(), "data")))
	acked.save(t, s)
	poll.Until(t, "a flushed table", func() (storage.Usage, bool) { return s.Usage(), s.HasTables() })
	dir := copyDir(t, s.Dir())
	for i, d := range sampleDamages(t, dir) {
		if i%longtest.Pick(4, 1) != 0 {
			continue
		}
		t.Run(d.String(), func(t *testing.T) {
			t.Parallel()
			for _, check := range []func(string, expectedContent) error{openAndCheck, openUnverifiedAndCheck} {
				damaged := copyDir(t, dir)
				require.NoError(t, d.apply(damaged))
				err := check(damaged, acked)
				if err == nil && d.mustBeDetected() {
					t.Fatal("the damage went unnoticed")
				}
				if err != nil && !errors.Is(err, storage.ErrDamaged) {
					t.Fatalf("%v, want ErrDamaged or no error at all", err)
				}
			}
		})
	}
}

func openAndCheck(dir string, want expectedContent) error {
	s, err := diskstore.Open(damageOptions(dir))
	if err != nil {
		return err
	}
	return errors.Join(want.check(s), s.Close())
}

// openUnverifiedAndCheck opens a directory as if it were large. Damage that no read needs is left to the scrub.
func openUnverifiedAndCheck(dir string, want expectedContent) error {
	s, err := diskstore.OpenUnverified(damageOptions(dir))
	if err != nil {
		return err
	}
	s.ShortenScrubRetries()
	if err = want.check(s); err == nil {
		err = scrubAll(s, 1<<30)
	}
	return cmp.Or(err, s.Close())
}

func TestUndamagedIsIntact(t *testing.T) {
	acked := newExpectedContent(560)
	dir := acked.writeKilledDir(t)
	for range 2 { // after a crash, and after a close
		require.NoError(t, openUnverifiedAndCheck(copyDir(t, dir), acked))
		require.NoError(t, openAndCheck(dir, acked))
	}
}
