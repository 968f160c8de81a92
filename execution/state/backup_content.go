package state

import (
	"fmt"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A backup only contains what a restore needs (rule S15 of docs/internals/protocol). So it has no trace of a deleted
// key, whether that was purged or not. This is the whole list, and a new kind of entry stays out until it is added:
//
//   - the keys of the state machine, with their timers and their index
//   - the version floor, and the tombstones of a machine whose versions a restore cannot raise
//   - the users, and the name of the state machine
//   - the leases with attached keys, and these keys in their lists, because a restore ends them
//   - the idempotency keys of executed requests, without the data in their results, and the floors of their shards

// backupContent decides which entries of a state are in a backup.
type backupContent struct {
	source *BackupSource
	state  *State // reads the leases and their keys; nil until it is needed
}

// valueOf returns what a backup has of an entry, or false if it omits the entry.
func (c *backupContent) valueOf(e wire.SnapshotEntry) (value []byte, isKept bool, err error) {
	if c.source.Format < wire.FormatOfErasure {
		return e.Value, true, nil
	}
	switch key := e.Key[1:]; epaxos.Space(e.Key[0]) {
	case epaxos.SpaceState, epaxos.SpaceTimers, epaxos.SpaceIndex:
		return e.Value, true, nil
	case epaxos.SpaceTombstones:
		return e.Value, string(key) == tombstoneFloorKey || !c.source.Machine.HasVersions(), nil
	case epaxos.SpaceControl:
		return e.Value, string(key) == wire.ProgramKey || strings.HasPrefix(string(key), wire.UserPrefix), nil
	case epaxos.SpaceSession:
		if value, isKept, err = c.sessionValueOf(string(key), e.Value); err != nil {
			return nil, false, fmt.Errorf("back up an entry of a session: %w", err)
		}
		return value, isKept, nil
	default:
		return nil, false, nil
	}
}

func (c *backupContent) sessionValueOf(key string, stored []byte) (value []byte, isKept bool, err error) {
	if _, _, isKeyed := KeyedRecordOwner(key, 0); isKeyed {
		return keyedRecordInBackup(stored)
	}
	id, _ := epaxos.ParseSessionKey(key[:min(len(key), sessionKeyBytes)])
	switch {
	case id.IsZero(): // the floor of a shard
		return stored, true, nil
	case len(key) == sessionKeyBytes:
		return c.leaseInBackup(id, stored)
	case key[sessionKeyBytes] < attachedSeparator[0]: // recorded results
		return nil, false, nil
	}
	lease, _, err := c.reader().Session(id)
	listed, isListed := strings.CutPrefix(key, leaseListEntryKey(id, &lease, ""))
	if err != nil || !isListed {
		return nil, false, err
	}
	isKept, err = c.reader().isAttached(c.source.Machine, id, listed)
	return stored, isKept, err
}

// leaseInBackup returns a lease that only counts its attached keys, or false if it has none. With a count above its
// list, the lease could never end (rule T3).
func (c *backupContent) leaseInBackup(id epaxos.SessionID, stored []byte) (value []byte, isKept bool, err error) {
	lease, err := wire.DecodeSession(stored)
	if err != nil || lease.KeyCount == 0 {
		return nil, false, err
	}
	count, keyBytes, err := c.reader().CountDetached(c.source.Machine, id)
	lease.KeyCount -= uint64(count)
	lease.KeyBytes -= uint64(keyBytes)
	return wire.AppendSession(nil, &lease), lease.KeyCount > 0, err
}

func (c *backupContent) reader() *State {
	if c.state == nil {
		c.state = stateOf(c.source.Saved, c.source.Unsaved, epaxos.Footprint{{Mode: epaxos.Everything}}, c.source.Format)
	}
	return c.state
}

// keyedRecordInBackup returns the record of an idempotency key without data, or false if its request had no effect.
func keyedRecordInBackup(stored []byte) (value []byte, isKept bool, err error) {
	if len(stored) < keyedHeaderBytes {
		return nil, false, errMalformedKeyedRecord
	}
	record, err := wire.DecodeSessionRecord(stored[keyedHeaderBytes:])
	if err != nil || !record.Executed {
		return nil, false, err
	}
	if mayHaveData(record.Result) {
		record.Result, record.IsPurged = nil, true
	}
	return wire.AppendSessionRecord(stored[:keyedHeaderBytes:keyedHeaderBytes], &record), true, nil
}

// mayHaveData reports whether a result may contain a value, or the name of a key.
func mayHaveData(result []byte) bool {
	decoded, err := wire.DecodeResult(result)
	return len(result) > 0 && (err != nil || decoded.HasData())
}
