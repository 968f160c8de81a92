package server

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The requests that name a snapshot: to keep it longer, and to read a part of it for a backup (rules Q5 and Q6). A
// backup can be far larger than a response, so a client asks for one part after another, each time with the last key
// that it has, and the checksum of its entries so far. The replica keeps nothing between two parts.

// parseSnapshotID decodes a snapshot ID and returns the instance that created the snapshot. It fails if the snapshot
// belongs to another lineage.
func (s *Server) parseSnapshotID(name []byte) (epaxos.InstanceID, error) {
	snapshot, err := wire.DecodeSnapshotID(name)
	if err != nil {
		return epaxos.InstanceID{}, fmt.Errorf("invalid snapshot ID: %w", err)
	}
	return snapshot.Instance, s.checkLineage(snapshot)
}

func (s *Server) checkLineage(snapshot wire.SnapshotID) error {
	if snapshot.LineageID != s.published.status.Load().Members.LineageID {
		return fmt.Errorf("the snapshot: %w", replica.ErrOtherLineage)
	}
	return nil
}

// extendSnapshot changes how long this replica keeps a snapshot.
func (s *Server) extendSnapshot(req *request) error {
	x, err := wire.DecodeSnapshotExtension(req.Payload)
	if err == nil {
		err = s.checkLineage(x.Snapshot)
	}
	if err != nil {
		return wrapInvalid(err)
	}
	s.submitInspection(req, func(l *loop) ([]byte, error) {
		if err := l.node.CheckSnapshotOwner(req.User, x.Snapshot.Instance); err != nil {
			return nil, err
		}
		return nil, l.node.ExtendSnapshot(l.now(), x.Snapshot.Instance, time.Duration(x.TTLMillis)*time.Millisecond)
	})
	return nil
}

// submitSnapshotPart reads the part of a snapshot that follows the key in the payload. Since the parts are the same on
// all replicas, a client can continue at another one.
func (s *Server) submitSnapshotPart(req *request, r *gateway.Request) (err error) {
	if req.Snapshot, err = s.parseSnapshotID(r.Token); err != nil {
		return wrapInvalid(err)
	}
	req.kind = kindRead
	req.Consistency = wire.SnapshotConsistency
	req.isSnapshotPart = true
	req.backupChecksum = r.BackupChecksum
	req.ticket = cheapestTicket(r.User, admission.LaneLocal)
	s.inbox.enqueue(req)
	return nil
}

// snapshotPartBytes is the size of the keys and values in one part, unless a single one is larger. Each entry of the
// store fits into a frame.
const snapshotPartBytes = 384 << 10

var errPartFull = errors.New("the part is full")

var errBackupChecksum = wire.Refuse(wire.CodeWrongBackup, "its entries do not have the checksum of the state, so a "+
	"replica that has sent them has wrong data: run `epaxos check`, and save the backup from another replica")

// readSnapshotPart returns the encoded part of a state that follows the key of a request. The first part also contains
// information about the cluster. The last part is only returned if the whole backup has stateChecksum (rule S13).
func (l *loop) readSnapshotPart(state storage.Reader, stateChecksum uint64, req *request) ([]byte, error) {
	after := req.Payload
	var part wire.SnapshotPart
	if len(after) == 0 {
		members, err := replica.MembersAt(state, l.dir.Record.Plan.Members.Members)
		if err != nil {
			return nil, err
		}
		part.Header = &wire.SnapshotHeader{Cluster: l.dir.Identity.Cluster, Members: members}
	}
	var err error
	if part.Entries, part.Last, err = readSnapshotEntries(state, after); err != nil {
		return nil, err
	}
	knowsEarlierParts := len(after) == 0 || req.backupChecksum != 0
	if part.Last && knowsEarlierParts && req.backupChecksum+backup.EntriesChecksum(part.Entries) != stateChecksum {
		l.stateVerifier.request("a backup")
		return nil, errBackupChecksum
	}
	return wire.AppendSnapshotPart(nil, &part), nil
}

// readSnapshotEntries returns the entries of the part that follows a key, or of the first part if the key is empty.
func readSnapshotEntries(state storage.Reader, after []byte) (entries []wire.SnapshotEntry, isLast bool, err error) {
	var from []byte
	if len(after) > 0 {
		from = append(slices.Clip(after), 0)
	}
	bytes := 0
	err = storage.ScanValues(state, from, nil, func(key, value []byte) error {
		size := len(key) + len(value)
		if bytes > 0 && bytes+size > snapshotPartBytes {
			return errPartFull
		}
		bytes += size
		entries = append(entries, wire.SnapshotEntry{Key: slices.Clone(key), Value: slices.Clone(value)})
		return nil
	})
	if errors.Is(err, errPartFull) {
		return entries, false, nil
	}
	return entries, true, err
}
