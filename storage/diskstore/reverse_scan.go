package diskstore

import (
	"bytes"
	"errors"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// Scans in descending order. They use and find the same deleted runs as ascending ones, but are no mirror image:
//
//   - Backwards, Badger returns the oldest version of a key first. So we only know whether a key exists, and with which
//     value, when the next key appears. Until then, we keep a copy. If a key has many versions, we look it up instead.
//   - A seek finds the key that it is given, but the end of a range is excluded. We usually step over the versions of
//     that key. Only if there are many, we seek the greatest key below it, which is as long as a key can be.

// reverseScanner is the state of a scanner that descends.
type reverseScanner struct {
	*scanner
	visit storage.Visitor
	load  func() ([]byte, error) // reads the value of current

	end           []byte // all keys from it on are done
	seeksBelowEnd bool   // whether the next seek must not find end itself
	deletedRunEnd []byte // no key exists in [end, deletedRunEnd); empty if the last key that is done exists
	current       keyVersions
}

// keyVersions is what a scan has read so far of the versions of one key.
type keyVersions struct {
	storedKey     []byte
	storedValue   []byte // of the newest version that belongs to the state
	exists        bool   // whether there is such a version, and it is no deletion
	count         int    // 0 between two keys
	costInEntries int    // the cost of reading them
}

// errSeek ends a walk, so that the scan continues with a seek.
var errSeek = errors.New("a seek is faster")

// visitDescending is visitRange for a reverse scan.
func (s *scanner) visitDescending(visit storage.Visitor) error {
	r := reverseScanner{scanner: s, visit: visit, end: slices.Clone(s.scan.To)}
	r.load = func() ([]byte, error) { return r.values.value(r.current.storedKey, r.current.storedValue) }
	if s.scan.To == nil {
		r.end = bytes.Repeat([]byte{0xff}, storage.KeyBytesMax+1) // above all keys
	}
	defer func() { // also after an error, so that the next scan gets further
		r.endRun()
		slices.SortFunc(r.foundRuns, compareRuns) // they were found in descending order
	}()
	for bytes.Compare(r.scan.From, r.end) < 0 {
		if err := r.beginSeek(); err != nil {
			return err
		}
		err := r.it.Walk(r.nextSeekKey(), r.readEntry)
		if err == nil && r.current.count > 0 { // no key follows it
			err = r.finishKey()
		}
		if !errors.Is(err, errSeek) {
			return err
		}
		r.countSeekInRun()
	}
	return nil
}

// nextSeekKey returns the key of Badger at which the scan continues.
func (r *reverseScanner) nextSeekKey() []byte {
	key := r.end
	if r.seeksBelowEnd {
		key = greatestKeyBelow(r.end)
	}
	r.seeksBelowEnd = false
	return slices.Concat(r.prefix, key)
}

// greatestKeyBelow returns a key such that no other can be stored between it and end, which must not be empty.
func greatestKeyBelow(end []byte) []byte {
	last := len(end) - 1
	if end[last] == 0 {
		return end[:last]
	}
	key := bytes.Repeat([]byte{0xff}, max(len(end), storage.KeyBytesMax))
	copy(key, end)
	key[last]--
	return key
}

// readEntry takes the next entry of Badger.
func (r *reverseScanner) readEntry(e *storage.Write) error {
	key, current := e.Key[len(r.prefix):], &r.current
	entries := costOfEntry(key, e)
	r.countEntries(entries)
	if current.count > 0 && !bytes.Equal(e.Key, current.storedKey) {
		if err := r.finishKey(); err != nil {
			return err
		}
	}
	if current.count == 0 {
		if err := r.checkContinuesAt(key); err != nil {
			return err
		}
		current.storedKey = append(current.storedKey[:0], e.Key...)
		current.exists, current.costInEntries = false, 0
	}
	current.count++
	current.costInEntries += entries
	if r.it.Version() <= r.version {
		current.exists = !e.Delete
		if current.exists {
			current.storedValue = append(current.storedValue[:0], e.Value...)
		}
	}
	if current.count >= reverseSeekVersionsMin {
		return r.skipVersions()
	}
	return nil
}

// checkContinuesAt returns an error if the scan ends before a key.
func (r *reverseScanner) checkContinuesAt(key []byte) error {
	switch {
	case bytes.Compare(key, r.scan.From) < 0:
		return engine.ErrStop
	case r.isOutOfSkips() && !r.isBeyondRange(r.end):
		r.result.Rest = slices.Clone(r.end)
		return engine.ErrStop
	}
	return r.yieldErr
}

// skipVersions finishes the current key without reading the rest of its versions.
func (r *reverseScanner) skipVersions() (err error) {
	current := &r.current
	r.countEntries(entriesPerSeek)
	if current.storedValue, current.exists, err = r.state.getStored(current.storedKey); err != nil {
		return err
	}
	r.seeksBelowEnd = true
	if err := r.finishKey(); err != nil {
		return err
	}
	return errSeek
}

// finishKey visits the current key if it exists, and otherwise adds it to the current run.
func (r *reverseScanner) finishKey() error {
	current := &r.current
	key := current.storedKey[len(r.prefix):]
	current.count = 0
	switch {
	case bytes.Compare(key, r.end) >= 0: // a seek has found end itself
		return nil
	case current.exists:
		if err := r.visitKey(key); err != nil {
			return err
		}
	default:
		r.extendRun(key)
	}
	hasPassedKnownRun := !bytes.Equal(r.end, key)
	if hasPassedKnownRun || r.isReopenDue() {
		return errSeek
	}
	return nil
}

func (r *reverseScanner) visitKey(key []byte) error {
	r.endRun()
	r.end = append(r.end[:0], key...)
	r.addSkipsLeft(costOfEntry(key, &storage.Write{}))
	head, size, err := r.values.valuePrefix(r.current.storedKey, r.current.storedValue, storage.HeadBytes)
	if err != nil {
		return err
	}
	return r.visit(storage.Entry{Key: key, Head: head, Size: size, Load: r.load})
}

// extendRun adds a key that does not exist to the current run, together with the known run around it. As in ascending
// order, a run ends right after a deleted key, so that the new entries of a feed do not split it.
func (r *reverseScanner) extendRun(key []byte) {
	if len(r.deletedRunEnd) == 0 {
		r.deletedRunEnd = append(append(r.deletedRunEnd, key...), 0)
	}
	r.deletedRunEntries += r.current.costInEntries
	r.end = append(r.end[:0], key...)
	if i, isKnown := findRun(r.knownRuns, key); isKnown {
		r.end = append(r.end[:0], r.knownRuns[i].from...)
	}
}

// endRun ends the run above the keys that are left.
func (r *reverseScanner) endRun() {
	r.rememberRun(r.end, r.deletedRunEnd)
	r.deletedRunEnd = r.deletedRunEnd[:0]
}
