package server

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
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
	s.enqueueBackupPart(req, r)
	return nil
}

// submitStaleBackupPart is like submitSnapshotPart, for the state of this replica (rule Q11).
func (s *Server) submitStaleBackupPart(req *request, r *gateway.Request) error {
	if len(r.Token) == 8 {
		req.StaleBackup = binary.BigEndian.Uint64(r.Token)
	}
	if req.StaleBackup == 0 {
		return wrapInvalid(errors.New("the part of a stale backup lacks the number of its backup"))
	}
	req.Snapshot = snapshots.StaleID
	s.enqueueBackupPart(req, r)
	return nil
}

func (s *Server) enqueueBackupPart(req *request, r *gateway.Request) {
	req.kind = kindRead
	req.Consistency = wire.SnapshotConsistency
	req.isSnapshotPart = true
	req.backupChecksum = r.BackupChecksum
	req.ticket = cheapestTicket(r.User, admission.LaneLocal)
	s.inbox.enqueue(req)
}

// snapshotPartBytes is the size of the keys and values in one part, unless a single one is larger. Each entry of the
// store fits into a frame.
const snapshotPartBytes = 384 << 10

var errPartFull = errors.New("the part is full")

var errBackupChecksum = wire.Refuse(wire.CodeWrongBackup, "its entries do not have the checksum of the state, so a "+
	"replica that has sent them has wrong data: run `epaxos check`, and save the backup from another replica")

// readSnapshotPart returns the encoded part of a state that follows the key of a request. The first part also contains
// information about the cluster. The last part is only returned if the whole backup has the checksum of the state
// (rule S13).
func (l *loop) readSnapshotPart(saved storage.Reader, savedChecksum uint64, req *request) (_ []byte, err error) {
	after := req.Payload
	var part wire.SnapshotPart
	if len(after) == 0 {
		if part.Header, err = l.backupHeader(saved, req.staleState); err != nil {
			return nil, err
		}
	}
	var unsaved state.Unsaved
	if req.staleState != nil {
		unsaved = req.staleState.Unsaved
	}
	if part.Entries, part.Last, err = readSnapshotEntries(saved, unsaved, after); err != nil {
		return nil, err
	}
	if !part.Last {
		return wire.AppendSnapshotPart(nil, &part), nil
	}
	checksum, err := unsaved.Checksum(saved, savedChecksum)
	if err != nil {
		return nil, err
	}
	knowsEarlierParts := len(after) == 0 || req.backupChecksum != 0
	if knowsEarlierParts && req.backupChecksum+backup.EntriesChecksum(part.Entries) != checksum {
		l.stateVerifier.request("a backup")
		return nil, errBackupChecksum
	}
	l.log.Info("a backup was sent", "user", req.User, "client", req.client, "stale", req.staleState != nil)
	return wire.AppendSnapshotPart(nil, &part), nil
}

// backupHeader returns the header of a backup. stale is nil if a quorum has agreed on the state.
func (l *loop) backupHeader(saved storage.Reader, stale *snapshots.StaleState) (_ *wire.SnapshotHeader, err error) {
	header := &wire.SnapshotHeader{Cluster: l.dir.Identity.Cluster}
	if stale != nil {
		header.Members = stale.Members
		header.IsStale, header.StateUnixMillis = true, stale.UnixMillis
		return header, nil
	}
	header.Members, err = replica.MembersAt(saved, l.dir.Record.Plan.Members.Members)
	return header, err
}

// readSnapshotEntries returns the entries of the part that follows a key, or of the first part if the key is empty.
func readSnapshotEntries(
	saved storage.Reader, unsaved state.Unsaved, after []byte,
) (entries []wire.SnapshotEntry, isLast bool, err error) {
	var from []byte
	if len(after) > 0 {
		from = append(slices.Clip(after), 0)
	}
	bytes := 0
	err = unsaved.ScanValues(saved, from, func(key, value []byte) error {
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
