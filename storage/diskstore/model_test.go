package diskstore_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/journal"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

const (
	modelKeyCount    = 6000
	modelBatchWrites = 200
	kvVersionBytes   = 8 // the key-value machine stores the version of a key before its value
)

// modelledStore is a store with the content that it must have. Its checks read it as a replica does. They return the
// errors of the store, and end the test if the store returns anything wrong.
type modelledStore struct {
	*diskstore.Store
	t       *testing.T
	options diskstore.Options
	random  *rand.Rand

	values     map[string][]byte
	journal    journal.Writer
	puts       []storage.Write // all that the journal must have, in their order
	hasSeenGap bool
}

func newModelledStore(t *testing.T, seed uint64) *modelledStore {
	o := damageOptions(filepath.Join(t.TempDir(), "data"))
	o.Journal = &diskstore.JournalOptions{BytesMax: 1 << 30, AgeMax: time.Hour}
	t.Cleanup(func() { removeCopy(t, o.Dir) })
	m := &modelledStore{
		Store: createStore(t, o), t: t, options: o, random: rand.New(rand.NewPCG(seed, 0)), values: map[string][]byte{},
	}
	m.journal.Restart(1, wire.JournalMark{Executed: wire.InstanceSet{Epoch: 1}, UnixMillis: 1})
	return m
}

// modelKey returns the name of a key for the key-value machine.
func modelKey(n int) string { return fmt.Sprintf("key %05d", n) }

func storedModelKey(name string) []byte { return append([]byte{byte(epaxos.SpaceState)}, name...) }

// write saves batches that put and delete random keys. Some values are large enough for the value log.
func (m *modelledStore) write(batches int) error {
	for range batches {
		group := m.LastGroup() + 1
		var batch storage.Batch
		var changes []execution.Change
		first := m.random.IntN(modelKeyCount)
		for i := range modelBatchWrites {
			name := modelKey((first + i*29) % modelKeyCount)
			w := storage.Write{Key: storedModelKey(name), Delete: m.random.IntN(16) == 0}
			delete(m.values, string(w.Key))
			if !w.Delete {
				w.Value = m.randomValue(group)
				m.values[string(w.Key)] = w.Value
				m.puts = append(m.puts, storage.Write{Key: []byte(name), Value: w.Value})
				changes = append(changes, execution.Change{Key: name, Kind: execution.ChangePut, Value: w.Value})
			}
			batch.Writes = append(batch.Writes, w)
		}
		origins := slices.Repeat([]state.Origin{{Request: &epaxos.Request{UnixMillis: group}}}, len(changes))
		m.journal.Add(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: epaxos.Slot(group)}, changes, origins)
		batch.Journal = m.journal.Take(group, 0)
		if err := m.Save(batch); err != nil {
			return err
		}
		m.journal.NoteSaved()
	}
	return nil
}

func (m *modelledStore) randomValue(version uint64) []byte {
	size := m.random.IntN(500)
	if m.random.IntN(50) == 0 {
		size += storage.LargeValueBytesMin
	}
	at := m.random.IntN(len(randomBytes) - size)
	return append(binary.BigEndian.AppendUint64(nil, version), randomBytes[at:at+size]...)
}

// restart opens the store again, without reading its keys. Store is nil if that fails.
func (m *modelledStore) restart() (err error) {
	if err := m.Close(); err != nil {
		return err
	}
	if m.Store, err = diskstore.OpenUnverified(m.options); err != nil {
		return err
	}
	s := m.Store
	m.t.Cleanup(func() { _ = s.Close() })
	return nil
}

// checkGets reads from a snapshot, whose gets skip the cache of keys.
func (m *modelledStore) checkGets() error {
	snapshot, err := m.At(m.LastGroup())
	if err != nil {
		return err
	}
	defer snapshot.Close()
	for n := range modelKeyCount {
		key := storedModelKey(modelKey(n))
		value, found, err := snapshot.Get(key)
		if err != nil {
			return err
		}
		if want, exists := m.values[string(key)]; found != exists || !bytes.Equal(value, want) {
			m.t.Fatalf("violation of integrity: a get of %q is wrong", key)
		}
	}
	return nil
}

func (m *modelledStore) checkScans() error {
	if err := m.checkScan(m.Store, false, func() {}); err != nil {
		return err
	}
	return m.checkScan(m.Store, true, func() {})
}

// checkBackup reads all keys as a backup does, and calls afterKey for each.
func (m *modelledStore) checkBackup(afterKey func()) error {
	snapshot, err := m.At(m.LastGroup())
	if err != nil {
		return err
	}
	defer snapshot.Close()
	return m.checkScan(snapshot, false, afterKey)
}

func (m *modelledStore) checkScan(r storage.Reader, isReverse bool, afterKey func()) error {
	return m.checkAllKeys(isReverse, afterKey, func(check func(key, value []byte)) error {
		_, err := r.Scan(storage.Scan{Reverse: isReverse}, func(e storage.Entry) error {
			value, err := e.Value()
			if err == nil {
				check(e.Key, value)
			}
			return err
		})
		return err
	})
}

// checkTransfer reads all keys as the source of a transfer does, and calls afterKey for each.
func (m *modelledStore) checkTransfer(afterKey func()) error {
	return m.checkAllKeys(false, afterKey, func(check func(key, value []byte)) error {
		return m.Changes(0, m.LastGroup(), nil, func(w storage.Write) error {
			check(w.Key, w.Value)
			return nil
		})
	})
}

// checkAllKeys checks each key as soon as read visits it, because a client or a peer could get it before a later error.
func (m *modelledStore) checkAllKeys(isReverse bool, afterKey func(), read func(func(key, value []byte)) error) error {
	keys := slices.Sorted(maps.Keys(m.values))
	if isReverse {
		slices.Reverse(keys)
	}
	err := read(func(key, value []byte) {
		if len(keys) == 0 || keys[0] != string(key) || !bytes.Equal(value, m.values[keys[0]]) {
			m.t.Fatalf("violation of integrity: a scan is wrong at %q", key)
		}
		keys = keys[1:]
		afterKey()
	})
	if err == nil && len(keys) > 0 {
		m.t.Fatalf("violation of integrity: a scan lacks %d keys", len(keys))
	}
	return err
}

// checkHistory checks that the history has all puts with their values, except where it reports that some are missing.
func (m *modelledStore) checkHistory() error {
	r := journal.Reader{Files: m.Journal(), Machine: state.NewMachine(kv.Machine{}), LineageID: 1, End: m.journal.Saved()}
	puts, isAfterGap := m.puts, false
	var token *wire.WatchToken
	for more := true; more; {
		page := r.History(&wire.HistoryRequest{End: []byte("z")}, token, &r.End.Executed)
		for _, c := range page.Changes {
			isChange := func(w storage.Write) bool {
				isValue := c.Details.IsGone || bytes.Equal(w.Value[kvVersionBytes:], c.Value)
				return bytes.Equal(w.Key, c.Key) && binary.BigEndian.Uint64(w.Value) == c.Version && isValue
			}
			skipped := slices.IndexFunc(puts, isChange)
			if skipped < 0 || skipped > 0 && !isAfterGap {
				m.t.Fatalf("violation of integrity: the history is wrong at %q", c.Key)
			}
			puts, isAfterGap = puts[skipped+1:], false
		}
		isAfterGap = isAfterGap || page.Gap != nil
		m.hasSeenGap = m.hasSeenGap || isAfterGap
		next, err := wire.DecodeWatchToken(page.Token)
		require.NoError(m.t, err)
		token, more = &next, page.More
	}
	if len(puts) > 0 && !isAfterGap {
		m.t.Fatalf("violation of integrity: the history lacks %d changes", len(puts))
	}
	return nil
}
