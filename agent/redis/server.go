// Package redis serves a cluster to Redis clients. It speaks RESP2 and RESP3, and appears as a single node.
//
//	server := redis.NewServer(users, redis.Options{})
//	defer server.Close()
//	err := server.Serve(listener)
//
// The server keeps no data. It only replies to a write after the cluster has committed it, so all servers of a
// cluster show the same keys. docs/agent.md lists the commands and the differences from Redis.
//
// # Implementation
//
// Each command is parsed into an invocation (invocation.go). Most invocations are a fixed list of operations. The
// others, such as scripts, need a view: a local copy of their keys (view.go). A view also executes operations, so each
// command is defined once.
//
// All invocations that a connection has received form a job (execute.go). Jobs that need the same keys on a view wait
// for each other and then run together (queue.go). A batch executes its jobs with one transaction (batch.go): it
// decides which operations the cluster can execute (plan.go), runs the rest on a view (evaluation.go), and commits both
// if the view is still current (commit.go). Batches that conflict take turns (internal/claims).
package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/conns"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/agent/internal/metrics"
)

// DefaultPrefix is the default of Options.Prefix.
const DefaultPrefix = "redis/"

// ErrServerClosed is returned by Serve after a call to Shutdown or Close.
var ErrServerClosed = errors.New("redis: server closed")

// Options configures a Server. The zero value selects the defaults.
type Options struct {
	// Prefix is the start of all keys in the cluster. The key K of database 0 is stored as Prefix + "0/K".
	Prefix string
	// Timeout limits each stage of a command: the wait in a queue, the attempts of a batch, and a commit. So a reply can
	// take several times as long. It also limits how long a client can take to send the rest of a command or of a large
	// transaction. Idle connections stay open. The default is 10 s.
	Timeout time.Duration
	// MaxConnections limits the open connections. A user may have three quarters of what the others have left. The
	// default is 16,384.
	MaxConnections int
	// Logger receives warnings. If it is nil, they are discarded.
	Logger *slog.Logger
}

// Server serves the Redis protocol. Its methods are safe for concurrent use.
type Server struct {
	users         *agent.Users
	options       Options
	commands      map[string]*command
	startedAt     time.Time
	clockError    func(*agent.User) time.Duration // tests replace it
	ctx           context.Context                 // ends with Close
	cancel        context.CancelFunc
	acceptCtx     context.Context // ends with Shutdown or Close
	stopAccepting context.CancelFunc
	goroutines    sync.WaitGroup

	memory     *memory.Pool
	metrics    *metrics.ProtocolCollector
	connShares *conns.Pool
	userStates sync.Map // a *userState for each *agent.User

	mu         sync.Mutex
	conns      map[int64]*conn
	lastConnID int64
}

// userState is what the connections of one user share. No user can see or evict that of another one.
type userState struct {
	*agent.User
	queues            queues
	sharedReads       sharedReads
	scanCursors       cache[string] // the key at which each SCAN continues
	scripts           cache[*script]
	interpreterSlots  semaphore
	longCompilationMu sync.Mutex // held while a long script is compiled, which takes much memory
}

func (s *Server) stateOf(user *agent.User) *userState {
	state, _ := s.userStates.LoadOrStore(user, &userState{
		User: user, interpreterSlots: make(semaphore, interpretersMax),
		queues: queues{server: s, user: user, byName: map[string]*queue{}},
	})
	return state.(*userState)
}

// NewServer returns a server that executes commands with the clients of users. It never closes them.
func NewServer(users *agent.Users, options Options) *Server {
	options.Prefix = cmp.Or(options.Prefix, DefaultPrefix)
	options.Timeout = cmp.Or(options.Timeout, 10*time.Second)
	options.MaxConnections = cmp.Or(options.MaxConnections, 16384)
	options.Logger = cmp.Or(options.Logger, slog.New(slog.DiscardHandler))
	s := &Server{
		users: users, options: options, commands: commandsByName(), startedAt: time.Now(),
		clockError: func(u *agent.User) time.Duration { return u.Client.ClockError() },
		memory:     memory.NewPool(), connShares: conns.NewPool(options.MaxConnections), conns: map[int64]*conn{},
	}
	s.metrics = metrics.NewProtocolCollector("redis", s.memory)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.acceptCtx, s.stopAccepting = context.WithCancel(s.ctx)
	return s
}

// Serve accepts connections until the listener fails or the server is closed. It closes the listener, and always
// returns an error.
func (s *Server) Serve(listener net.Listener) error {
	defer listener.Close()
	defer context.AfterFunc(s.acceptCtx, func() { listener.Close() })()
	for {
		socket, err := listener.Accept()
		switch {
		case err == nil:
			s.startConn(socket)
		case s.acceptCtx.Err() != nil:
			return ErrServerClosed
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
			s.options.Logger.Warn("cannot accept Redis connections: raise the limit of open files", "error", err)
			select {
			case <-time.After(time.Second):
			case <-s.acceptCtx.Done():
			}
		default:
			return fmt.Errorf("redis: %w", err)
		}
	}
}

func (s *Server) startConn(socket net.Conn) {
	if s.users.RequiresSecret() {
		s.connShares.AwaitAnonymousRoom(socket)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.acceptCtx.Err() != nil {
		socket.Close()
		return
	}
	if !s.connShares.Add(socket) {
		s.goroutines.Go(func() {
			defer socket.Close()
			_ = socket.SetDeadline(time.Now().Add(time.Second))
			_, _ = socket.Write([]byte("-" + errTooManyClients + "\r\n"))
		})
		return
	}
	s.lastConnID++
	c := newConn(s, socket, s.lastConnID)
	s.conns[c.id] = c
	s.metrics.Connections.Inc()
	s.goroutines.Go(func() {
		defer s.metrics.Connections.Dec()
		defer socket.Close()
		defer context.AfterFunc(s.ctx, func() { socket.Close() })()
		defer context.AfterFunc(s.acceptCtx, func() { _ = socket.SetReadDeadline(time.Now()) })()
		c.serve()
		s.connShares.Remove(socket)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.conns, c.id)
	})
}

// Shutdown stops reading commands, and closes each connection after its last reply. If the context ends first, it acts
// like Close and returns the context's error.
func (s *Server) Shutdown(ctx context.Context) error {
	defer context.AfterFunc(ctx, s.cancel)()
	s.mu.Lock()
	s.stopAccepting()
	s.mu.Unlock()
	s.goroutines.Wait()
	return ctx.Err()
}

// Close closes all listeners and connections, and waits for the connections' goroutines. Writes without a reply may
// or may not take effect.
func (s *Server) Close() error {
	s.cancel()
	return s.Shutdown(context.Background())
}

type semaphore chan struct{}

// acquire waits for a free slot and takes it. It returns false if the context ends first.
func (s semaphore) acquire(ctx context.Context) bool {
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s semaphore) release() { <-s }
