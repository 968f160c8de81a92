package commands

import (
	"bytes"
	"cmp"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"hash"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
)

// Tx reads and writes the keys of one call. It sees its own writes, and nothing else changes the keys meanwhile. It
// must only be used by the goroutine that runs the function, until this returns.
//
// Its methods return no errors. If one cannot do its work, for example because the key is not among the Keys of the
// call, it ends the function, and the call fails without any effect.
type Tx struct {
	store  kv.Store
	keys   Keys
	index  epaxos.FootprintIndex // of keys; the view would also allow those of other calls in the same instance
	err    error                 // why the function was ended
	writes hash.Hash64           // of all writes, if the function is run several times; otherwise nil
}

// KeepTTL, as the TTL of a put, leaves the expiry of the key as it is.
const KeepTTL = kv.KeepTTL

// Get returns the value of a key, and whether it exists.
func (tx *Tx) Get(key string) (value []byte, found bool) {
	value, version := tx.get(key)
	return bytes.Clone(value), version != 0
}

// GetJSON decodes the value of a key. It returns the zero value if the key does not exist.
func (tx *Tx) GetJSON[T any](key string) (value T, found bool) {
	encoded, found := tx.Get(key)
	if found {
		tx.checkKey(key, jsonv2.Unmarshal(encoded, &value, jsonOptions))
	}
	return value, found
}

// Version returns the version of a key, or 0 if it does not exist.
func (tx *Tx) Version(key string) uint64 {
	_, version := tx.get(key)
	return version
}

func (tx *Tx) get(key string) (value []byte, version uint64) {
	tx.checkAccess(key, epaxos.Read)
	value, version, err := tx.store.Get(key)
	tx.check(err)
	return value, version
}

// Put sets a key, like the put of a client: the key gets its next version, and loses its lease. It expires after the
// ttl, which needs Keys.WithTime. Without one, it no longer expires. See also KeepTTL.
func (tx *Tx) Put(key string, value []byte, ttl ...time.Duration) {
	tx.checkAccess(key, epaxos.Write)
	if cmp.Or(ttl...) > 0 {
		tx.checkUsesTime()
	}
	tx.check(tx.store.Put(key, value, cmp.Or(ttl...)))
	if tx.writes != nil {
		fmt.Fprintf(tx.writes, "put %q %q %v", key, value, ttl)
	}
}

// PutJSON is Put for the JSON encoding of a value.
func (tx *Tx) PutJSON(key string, value any, ttl ...time.Duration) {
	encoded, err := json.Marshal(value)
	tx.checkKey(key, err)
	tx.Put(key, encoded, ttl...)
}

// Delete removes a key, and reports whether it existed.
func (tx *Tx) Delete(key string) (found bool) {
	tx.checkAccess(key, epaxos.Write)
	found, err := tx.store.Delete(key)
	if tx.check(err); found && tx.writes != nil {
		fmt.Fprintf(tx.writes, "delete %q", key)
	}
	return found
}

// Scan yields the keys with a prefix and their values, in ascending order. The Keys of the call must contain this
// prefix or a shorter one. The loop may use tx, but need not see what it writes to later keys.
func (tx *Tx) Scan(prefix string) iter.Seq2[string, []byte] {
	covers := func(a epaxos.Access) bool { return a.Range && strings.HasPrefix(prefix, a.Key) }
	if !slices.ContainsFunc(tx.keys.accesses, covers) {
		tx.check(fmt.Errorf("it scans the prefix %q, which is not among its keys", prefix))
	}
	type pair struct {
		key   string
		value []byte
	}
	return func(yield func(string, []byte) bool) {
		// The view must not be used during a scan, so we read pages. They grow, so that a loop that ends early has paid
		// for few keys. All replicas must count alike (rule X11), so other sizes need a new format level.
		for from, size := prefix, 1; ; size *= 4 {
			var page []pair
			tx.check(tx.store.Scan(from, wire.PrefixEnd(prefix), func(key string, value []byte) bool {
				page = append(page, pair{key, bytes.Clone(value)})
				return len(page) < size
			}))
			for _, p := range page {
				if !yield(p.key, p.value) {
					return
				}
			}
			if len(page) < size {
				return
			}
			from = page[size-1].key + "\x00"
		}
	}
}

// Now returns when a replica accepted the call, in UTC and whole milliseconds. It is the same on all replicas, but a
// later call may have an earlier time. It needs Keys.WithTime and a key to write, and fails the call if no majority of
// the voters agrees on the time.
func (tx *Tx) Now() time.Time {
	tx.checkUsesTime()
	now := tx.store.View.RequestTime()
	if now == 0 {
		tx.check(errors.New("it has no time: either it only reads, or the clocks of the replicas disagree"))
	}
	return time.UnixMilli(now.Milliseconds()).UTC()
}

func (tx *Tx) checkUsesTime() {
	if !tx.keys.usesTime {
		tx.check(errors.New("it uses the time or a TTL, so its keys need WithTime"))
	}
}

func (tx *Tx) checkAccess(key string, mode epaxos.Mode) {
	switch {
	case tx.index.Allows(mode, epaxos.SpaceState, key):
	case mode == epaxos.Read:
		tx.check(fmt.Errorf("it reads the key %q, which is not among its keys", key))
	default:
		tx.check(fmt.Errorf("it writes the key %q, which is not among the keys that it may write", key))
	}
}

func (tx *Tx) checkKey(key string, err error) {
	if err != nil {
		tx.check(fmt.Errorf("key %q: %w", key, err))
	}
}

// check ends the function if there is an error. The call fails even if the function recovers.
func (tx *Tx) check(err error) {
	if err != nil {
		tx.err = cmp.Or(tx.err, err)
		panic(err)
	}
}

// run executes a call.
func (tx *Tx) run(c Command, args []byte) (result []byte, err error) {
	defer func() {
		if tx.err != nil {
			_ = recover()
			result, err = nil, tx.err
		}
	}()
	return c.run(tx, args)
}
