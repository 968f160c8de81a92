package redis

import (
	"bufio"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
)

const (
	invocationOverheadBytes = 256 // memory for a parsed command, in addition to its arguments
	// smallReplyBytes bounds the reply of a command that only changes something, and the description of a command or
	// a connection.
	smallReplyBytes = 1 << 10
)

const (
	// inputPollTimeout is how long we wait for input that is probably there already.
	inputPollTimeout = time.Millisecond
	// After a batch of at least gatherInvocationsMin commands, the next one may wait up to gatherTimeMax, see
	// executeAndReadAhead.
	gatherInvocationsMin = 4
	gatherTimeMax        = 100 * time.Millisecond
)

// conn is the connection of a client. One goroutine reads its commands and executes them in order.
type conn struct {
	server   *Server
	socket   net.Conn
	id       int64
	openedAt time.Time
	outbox   outbox
	out      encoder

	user                 *userState
	assignedToUser       bool      // whether Server.connShares counts the connection for user
	errNoAuth            respError // why the client needs a secret; empty if it needs none
	mustLogIn            bool      // whether it needs a secret, and has not sent one
	unauthenticatedBytes int       // bytes received while mustLogIn was set
	commandsBeforeLogin  int       // commands received in that time
	db                   int
	multi                *multiState // nil outside of MULTI
	watched              map[string]watchedKey
	watchFailed          bool      // whether a WATCH has failed, so that EXEC must not succeed
	unsharedBatchUntil   time.Time // until then, it shares no batch with other connections
	isClosing            bool

	pendingInvocations     []invocation // commands that are parsed, but not executed
	pendingBytes           int
	pendingOperationsBytes int           // the part of workMemory for the operations of pending commands
	hasPartialCommand      bool          // whether a part of a command has arrived
	commandBytesRead       int           // received bytes of that command
	commandArgCount        int           // its complete arguments
	partialCommandWait     time.Duration // time spent waiting for the rest of that command
	lastReadFilledBuffer   bool          // whether the last read filled the buffer
	gatherTargetCount      int           // fewer pending commands wait for further ones, until gatherUntil
	gatherUntil            time.Time

	inputMemory *memory.Reservation // commands and watched keys
	workMemory  *memory.Reservation // all that commands have read or computed, until their replies are in the outbox

	mu     sync.Mutex // protects labels and changes of the user, which CLIENT LIST reads from other connections
	labels clientLabels
}

func newConn(s *Server, socket net.Conn, id int64) *conn {
	c := &conn{server: s, socket: socket, id: id, openedAt: time.Now(), user: s.stateOf(s.users.Default())}
	c.inputMemory, c.workMemory = s.memory.NewReservation(c.user.Name), s.memory.NewReservation(c.user.Name)
	c.outbox = outbox{memory: s.memory.NewReservation(c.user.Name), socket: socket}
	c.outbox.unsentDecreased.L = &c.outbox.mu
	c.out = encoder{Writer: bufio.NewWriterSize(&c.outbox, 1024), onError: s.countError}
	return c
}

// setUser changes the user. If the new one has no room for the connection or for what it holds, the connection ends.
func (c *conn) setUser(user *agent.User) error {
	if !c.server.connShares.AssignToUser(c.socket, user.Name) {
		c.isClosing = true
		return errTooManyClients
	}
	state := c.server.stateOf(user)
	c.mu.Lock()
	c.user, c.assignedToUser = state, true
	c.mu.Unlock()
	if !c.inputMemory.Transfer(user.Name) || !c.workMemory.Transfer(user.Name) || !c.outbox.memory.Transfer(user.Name) {
		c.isClosing = true
		return errOutOfMemory
	}
	return nil
}

// checkIfLoginNeeded finds out whether the client needs a secret.
func (c *conn) checkIfLoginNeeded() {
	err := c.server.users.CheckAnonymous(c.socket)
	c.mustLogIn = err != nil
	if c.server.users.RequiresSecret() {
		c.errNoAuth = "NOAUTH Authentication required." // some clients match this text
	} else if err != nil {
		c.errNoAuth = respErrorf("NOAUTH %v", err)
	}
}

func (c *conn) serve() {
	c.checkIfLoginNeeded()
	in, refused := bufio.NewReader(c), false
	for !c.isClosing {
		// Restart the timeout for each command, except inside a large transaction. Such a transaction holds a part of
		// Server.memory, so all its commands must arrive within one timeout.
		c.hasPartialCommand, c.commandBytesRead = c.multi != nil && c.multi.bytes > uncountedBytes, 0
		if !c.hasPartialCommand {
			c.partialCommandWait = 0
		}
		var args []string
		_, err := in.Peek(1)
		if err == nil {
			c.hasPartialCommand = true
			args, err = readCommand(in, func() { c.commandArgCount++ })
			c.commandArgCount = 0 // from here on, reserveArgs counts the memory of the arguments
		}
		if f, ok := errors.AsType[respError](err); ok {
			c.pendingInvocations, refused = append(c.pendingInvocations, replyInvocation(f)), true
		}
		if err != nil {
			break
		}
		if len(args) > 0 {
			c.handleCommand(args)
		}
	}
	c.executePending()
	c.outbox.wait()
	c.inputMemory.Set(0)
	if refused {
		c.discardInput()
	}
}

// discardInput reads until the client closes the connection, or for one timeout. A client only reads our error after
// it has sent its whole command, and would otherwise just see that the connection was reset.
func (c *conn) discardInput() {
	half, ok := c.socket.(interface{ CloseWrite() error })
	if !ok {
		return
	}
	buffer, deadline := make([]byte, 4<<10), time.Now().Add(c.server.options.Timeout)
	for err := half.CloseWrite(); err == nil; {
		_, err = c.readSocket(buffer, deadline)
	}
}

// Read reads from the socket. Before it waits for the client, it executes the pending commands. So the commands of a
// pipeline are executed together, and a single command is not delayed.
func (c *conn) Read(p []byte) (int, error) {
	if deadline, waits := c.gatherDeadline(); waits && c.reserveInput() {
		if n, err := c.readSocket(p, deadline); n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
	if n := c.executeAndReadAhead(p); n > 0 {
		return n, nil
	}
	if !c.reserveInput() {
		return 0, errOutOfMemory
	}
	if !c.hasPartialCommand {
		return c.readSocket(p, time.Time{})
	}
	began := time.Now()
	n, err := c.readSocket(p, began.Add(c.server.options.Timeout-c.partialCommandWait))
	c.partialCommandWait += time.Since(began)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = respError("ERR Protocol error: the rest of the command or transaction did not arrive in time")
	}
	return n, err
}

// gatherDeadline reports whether the pending commands wait for further ones, and until when.
func (c *conn) gatherDeadline() (deadline time.Time, waits bool) {
	now := time.Now()
	if len(c.pendingInvocations) < c.gatherTargetCount && now.Before(c.gatherUntil) {
		return c.gatherUntil, len(c.pendingInvocations) > 0
	}
	return now.Add(inputPollTimeout), len(c.pendingInvocations) > 0 && c.lastReadFilledBuffer
}

// executeAndReadAhead is like executePending. If the client has sent more without waiting for the replies, it reads
// that into p. Such a client serves many tasks, whose next commands arrive just after the replies. They would miss the
// next batch and wait twice as long. So that batch waits until it is nearly as large as this one, for a part of its
// time.
func (c *conn) executeAndReadAhead(p []byte) (n int) {
	began, invocationCount := time.Now(), len(c.pendingInvocations)
	c.executePendingNoFlush()
	c.gatherTargetCount = 0
	wait := min(time.Since(began)/3, gatherTimeMax)
	if invocationCount >= gatherInvocationsMin && wait > 4*inputPollTimeout && !c.isClosing {
		n, _ = c.readSocket(p, time.Now().Add(inputPollTimeout))
		if n > 0 { // the next read repeats an error
			c.gatherTargetCount, c.gatherUntil = invocationCount*3/4, time.Now().Add(wait)
		}
	}
	c.flush()
	return n
}

// reserveArgs reserves what a parsed command takes beyond its input. Many short arguments take ten times as much.
func (c *conn) reserveArgs(args []string) (ok bool) {
	size := sizeOfArgs(args)
	if size <= max(c.commandBytesRead, uncountedBytes) {
		return true
	}
	c.commandBytesRead = size
	return c.reserveInput()
}

// reserveInput resizes inputMemory to cover the partial command, the pending and queued commands, and the watched keys.
// It reports whether the user has room for them.
func (c *conn) reserveInput() bool {
	reserved := c.commandBytesRead + c.commandArgCount*argumentOverheadBytes
	reserved += c.pendingBytes + len(c.pendingInvocations)*invocationOverheadBytes
	if c.multi != nil {
		reserved += c.multi.bytes
	}
	for key := range c.watched {
		reserved += len(key) + argumentOverheadBytes
	}
	return c.inputMemory.TryGrow(reserved - c.inputMemory.Bytes())
}

func (c *conn) readSocket(p []byte, deadline time.Time) (int, error) {
	_ = c.socket.SetReadDeadline(deadline) // if the socket is closed, Read reports it
	if c.server.acceptCtx.Err() != nil {
		return 0, ErrServerClosed // SetReadDeadline may have overwritten the deadline that Shutdown has set
	}
	if c.mustLogIn {
		p = p[:min(len(p), unauthenticatedBytesMax-c.unauthenticatedBytes)]
		if len(p) == 0 {
			return 0, c.errNoAuth
		}
	}
	n, err := c.socket.Read(p)
	if c.mustLogIn {
		c.unauthenticatedBytes += n
	}
	c.commandBytesRead += n
	c.lastReadFilledBuffer = n == len(p)
	if c.lastReadFilledBuffer {
		c.outbox.extendDeadline() // the client may not read until it has sent its whole pipeline
	}
	return n, err
}

func (c *conn) handleCommand(args []string) {
	// Close the connection if it carries HTTP. A web page can make a browser send an HTTP request to this port, with
	// commands in its body.
	if strings.EqualFold(args[0], "post") || strings.EqualFold(args[0], "host:") {
		c.server.options.Logger.Warn("closed a Redis connection that sent an HTTP request", "from", c.socket.RemoteAddr())
		c.pendingInvocations, c.isClosing = nil, true
		return
	}
	c.server.metrics.Requests.Inc()
	next := c.dispatch(args)
	c.pendingBytes += sizeOfArgs(args)
	if c.mustLogIn {
		c.commandsBeforeLogin++
		c.isClosing = c.isClosing || c.commandsBeforeLogin >= unauthenticatedCommandsMax
	}
	c.pendingInvocations = append(c.pendingInvocations, next)
	// The memory for operations does not count here. If it did, each batch would have slightly more keys than one
	// transaction allows, and would have to be split.
	if max(c.pendingBytes, c.workMemory.Bytes()-c.pendingOperationsBytes) >= pendingBytesMax || !c.reserveInput() {
		c.executePending()
	}
}

func (c *conn) dispatch(args []string) invocation {
	cmd, err := c.server.lookupCommand(args)
	if !c.reserveArgs(args) {
		err = errOutOfMemory
	}
	if c.mustLogIn && err == nil && cmd.name != "auth" && cmd.name != "hello" && cmd.name != "quit" {
		return replyInvocation(c.errNoAuth)
	}
	if c.multi != nil && (err != nil || cmd.flags&flagRunsDuringMulti == 0) {
		return replyInvocation(c.multi.enqueue(cmd, args, err))
	}
	if err == nil && !c.assignedToUser && !c.mustLogIn && cmd.name != "auth" && cmd.name != "hello" {
		err = c.setUser(c.user.User)
	}
	if err != nil {
		return c.refuse(cmd, err)
	}
	if cmd.flags&flagBarrier != 0 {
		c.executePending()
	}
	r := request{conn: c, name: cmd.name, args: args, db: &c.db}
	if cmd.flags&flagSplittable != 0 && r.chunkLength(args[1:]) < len(args)-1 {
		c.executePending()
		return replyInvocation(executeInChunks(cmd, r))
	}
	bytes := cmd.operationsBytes(args)
	if !c.workMemory.TryGrow(bytes) {
		c.executePending()
		if !c.workMemory.TryGrow(bytes) {
			return c.refuse(cmd, errOutOfMemory)
		}
	}
	c.pendingOperationsBytes += bytes
	return cmd.parse(r)
}

// refuse returns the invocation for a command that is not parsed. cmd may be nil.
func (c *conn) refuse(cmd *command, err error) invocation {
	if cmd != nil && cmd.name == "watch" && errors.Is(err, errOutOfMemory) {
		c.watchFailed = true // the client may have sent EXEC already
	}
	return errorInvocation(err)
}

func sizeOfArgs(args []string) (bytes int) {
	for _, arg := range args {
		bytes += len(arg) + argumentOverheadBytes
	}
	return bytes
}

func sizeOfReply(r reply) int {
	bytes := argumentOverheadBytes
	switch r := r.(type) {
	case string:
		bytes += len(r)
	case []byte:
		bytes += len(r)
	case simpleString:
		bytes += len(r)
	case respError:
		bytes += len(r)
	case mapReply:
		bytes = sizeOfReply([]reply(r))
	case []reply:
		for _, element := range r {
			bytes += sizeOfReply(element)
		}
	}
	return bytes
}
