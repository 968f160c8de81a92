package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
)

// SnapshotID identifies a Snapshot. Any client of the cluster can open it, using Client.OpenSnapshot.
type SnapshotID struct{ id wire.SnapshotID }

// IsZero reports whether id is the zero value, which identifies no snapshot.
func (id SnapshotID) IsZero() bool { return id == SnapshotID{} }

// String returns a text that ParseSnapshotID can parse.
func (id SnapshotID) String() string { return id.id.String() }

// ParseSnapshotID parses the result of SnapshotID.String.
func ParseSnapshotID(text string) (SnapshotID, error) {
	lineage, instance, _ := strings.Cut(text, "/")
	var id wire.SnapshotID
	err := id.LineageID.UnmarshalText([]byte(lineage))
	if err == nil {
		id.Instance, err = epaxos.ParseInstanceID(instance)
	}
	if err != nil {
		return SnapshotID{}, fmt.Errorf("snapshot %q: want the output of SnapshotID.String: %w", text, err)
	}
	return SnapshotID{id}, nil
}

// Snapshot is the state of the cluster at one moment. It contains every write that was acknowledged before the call to
// Client.CreateSnapshot, and no write that started after the call returned. Reads of a snapshot return the same state
// at every replica and for every page, and do not wait for other commands. It is safe for concurrent use.
//
// A replica drops the snapshot when its TTL has passed, when the replica is restarted or installs a state transfer,
// when its disk is nearly full, after it has saved 1 GiB of new data, or when Release is called. It also drops it when
// the later versions of one key take 4 MiB, or a sixteenth of its memory if the user is an administrator. Reads
// succeed as long as there is a replica with the snapshot. After that, they return ErrSnapshotGone. So does a read that
// overlaps keys that were purged after the snapshot.
//
// A Snapshot can be used as a ReadOption.
type Snapshot struct {
	client *Client
	id     SnapshotID
}

// CreateSnapshot creates a snapshot that each replica keeps for ttl, from 1 ms to SnapshotTTLMax. A replica can have at
// most 16 snapshots, and old values stay on its disk as long as a snapshot needs them.
//
// Unless the user is an administrator, the snapshot only contains the keys that the user may read at that moment.
// Reading other keys from it returns ErrSnapshotGone, even for those who have the right to.
//
// It takes as long to create a snapshot as to execute a command that interferes with all writes of its keys, and
// requires one sync on each replica. Thus, create one per report, not one per read.
func (c *Client) CreateSnapshot(ctx context.Context, ttl time.Duration) (*Snapshot, error) {
	if err := checkTTL("snapshot", ttl, SnapshotTTLMax); err != nil {
		return nil, err
	}
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: uint64(ttl.Milliseconds())}
	// If a response is lost, the retry creates a second snapshot. This does not do any harm.
	request := Request{Payload: wire.AppendControl(nil, &control), ReadOnly: true}
	reply, err := c.startOperation(ctx, request, wire.RequestControl).Wait()
	if err != nil {
		return nil, err
	}
	id, err := wire.DecodeSnapshotID(reply.Result)
	if err != nil {
		return nil, &Error{
			Code: CodeProtocol, Outcome: Applied, Replica: reply.Replica,
			Detail: "the replica returned an unreadable snapshot ID", causes: []error{err},
		}
	}
	return c.OpenSnapshot(SnapshotID{id}), nil
}

// OpenSnapshot returns an existing snapshot, which may have been created by another client. It does not send a request.
// If the snapshot is no longer available at any replica, reads return ErrSnapshotGone.
func (c *Client) OpenSnapshot(id SnapshotID) *Snapshot { return &Snapshot{client: c, id: id} }

// ID returns the ID of the snapshot, which can be passed to Client.OpenSnapshot.
func (s *Snapshot) ID() SnapshotID { return s.id }

// AtSnapshot returns an option that reads the state at a snapshot.
func AtSnapshot(id SnapshotID) ReadOption { return &Snapshot{id: id} }

func (s *Snapshot) applyRead(request *Request) { request.Snapshot = s.id }

func (s *Snapshot) applyRange(_ *wire.Op, request *Request) { s.applyRead(request) }

// Get returns the value of a key at the snapshot.
func (s *Snapshot) Get(ctx context.Context, key string) (Result, error) {
	return s.client.Get(ctx, key, s)
}

// Range reads the keys of a span at the snapshot, like Client.Range. All pages show the same moment.
func (s *Snapshot) Range(ctx context.Context, span Span, options ...RangeOption) (Page, error) {
	return s.client.Range(ctx, span, append(slices.Clip(options), s)...)
}

// Scan iterates over the keys of a span at the snapshot, like Client.Scan, but all pages show the same moment.
func (s *Snapshot) Scan(ctx context.Context, span Span, options ...RangeOption) iter.Seq2[Pair, error] {
	return s.client.Scan(ctx, span, append(slices.Clip(options), s)...)
}

// Txn returns a transaction that reads at the snapshot. It must not write.
func (s *Snapshot) Txn(ctx context.Context) *Txn {
	t := s.client.Txn(ctx)
	t.snapshot = s
	return t
}

// Query sends a read-only payload to the state machine as it was at the snapshot.
func (s *Snapshot) Query(ctx context.Context, payload []byte) (Reply, error) {
	return s.client.Raw().Query(ctx, payload, s)
}

// Save writes the state of the snapshot to w as a backup, which `epaxos snapshot verify` and `restore` can read. It
// works for any state machine. The snapshot is kept as long as Save is running. If a replica fails, Save continues at
// another one. The only useful option is AtReplica, which makes Save read from a single replica.
//
// Save fails with ErrSnapshotGone, before it writes anything, if there was a purge since the snapshot: create another
// one. A purge does not end a Save that has begun.
//
// Save fails with CodeWrongBackup if the entries do not have the checksum of the state. What it has written then lacks
// the end of a backup, so it can neither be verified nor restored.
func (s *Snapshot) Save(ctx context.Context, w io.Writer, options ...ReadOption) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.extendLoop(ctx)
	}()
	defer func() {
		cancel()
		<-done
	}()
	request := Request{ReadOnly: true}.With(options...)
	s.applyRead(&request)
	return s.client.saveParts(ctx, w, request, wire.RequestSnapshotPart)
}

// saveParts reads one part after the other, and writes them as a backup. request asks for the first one.
func (c *Client) saveParts(ctx context.Context, w io.Writer, request Request, kind wire.RequestKind) error {
	file := backup.NewWriter(w)
	for {
		reply, err := c.readPart(ctx, request, kind)
		if err != nil {
			return err
		}
		part, err := file.Add(reply.Result)
		switch {
		case err != nil:
			return fmt.Errorf("epaxos: save a backup: %w", err)
		case part.Last:
			return file.Finish()
		case len(part.End()) == 0:
			return protocolError(reply.Replica, errors.New("an empty part of a snapshot"))
		case kind == wire.RequestStaleBackupPart:
			request.Replica = reply.Replica // no other one has this state
		}
		request.Payload = part.End()
		request.backupChecksum += backup.EntriesChecksum(part.Entries)
		request.backupChecksum += reply.omittedChecksum
	}
}

func (c *Client) readPart(ctx context.Context, request Request, kind wire.RequestKind) (Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, partReadTimeout)
	defer cancel()
	return c.startOperation(ctx, request, kind).Wait()
}

// partReadTimeout is how long Save tries to read a part from any replica.
const partReadTimeout = time.Minute

// ttlWhileSaving is the TTL with which Save repeatedly extends its snapshot.
const ttlWhileSaving = time.Minute

// extendLoop extends the snapshot until ctx ends. Errors are ignored, because reads return them if they matter.
func (s *Snapshot) extendLoop(ctx context.Context) {
	for ctx.Err() == nil {
		_ = s.Extend(ctx, ttlWhileSaving)
		select {
		case <-ctx.Done():
		case <-time.After(ttlWhileSaving / 6):
		}
	}
}

// Extend makes all replicas that still have the snapshot keep it for at least ttl from now. That of an
// administrator is also kept for another 1 GiB of new data. If no replica confirms this within 2 s, an error is
// returned.
func (s *Snapshot) Extend(ctx context.Context, ttl time.Duration) error {
	if err := checkTTL("snapshot", ttl, SnapshotTTLMax); err != nil {
		return err
	}
	if extended, err := s.setTTLAtVoters(ctx, ttl); extended == 0 {
		return err
	}
	return nil
}

// Release drops the snapshot at all replicas. It waits for at most 2 s. If some replicas did not respond, they are
// listed in the error, and drop the snapshot when its TTL has passed.
func (s *Snapshot) Release(ctx context.Context) error {
	_, err := s.setTTLAtVoters(ctx, 0)
	return err
}

// extendTimeout limits how long to wait for a replica to extend or drop a snapshot.
const extendTimeout = 2 * time.Second

// setTTLAtVoters requests that all voters keep the snapshot for ttl, or drop it if ttl is 0. It returns the number of
// voters that have done so, and the joined errors of the other voters.
func (s *Snapshot) setTTLAtVoters(ctx context.Context, ttl time.Duration) (extended int, failed error) {
	ctx, cancel := context.WithTimeout(ctx, extendTimeout)
	defer cancel()
	x := wire.SnapshotExtension{Snapshot: s.id.id, TTLMillis: uint64(ttl.Milliseconds())}
	payload := wire.AppendSnapshotExtension(nil, x)
	var futures []*Future
	for _, replica := range s.client.pool.voters() {
		request := Request{Payload: payload, ReadOnly: true, Replica: replica}
		futures = append(futures, s.client.startOperation(ctx, request, wire.RequestExtendSnapshot))
	}
	for _, f := range futures {
		if _, err := f.Wait(); err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		extended++
	}
	return extended, failed
}

// snapshotConnectTimeout is how long a read waits for another replica to connect if its snapshot is not available at
// any connected replica.
const snapshotConnectTimeout = 500 * time.Millisecond

// retrySnapshotRead sends a read to a different replica that may have its snapshot.
func (c *Client) retrySnapshotRead(f *Future, refusal *Error) {
	if f.request.Replica != 0 {
		refusal.Outcome, refusal.Retryable = NotApplied, false
		f.finish(stateSent, Reply{}, refusal)
		return
	}
	if !f.state.CompareAndSwap(stateSent, stateQueued) {
		return
	}
	f.lastRefusal.Store(refusal)
	f.replicasLackingSnapshot = append(f.replicasLackingSnapshot, refusal.Replica)
	switch connected, exist := c.pool.hasUntriedVoters(f.replicasLackingSnapshot); {
	case connected:
		c.route(f)
	case !exist:
		c.failSnapshotRead(f)
	default:
		f.allLackSnapshot, f.retryAt = true, time.Now().Add(snapshotConnectTimeout)
		c.enqueueWaiting(f)
	}
}

// failSnapshotRead fails a read because its snapshot is not available at any replica.
func (c *Client) failSnapshotRead(f *Future) {
	f.fail(CodeSnapshotGone,
		fmt.Sprintf("snapshot %v: replicas %d do not have it any more", f.request.Snapshot, f.replicasLackingSnapshot))
}
