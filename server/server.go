package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/replica/ttl"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/transport"
)

// Server is a running replica. Its methods are safe for concurrent use.
type Server struct {
	config  Config
	machine execution.StateMachine
	logKey  [32]byte // authenticates what this replica says about its log
	log     *slog.Logger
	started time.Time

	store   *diskstore.Store
	node    *replica.Node // owned by the event loop
	host    *transport.Host
	gateway *gateway.Gateway
	inbox   *inbox
	calls   callTable
	outbox  outbox

	credential *identity.Credential
	congested  atomic.Bool // whether requests wait for this replica
	queries    *queryPool
	scheduler  scheduler        // owned by the event loop
	published  publishedMembers // owned by the event loop
	draining   atomic.Bool      // set by Drain

	backgroundErr error                              // an error of another goroutine; owned by the event loop
	lagging       map[epaxos.ReplicaID]*laggingVoter // owned by the event loop
	scrubs        atomic.Uint64                      // number of finished scrubs
	lastScrubEnd  atomic.Int64                       // end of the last scrub, on the replica's clock

	malformedFrames atomic.Uint64 // malformed frames from peers

	status      atomic.Pointer[Status]
	users       atomic.Pointer[userTable]
	latency     latency
	phases      phaseHistograms
	slowLog     slowLog        // owned by the event loop
	busyKeys    busyKeyCounter // owned by the event loop
	lastTurnEnd time.Duration  // end of the last turn; owned by the event loop
	stallMeter  stallMeter
	lastStall   stall // the last one; owned by the event loop
	failures    *prometheus.CounterVec
	cancel      context.CancelFunc
	tasks       sync.WaitGroup // goroutines that serve clients or scrub
	stop        chan stopMode
	done        chan struct{}
	err         error // set before done is closed
	stopOnce    sync.Once
}

// stopMode determines how a replica stops.
type stopMode uint8

const (
	stopClean stopMode = iota + 1 // save everything that is in memory
	stopAbrupt
)

var errWrongReplica = errors.New("the hello and the certificate name different replicas: make sure that replica, " +
	"tls.cert and dir in its configuration belong to the same replica")

// Open starts a replica with its data directory. It returns when the directory has been read and the port is open.
// The replica has joined the cluster when Status.Admitted is true. The state machine must be the one that was used to
// write the directory. The same process can run several replicas.
func Open(config Config, machine execution.StateMachine) (*Server, error) {
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	if err := config.checkInitialMembers(); err != nil {
		return nil, err
	}
	s := &Server{
		config: config, machine: machine,
		log: slog.New(limitLog(config.Logger.Handler())).With("replica", config.Replica), started: time.Now(),
		latency: newLatency(), phases: newPhaseHistograms(), failures: newFailures(),
		inbox: newInbox(), queries: newQueryPool(config.memoryLimits().clients),
		stop: make(chan stopMode, 1), done: make(chan struct{}),
	}
	var err error
	if s.credential, err = config.credential(); err != nil {
		return nil, err
	}
	if s.logKey, err = s.credential.Secret("log positions"); err != nil {
		return nil, err
	}
	s.scheduler = newScheduler(config.memoryLimits().commands, s.callCost)
	s.calls.open = map[epaxos.ProposalID]*call{}
	if s.config.Trace == nil && s.log.Enabled(context.Background(), slog.LevelDebug) {
		s.config.Trace = func(line string) { s.log.Debug(line) }
	}
	if err := s.openNode(); err != nil {
		return nil, err
	}
	if err := s.openNetwork(); err != nil {
		return nil, errors.Join(err, s.store.Close())
	}
	return s, nil
}

func (s *Server) openNode() error {
	store, err := diskstore.Open(s.config.storeOptions())
	if err != nil {
		return s.retireIfDamaged(err)
	}
	s.store = store
	s.node, err = replica.New(s.nodeConfig(store))
	if err != nil {
		return s.retireIfDamaged(errors.Join(fmt.Errorf("replay %s: %w", s.config.Dir, err), store.Close()))
	}
	members, role := s.node.Members()
	if role == replica.Removed && store.Held() == 0 { // otherwise a member may still need its state to enter the epoch
		return errors.Join(fmt.Errorf("%w: it is not a member in epoch %d", ErrRemoved, members.Epoch), store.Close())
	}
	if err := s.publishUsers(); err != nil {
		return s.retireIfDamaged(errors.Join(err, store.Close()))
	}
	s.recordMembers(0, members, role)
	return nil
}

func (s *Server) nodeConfig(store *diskstore.Store) replica.Config {
	memory := s.config.memoryLimits()
	c := replica.Config{
		ID: s.config.Replica, Incarnation: s.config.Incarnation, Key: s.logKey, Cluster: s.config.Cluster,
		Members: s.config.initialMembers, NewCore: s.newCore,
		Store: store, Machine: s.machine, WriteBack: s.config.Timing.WriteBack, Trace: s.config.Trace,
		FormatMax: s.config.formatMax(), Transfer: replica.TransferConfig{BytesPerSecond: s.config.TransferRate},
		Awaited: s.calls.awaited, ComparePeriod: s.config.ComparePeriod,
		Expiry: ttl.Config{Bytes: memory.timers}, CacheBytes: memory.cache,
		Watches:      replica.WatchConfig{JournalBytes: memory.journal, PollsMax: s.config.Watches},
		ReserveBytes: cmp.Or(s.config.FreeReserveBytes, diskstore.FreeReserveBytesDefault),
	}
	if s.config.adapt != nil {
		s.config.adapt(&c)
	}
	return c
}

// newCore creates the protocol state of an epoch.
func (s *Server) newCore(m epaxos.Membership) (*epaxos.Replica, error) {
	limits := s.config.Limits
	limits.Queue *= 2 // the gateway divides one half between users, and forwarded requests may take the other
	return epaxos.New(epaxos.Config{
		ID: s.config.Replica, Membership: m, Index: deps.New(m.N()),
		Rand:   rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
		Limits: limits, Timing: s.config.Timing.Core,
	})
}

func (s *Server) openNetwork() error {
	members, err := s.identities()
	if err != nil {
		return err
	}
	resetKey, err := s.credential.Secret("stateless resets")
	if err != nil {
		return err
	}
	conn, err := s.config.listen()
	if err != nil {
		return err
	}
	s.outbox.init(s)
	s.publishStatus()
	memory := s.config.memoryLimits()
	s.gateway = gateway.New(gateway.Config{
		Proposer: proposer{s}, Authorize: s.authorize, Cluster: s.config.Cluster, Replica: s.config.Replica,
		History: s.status.Load().Members.History,
		Status:  s.statusJSON, Log: s.log, OpenPerConnMax: s.config.ClientRequests,
		Admin: s.isAdmin, OpenMax: s.config.Limits.Queue, WatchesMax: s.config.Watches,
		Congested: s.congested.Load, Refused: s.countFailure,
		RequestsMax: memory.clients, UnsentMax: memory.clients,
		ConnsMax: memory.connections / gateway.ConnBytes, WindowsMax: memory.windows,
	})
	go s.eventLoop()
	s.host, err = transport.NewHost(transport.Config{
		Self: s.config.Replica, Conn: conn, Credential: s.credential, Members: members, ResetKey: resetKey,
		Hello: s.hello, CheckHello: s.checkHello, Receive: s.receive,
		PeerUp: s.peerUp, PeerDown: s.peerDown, Disowned: s.handleNotMember, AllowWindowIncrease: s.gateway.AllowWindowIncrease,
		Lanes: s.config.PeerConnections, QueueBytes: s.config.PeerQueueBytes, FrameBytesMax: wire.PeerFrameMax,
		HeartbeatInterval: s.config.Timing.Heartbeat, SuspectAfter: s.config.Timing.Suspect, Logger: s.log,
	})
	if err != nil {
		s.stopLoop(stopAbrupt)
		s.gateway.Close()
		return err
	}
	s.inbox.do(func() {
		s.outbox.host = s.host
		s.announceMembers()
	})
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.tasks.Go(func() { s.acceptClients(ctx) })
	if s.config.ScrubPeriod > 0 {
		s.tasks.Go(func() { s.scrub(ctx) })
	}
	go func() {
		// If the replica has stopped, its heartbeats must be stopped as well. Otherwise, its peers would wait for it
		// instead of recovering its commands, and its clients would stay connected.
		<-s.done
		s.shutDown(stopAbrupt) //nolint:errcheck // Close and Err return the error
	}()
	return nil
}

func (s *Server) acceptClients(ctx context.Context) {
	for {
		conn, err := s.host.AcceptClient(ctx)
		if err != nil {
			return
		}
		s.tasks.Go(func() {
			if err := s.gateway.Serve(conn); err != nil {
				s.log.Debug("client left", "error", err)
			}
		})
	}
}

// Done returns a channel that is closed when the replica has stopped.
func (s *Server) Done() <-chan struct{} { return s.done }

// Err returns the error that stopped the replica. It returns nil while the replica is running and after a successful
// Close.
func (s *Server) Err() error {
	select {
	case <-s.done:
		return s.err
	default:
		return nil
	}
}

// Drain requests that clients use another replica, rejects new requests and waits for those in flight, but no longer
// than until ctx ends. The replica continues to vote. To stop a replica without failed requests, call Drain before
// Close.
func (s *Server) Drain(ctx context.Context) error {
	s.draining.Store(true)
	s.gateway.SetDraining(true)
	s.abortWatches()
	return s.gateway.Drain(ctx)
}

// Close saves the changes that are still in memory and stops the replica. If this fails, the error is returned. If an
// error has already stopped the replica, this error is returned. It can be called several times.
func (s *Server) Close() error { return s.shutDown(stopClean) }

// Abort stops the replica as if it had crashed: nothing is saved, and peers and clients are not notified. It is for
// tests and demonstrations.
func (s *Server) Abort() {
	if s.config.Conn != nil {
		s.config.Conn.Close() //nolint:errcheck // close the socket first, so that nothing more is sent
	}
	s.shutDown(stopAbrupt) //nolint:errcheck // a crash returns nothing
}

func (s *Server) shutDown(mode stopMode) error {
	s.stopOnce.Do(func() {
		s.stopLoop(mode)
		s.cancel()
		s.gateway.Close()
		s.host.Close() //nolint:errcheck // the protocol repeats lost messages
		s.tasks.Wait()
	})
	<-s.done
	return s.err
}

func (s *Server) stopLoop(mode stopMode) {
	select {
	case s.stop <- mode:
	default:
	}
	<-s.done
}
