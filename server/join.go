package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/forming"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/loglimit"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/transport"
)

// What a replica does while its directory is empty. It must not form a cluster by itself: after a lost disk, that would
// create a second one, or let it vote again under its old ID. So it gets a new incarnation, announces itself, and waits
// until an administrator forms a cluster with it, or a running cluster adds it.

// Join waits until the replica is a member of a cluster, so that it can be opened. If its directory already belongs to
// a member, Join returns at once. If the directory is empty or missing, Join creates a new replica in it, which never
// has the ID of an earlier one. That replica waits until Form includes it, or until the cluster at the addresses of
// Config.Join adds it (see clients.Admin.AddMember and ReplaceMember).
//
// Each time the reason for waiting changes, it is logged and passed to report, which may be nil. The reason says what
// to do. If ctx ends first, its error is returned, and a later call continues. Join does not close Config.Conn.
func Join(ctx context.Context, config Config, report func(reason string)) error {
	config.setDefaults()
	credential, err := config.loadCredential()
	if err != nil {
		return err
	}
	dir, err := config.openOrCreateDirectory(credential)
	if err != nil {
		return err
	}
	defer dir.Unlock() //nolint:errcheck // nothing is written to the lock
	if dir.Record.Replica != 0 {
		return nil
	}
	if err := dir.RemovePartialBackups(); err != nil {
		return err
	}
	conn, err := config.listen()
	if err != nil {
		return err
	}
	if config.Conn == nil {
		defer conn.Close()
	}
	w := &waitingReplica{
		config: config, credential: credential, incarnation: dir.Identity.Incarnation, dir: dir, report: report,
		log: loglimit.New(config.Logger).With("name", credential.Name.Replica),
	}
	ctx, w.finish = context.WithCancelCause(ctx)
	defer w.finish(nil)
	port, err := transport.OpenPort(conn, credential, w.handleRPC, w.log)
	if err != nil {
		return err
	}
	w.announceUntilMember(ctx, port.SendRPC, port.PeerDialed())
	err = port.Close() // it waits for the handlers, so nothing changes any more
	if err = errors.Join(err, w.saveErr); err != nil || dir.Record.Replica != 0 {
		return err
	}
	return context.Cause(ctx)
}

// openOrCreateDirectory opens the data directory. If it is empty, it creates a new incarnation there (rule J1).
func (c *Config) openOrCreateDirectory(credential *identity.Credential) (*forming.Directory, error) {
	dir, err := c.openDirectory(credential)
	if err == nil && dir.Record.Replica == 0 && len(c.Join) == 0 {
		return nil, errors.Join(fmt.Errorf("%w: %s belongs to no member yet", ErrEmpty, c.Dir), dir.Unlock())
	}
	if !errors.Is(err, ErrEmpty) || len(c.Join) == 0 {
		return dir, err
	}
	id := diskstore.Identity{Cluster: credential.Name.ClusterID()}
	if id.Incarnation, err = identity.NewIncarnation(); err != nil {
		return nil, err
	}
	if err := diskstore.Create(diskstore.Options{Dir: c.Dir, Identity: id}); err != nil {
		return nil, err
	}
	return c.openDirectory(credential)
}

// openDirectory locks the data directory. If it belongs to a member, that must have the name in the certificate.
func (c *Config) openDirectory(credential *identity.Credential) (*forming.Directory, error) {
	dir, err := forming.OpenDirectory(c.Dir, credential.Name.ClusterID())
	if err != nil {
		return nil, c.markDirIfUnusable(err)
	}
	if r := dir.Record; r.Replica != 0 && r.Name != credential.Name.Replica {
		return nil, errors.Join(fmt.Errorf("open %s: %w: it belongs to %s, but the certificate in %s to %s", c.Dir,
			ErrForeign, r.Name, c.CertFile, credential.Name.Replica), dir.Unlock())
	}
	return dir, nil
}

// baseDescription returns the part of a replica's description that does not depend on whether it is a member.
func (c *Config) baseDescription(incarnation uint64) forming.Description {
	return forming.Description{
		Incarnation: incarnation, Advertise: c.Advertise, Join: c.Join, FormatMax: c.formatMax(), Time: time.Now(),
	}
}

// waitingReplica is a replica that has no ID yet.
type waitingReplica struct {
	config      Config
	credential  *identity.Credential
	incarnation uint64
	log         *slog.Logger
	report      func(reason string)
	finish      context.CancelCauseFunc // ends poll

	mu      sync.Mutex
	dir     *forming.Directory
	saveErr error // after an error, nothing more is saved
}

// announceUntilMember announces the replica and looks for members that include it, until ctx ends. It looks at once if
// a member has dialed it.
func (w *waitingReplica) announceUntilMember(
	ctx context.Context, sender forming.RPCSender, peerDialed <-chan struct{},
) {
	self := forming.Candidate{
		Name: w.credential.Name.Replica, Incarnation: w.incarnation, Addr: w.config.Advertise,
		AutoReplace: w.config.AutoReplace, FormatMax: w.config.formatMax(),
	}
	last := ""
	setReason := func(reason string) {
		if reason == last || ctx.Err() != nil {
			return
		}
		last = reason
		w.log.Warn("the replica is not a member yet", "reason", reason)
		if w.report != nil {
			w.report(reason)
		}
	}
	setReason("its directory is new, so it asks the replicas of --join")
	for {
		survey, reason := sender.Announce(ctx, w.config.Join, self)
		for _, d := range survey {
			adopt := func(r forming.Record) (forming.Record, error) { return r.JoinIfListed(w.incarnation, d) }
			if err := w.updateRecord(adopt); err != nil {
				reason = err.Error()
			}
		}
		setReason(reason)
		if !sleepAbout(ctx, w.config.Timing.Suspect, peerDialed) {
			return
		}
	}
}

// sleepAbout waits for a random time with this average, or for wake, which may be nil. It returns false if ctx ends
// first.
func sleepAbout(ctx context.Context, average time.Duration, wake <-chan struct{}) bool {
	select {
	case <-ctx.Done():
		return false
	case <-wake:
		return true
	case <-time.After(average/2 + rand.N(average+1)):
		return true
	}
}

// updateRecord changes the record and saves it. It ends the waiting if the replica has become a member, or if the disk
// fails.
func (w *waitingReplica) updateRecord(change func(forming.Record) (forming.Record, error)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.saveErr != nil {
		return w.saveErr
	}
	next, err := change(w.dir.Record)
	if err != nil || next.Plan == w.dir.Record.Plan && next.Replica == w.dir.Record.Replica {
		return err
	}
	w.saveErr = w.dir.Save(next)
	if w.saveErr != nil || next.Replica != 0 {
		w.finish(w.saveErr)
	}
	if w.saveErr == nil && next.Replica != 0 {
		w.log.Info("the replica has become a member", "replica", next.Replica, "history", next.Plan.Members.LineageID)
	}
	return w.saveErr
}

// handleRPC implements transport.RPCHandler.
func (w *waitingReplica) handleRPC(rpc *transport.IncomingRPC) []byte {
	var response forming.Response
	if err := w.serveRPC(rpc); err != nil {
		response.Refusal = err.Error()
	}
	response.Description = w.config.baseDescription(w.incarnation)
	response.Description.SetRecord(w.record())
	return response.Encode()
}

func (w *waitingReplica) record() forming.Record {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dir.Record
}

func (w *waitingReplica) serveRPC(rpc *transport.IncomingRPC) error {
	admin := w.config.adminUser()
	request, rest, err := forming.ReadRequest(rpc, rpc.Caller.Client == admin)
	switch {
	case err != nil:
		return err
	case rpc.Caller.IsReplica() && (request.Kind == forming.KindDescribe || request.Kind == forming.KindAnnounce):
		return nil
	case rpc.Caller.Client != admin:
		w.log.Warn("a request was denied", auditKey, auditDenial, "user", rpc.Caller, "client", rpc.Addr,
			"operation", "form the cluster")
		return fmt.Errorf("only the user %s may form a cluster, and this is %s: use that certificate, or start the "+
			"replicas with another --admin-user", admin, rpc.Caller)
	case request.Plan != nil && request.Plan.Admin != admin:
		return errors.New("the plan of the cluster does not name its administrator: run this version of epaxos")
	case request.Kind == forming.KindActivate:
		return w.updateRecord(func(r forming.Record) (forming.Record, error) {
			return r.Activate(w.incarnation, request.Plan)
		})
	case request.Kind != forming.KindPrepare:
		return nil
	}
	if digest := request.Plan.Backup; digest != "" {
		if _, err := w.record().Prepare(w.incarnation, request.Plan); err != nil {
			return err // before the backup takes time and disk space
		}
		if err := errors.Join(rpc.RemoveDeadline(), forming.ReceiveBackup(w.config.Dir, digest, rest)); err != nil {
			return err
		}
	}
	return w.updateRecord(func(r forming.Record) (forming.Record, error) { return r.Prepare(w.incarnation, request.Plan) })
}
