package state

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// How a purge is executed at format level 4, where older programs must reach the same state. This file can go when no
// log of that level is replayed any more. Such a purge also removes three kinds of traces from the state:
//
//   - A tombstone has the name of a deleted key.
//   - So has the list of a lease to which the key was attached.
//   - The recorded result of a request may have names and values. Nothing says of which keys, so the purge removes all
//     results with data whose users may have read the keys.
//
// All other commands wait for a step, so each is short. The client passes the position from one step to the next: the
// key in the store at which to continue.

// These limit the entries of one step, which then takes about 20 ms. All replicas must use the same numbers.
const (
	purgeEntriesMax = 4096
	purgeBytesMax   = 2 << 20
)

// purgeStep is the execution of one step.
type purgeStep struct {
	*State
	machine        *Machine
	purge          *wire.PurgeStep
	from, end      string // the range of the keys that are purged
	onRecordShrunk func(key string, bytes int)
}

// PurgeStep executes a step in an instance, and returns the position of the next one. That is nil after the last step.
// It calls shrunk for each key of epaxos.SpaceSession that it changes, with the bytes of results that are gone.
func (s *State) PurgeStep(
	m *Machine, id epaxos.InstanceID, p *wire.PurgeStep, shrunk func(key string, bytes int),
) (next []byte, err error) {
	step := purgeStep{State: s, machine: m, purge: p, onRecordShrunk: shrunk}
	step.from, step.end = p.Range()
	switch {
	case len(p.Next) == 0:
		if err := s.addPurge(id, p); err != nil {
			return nil, err
		}
		return step.purgeTombstones("")
	case epaxos.Space(p.Next[0]) == epaxos.SpaceTombstones:
		return step.purgeTombstones(string(p.Next[1:]))
	default:
		return step.purgeSessions(string(p.Next[1:]))
	}
}

// nextKeys returns as many keys of a range as one step may examine, and the position after them if there are more.
func (p *purgeStep) nextKeys(space epaxos.Space, from, end string) (keys []string, next []byte, err error) {
	size := 0
	_, err = p.scanEntries(Scan{Space: space, From: from, To: end}, func(e scanEntry) bool {
		if len(keys) == purgeEntriesMax || size >= purgeBytesMax {
			next = append([]byte{byte(space)}, e.key...)
			return false
		}
		keys = append(keys, e.key)
		size += len(e.key) + e.valueSize
		return true
	})
	return keys, next, err
}

// purgeTombstones deletes the next tombstones of the purged keys. The tombstone floor takes their place (rule X8).
func (p *purgeStep) purgeTombstones(from string) (next []byte, err error) {
	var keys []string
	from = max(from, p.from, firstTombstoneKey)
	if p.end == "" || from < p.end {
		if keys, next, err = p.nextKeys(epaxos.SpaceTombstones, from, p.end); err != nil {
			return nil, err
		}
	}
	for _, key := range keys {
		tombstone, _, err := p.tombstone(key)
		if err != nil {
			return nil, err
		}
		if err := p.RaiseTombstoneFloor(tombstone); err != nil {
			return nil, err
		}
		p.Delete(epaxos.SpaceTombstones, key)
	}
	if next == nil {
		next = []byte{byte(epaxos.SpaceSession)}
	}
	return next, nil
}

// purgeSessions removes the purged keys from the next lists of leases, and their data from the next recorded results.
func (p *purgeStep) purgeSessions(from string) (next []byte, err error) {
	keys, next, err := p.nextKeys(epaxos.SpaceSession, from, "")
	if err != nil {
		return nil, err
	}
	for _, key := range keys {
		if err := p.purgeSessionKey(key); err != nil {
			return nil, fmt.Errorf("purge an entry of a session: %w", err)
		}
	}
	return next, nil
}

// purgeSessionKey cleans what a key of epaxos.SpaceSession holds.
func (p *purgeStep) purgeSessionKey(key string) error {
	if user, _, isKeyed := KeyedRecordOwner(key, 0); isKeyed {
		return p.purgeKeyedRecord(key, user)
	}
	id, _ := epaxos.ParseSessionKey(key[:sessionKeyBytes])
	if id.IsZero() || len(key) == sessionKeyBytes { // the floor of a shard, or a session itself
		return nil
	}
	session, found, err := p.Session(id)
	if err != nil || !found {
		return err
	}
	if listed, isListed := strings.CutPrefix(key, leaseListEntryKey(id, &session, "")); isListed {
		return p.purgeListEntry(id, &session, listed)
	}
	if may, err := p.mayHaveRead(session.User, session.UserRevocationCount); err != nil || !may {
		return err
	}
	if strings.HasPrefix(key[sessionKeyBytes:], packSeparator) {
		return p.rewrite(key, purgedPack)
	}
	return p.rewrite(key, purgedEncodedRecord)
}

// purgeListEntry removes one of the keys from the list of a lease, unless it is still attached.
func (p *purgeStep) purgeListEntry(id epaxos.SessionID, lease *wire.Session, key string) error {
	if key < p.from || p.end != "" && key >= p.end {
		return nil
	}
	if attached, err := p.isAttached(p.machine, id, key); err != nil || attached {
		return err
	}
	p.removeFromLeaseList(id, lease, key)
	p.putSession(id, lease)
	p.onRecordShrunk(id.Key(), 0)
	return nil
}

func (p *purgeStep) purgeKeyedRecord(key, user string) error {
	return p.rewrite(key, func(body []byte) ([]byte, error) {
		if len(body) < keyedHeaderBytes {
			return nil, errMalformedKeyedRecord
		}
		if may, err := p.mayHaveRead(user, keyedRevocationCount(body)); err != nil || !may {
			return body, err
		}
		record, err := purgedEncodedRecord(body[keyedHeaderBytes:])
		return slices.Concat(body[:keyedHeaderBytes], record), err
	})
}

// mayHaveRead reports whether a result that was recorded for a user can contain one of the purged keys. revocationCount
// is that of the user at that time. If the user has lost a right since, we do not know what it could read, and return
// true.
func (p *purgeStep) mayHaveRead(user string, revocationCount uint64) (bool, error) {
	u, err := p.User(user)
	if err != nil {
		return false, err
	}
	overlaps := func(prefix string) bool {
		return strings.HasPrefix(prefix, p.purge.Name) || strings.HasPrefix(p.purge.Name, prefix)
	}
	return u.RevocationCount != revocationCount || slices.ContainsFunc(readablePrefixes(u), overlaps), nil
}

// rewrite replaces a record or a pack.
func (p *purgeStep) rewrite(key string, purged func([]byte) ([]byte, error)) error {
	before, _, err := p.Get(epaxos.SpaceSession, key)
	if err != nil {
		return err
	}
	after, err := purged(before)
	if err != nil || bytes.Equal(before, after) {
		return err
	}
	p.Put(epaxos.SpaceSession, key, after)
	p.onRecordShrunk(key, len(before)-len(after))
	return nil
}

// purgedEncodedRecord decodes a record, applies purgedRecord to it, and encodes it again.
func purgedEncodedRecord(body []byte) ([]byte, error) {
	record, err := wire.DecodeSessionRecord(body)
	if err != nil {
		return nil, err
	}
	if purged, hasChanged := purgedRecord(record); hasChanged {
		return wire.AppendSessionRecord(nil, &purged), nil
	}
	return body, nil
}

// purgedPack applies purgedRecord to each record of a pack.
func purgedPack(pack []byte) (purged []byte, err error) {
	for offset := range byte(recordsPerPack) {
		at, end, found, err := findPacked(pack, offset)
		if err != nil {
			return nil, err
		}
		if found {
			record, _ := purgedRecord(parsePacked(pack[at:end]))
			header := packedHeader(offset, &record)
			purged = append(append(purged, header[:]...), record.Result...)
		}
	}
	return purged, nil
}

// purgedRecord returns a record without its result, or false if that certainly has no data of any key. The record still
// keeps its request from being executed again, and says whether it was applied.
func purgedRecord(record wire.SessionRecord) (wire.SessionRecord, bool) {
	result := record.Result
	if !record.Executed && len(result) > 0 {
		result = result[len(failedMark):] // all marks have one byte
	}
	if !mayHaveData(result) {
		return record, false
	}
	if record.Executed {
		return wire.SessionRecord{Executed: true, Checksum: record.Checksum, IsPurged: true}, true
	}
	return wire.SessionRecord{Checksum: record.Checksum, Result: []byte(failedMark)}, true
}
