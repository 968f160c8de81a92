package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/loglimit"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// The way out if the quorum is lost for good: the directories that are left become a backup, for Form. This file opens
// private copies of them, has package replica merge these, and writes the result. merge_report.go says what it lacks
// (section Z of docs/internals/protocol).

// MergeOptions configures Merge. Dirs is required.
type MergeOptions struct {
	Dirs []string // data directories of stopped replicas of one cluster, voters or learners
	// TLS has the certificate of a user, as package profile loads it. Merge needs it to ask whether members still run. It
	// asks at their last known addresses, and at Endpoints.
	TLS       *tls.Config
	Endpoints []string
	Progress  func(text string) // is told each step; may be nil
}

// Merged is the state of several data directories together.
type Merged struct {
	Report MergeReport

	header  wire.SnapshotHeader
	store   storage.Store // has the result
	machine *state.Machine
	scratch string    // contains the copies
	copies  []*Server // which only have their directories and stores
}

// ErrCannotMerge means that Merge cannot combine these directories, but perhaps some of them.
var ErrCannotMerge = replica.ErrCannotMerge

// ErrHasQuorum means that the cluster still works, so that a merge would lack its later writes.
var ErrHasQuorum = errors.New("the cluster still has a quorum")

// Merge combines the directories of stopped replicas. The result has every write that one of them has executed. It may
// lack others that clients have got an acknowledgement for, so read its Report before you call WriteBackup.
//
// Merge only reads the directories. It works on copies in os.TempDir, which Close removes. machine must be the state
// machine of the cluster.
func Merge(ctx context.Context, o MergeOptions, machine execution.StateMachine) (*Merged, error) {
	if len(o.Dirs) == 0 {
		return nil, errors.New("merge directories: Dirs is required")
	}
	if err := backup.CheckOutsideOf(o.Dirs, os.TempDir()); err != nil {
		return nil, fmt.Errorf("%w: set TMPDIR to another directory", err)
	}
	scratch, err := os.MkdirTemp("", "epaxos-merge-")
	if err != nil {
		return nil, fmt.Errorf("%w: set TMPDIR to a directory with room for copies of the data directories", err)
	}
	m := &Merged{machine: state.NewMachine(machine), scratch: scratch}
	o.Progress = serializeReports(o.Progress)
	if err := m.merge(ctx, o); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

func (m *Merged) merge(ctx context.Context, o MergeOptions) error {
	var disks []replica.Disk
	for _, dir := range o.Dirs {
		o.Progress("reading " + dir)
		s, err := m.openCopy(ctx, dir)
		if err != nil {
			return err
		}
		if first := m.copies[0]; s.dir.Identity.Cluster != first.dir.Identity.Cluster {
			return fmt.Errorf("%w: %s and %s belong to different clusters", ErrCannotMerge, o.Dirs[0], dir)
		}
		config := s.nodeConfig(s.store)
		config.Journal = replica.JournalConfig{}
		disks = append(disks, replica.Disk{Name: fmt.Sprintf("%s (%s)", s.dir.Record.Name, dir), Config: config})
	}
	merged, err := replica.Merge(disks)
	if err != nil {
		return err
	}
	m.store = merged.Store
	m.header = wire.SnapshotHeader{
		Cluster: m.copies[0].dir.Identity.Cluster, Members: merged.Members,
		IsStale: true, StateUnixMillis: uint64(merged.NewestRequestAt.Milliseconds()),
	}
	m.Report = newMergeReport(merged, func(id epaxos.ReplicaID) bool {
		return slices.ContainsFunc(m.copies, func(s *Server) bool { return s.id == id })
	})
	return m.Report.askMembers(ctx, &o, &m.header)
}

// openCopy opens the store in a new copy of a data directory.
func (m *Merged) openCopy(ctx context.Context, dir string) (*Server, error) {
	config := DefaultConfig()
	config.Dir, config.Journal = filepath.Join(m.scratch, strconv.Itoa(len(m.copies))), Journal{}
	config.setDefaults()
	err := diskstore.Duplicate(ctx, dir, config.Dir)
	switch {
	case errors.Is(err, ErrNoSpace):
		return nil, fmt.Errorf("copy %s: %w, or set TMPDIR to a directory with room for copies of all data directories",
			dir, err)
	case errors.Is(err, ErrRetired):
		reason, _, _ := diskstore.Retired(dir)
		return nil, fmt.Errorf("%s: %w, and its data cannot be trusted: %s: leave it out", dir, ErrRetired, reason)
	case err != nil:
		return nil, err
	}
	s := &Server{clock: &clock{time.Now()}, config: config, machine: m.machine, log: loglimit.New(config.Logger)}
	if err := s.openWithoutCertificate(); err != nil {
		return nil, fmt.Errorf("read a copy of %s: %w", dir, err)
	}
	m.copies = append(m.copies, s)
	return s, nil
}

// openWithoutCertificate opens the directory and the store of a replica that does not run.
func (s *Server) openWithoutCertificate() error {
	id, err := diskstore.ReadIdentity(s.config.Dir)
	if err != nil {
		return err
	}
	if s.dir, err = forming.OpenDirectory(s.config.Dir, id.Cluster); err != nil {
		return err
	}
	if err := s.dir.Unlock(); err != nil {
		return err
	}
	s.id = s.dir.Record.Replica
	if s.id == 0 {
		return fmt.Errorf("%w: its replica has never been a member: leave it out", ErrEmpty)
	}
	s.store, err = s.openStore()
	return err
}

// WriteBackup writes the merged state as a backup, which is marked as possibly stale.
func (m *Merged) WriteBackup(ctx context.Context, to io.Writer) error {
	w := backup.NewWriter(to)
	source := state.BackupSource{Saved: m.store, Machine: m.machine, Format: wire.Format} // no other program takes part
	var checksum uint64
	for after := []byte(nil); ; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		part, omitted, err := source.Part(after)
		if err != nil {
			return fmt.Errorf("read the merged state: %w", err)
		}
		if after == nil {
			part.Header = &m.header
		}
		after = part.End()
		checksum += backup.EntriesChecksum(part.Entries) + omitted
		if part.Last && checksum != m.store.Checksum() { // rule S13
			return fmt.Errorf("%w: the merged state does not have its checksum", ErrDamaged)
		}
		if _, err := w.Add(wire.AppendSnapshotPart(nil, &part)); err != nil {
			return err
		}
		if part.Last {
			return w.Finish()
		}
	}
}

// Close removes the copies of the directories.
func (m *Merged) Close() error {
	for _, s := range m.copies {
		_ = s.store.Close() // nothing reads its files again
	}
	return os.RemoveAll(m.scratch)
}
