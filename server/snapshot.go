package server

import (
	"encoding/binary"
	"errors"
	"fmt"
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

var errBackupChecksum = wire.Refuse(wire.CodeWrongBackup, "its entries do not have the checksum of the state, so a "+
	"replica that has sent them has wrong data: run `epaxos check`, and save the backup from another replica")

// readSnapshotPart sets the part of a state that follows the key of a request as the result. The first part also
// contains information about the cluster. The last part is only returned if the whole backup, with what it omits, has
// the checksum of the state (rule S13).
func (l *loop) readSnapshotPart(
	saved storage.Reader, savedChecksum uint64, req *request, reply *wire.ClientResponse,
) error {
	header, err := l.backupHeader(saved, req.staleState)
	if err != nil {
		return err
	}
	source := state.BackupSource{Saved: saved, Machine: l.machine, Format: header.Members.Format}
	if req.staleState != nil {
		source.Unsaved = req.staleState.Unsaved
	}
	part, omitted, err := source.Part(req.Payload)
	if err != nil {
		return err
	}
	isFirst := len(req.Payload) == 0
	if isFirst {
		part.Header = header
	}
	if part.Last {
		checksum, err := source.Unsaved.Checksum(saved, savedChecksum)
		if err != nil {
			return err
		}
		knowsEarlierParts := isFirst || req.backupChecksum != 0
		if knowsEarlierParts && req.backupChecksum+backup.EntriesChecksum(part.Entries)+omitted != checksum {
			l.stateVerifier.request("a backup")
			return errBackupChecksum
		}
		attrs := append(auditAttrs(auditAct, req, "save a backup"), "stale", req.staleState != nil)
		l.actLog.Info("a backup was sent", attrs...)
	}
	reply.Result, reply.OmittedChecksum = wire.AppendSnapshotPart(nil, &part), omitted
	return nil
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
