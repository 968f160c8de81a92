package redis

import (
	"bufio"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/agent"
)

// pendingBytesMax limits the commands of a pipeline that we collect before we execute them.
const pendingBytesMax = 128 << 10

// conn is the connection of a client. One goroutine reads its commands and executes them in order.
type conn struct {
	server *Server
	socket net.Conn
	id     int64
	opened time.Time
	outbox outbox
	out    encoder

	user    *agent.User
	db      int
	multi   *multi            // nil outside of MULTI
	watched map[string]uint64 // the version of each key at WATCH
	unsure  bool              // a WATCH has failed, so EXEC must not succeed
	closing bool

	pending      []step // parsed, but not executed
	pendingBytes int
	reading      bool          // a part of a command has arrived
	readBytes    int           // of that command
	waited       time.Duration // for the rest of that command
	more         bool          // the last read filled the buffer
	reserved     int           // our part of Server.buffered, without replies
	fetched      atomic.Int64  // another part: large values for replies that are not yet encoded

	mu     sync.Mutex // CLIENT LIST reads the labels of other connections
	labels labels
}

func newConn(s *Server, socket net.Conn, id int64) *conn {
	c := &conn{server: s, socket: socket, id: id, opened: time.Now(), user: s.users.Default()}
	c.outbox = outbox{server: s, socket: socket}
	c.outbox.sent.L = &c.outbox.mu
	c.out.Writer = bufio.NewWriterSize(&c.outbox, 1024)
	return c
}

func (c *conn) serve() {
	in := bufio.NewReader(c)
	for !c.closing {
		// A large transaction holds a part of Server.buffered, so it has to arrive in time, like a single command.
		if c.reading, c.readBytes = c.multi != nil && c.multi.bytes > smallBytes, 0; !c.reading {
			c.waited = 0
		}
		var args []string
		_, err := in.Peek(1)
		if err == nil {
			c.reading = true
			args, err = readCommand(in)
		}
		if f, ok := errors.AsType[failure](err); ok {
			c.pending = append(c.pending, constant(f))
		}
		if err != nil {
			break
		}
		if len(args) > 0 {
			c.handle(args)
		}
	}
	c.flush()
	c.outbox.wait()
	c.server.buffered.Add(-int64(c.reserved))
}

// Read reads from the socket. Before it waits for the client, it executes the pending commands. So the commands of a
// pipeline are executed together, and a single command is not delayed.
func (c *conn) Read(p []byte) (int, error) {
	if c.more && len(c.pending) > 0 {
		if n, err := c.receive(p, time.Now().Add(time.Millisecond)); n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
	c.flush()
	if !c.reading {
		return c.receive(p, time.Time{})
	}
	began := time.Now()
	n, err := c.receive(p, began.Add(c.server.options.Timeout-c.waited))
	c.waited += time.Since(began)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = failure("ERR Protocol error: the rest of the command or transaction did not arrive in time")
	}
	return n, err
}

func (c *conn) receive(p []byte, deadline time.Time) (int, error) {
	held := c.readBytes + c.pendingBytes
	if c.multi != nil {
		held += c.multi.bytes
	}
	total := c.server.buffered.Add(int64(held - c.reserved))
	if c.reserved = held; held-c.pendingBytes > smallBytes && total > bufferedBytesMax {
		return 0, errBuffers
	}
	_ = c.socket.SetReadDeadline(deadline) // if the socket is closed, Read reports it
	if c.server.open.Err() != nil {
		return 0, ErrServerClosed // we may have replaced the deadline of Shutdown
	}
	n, err := c.socket.Read(p)
	c.readBytes += n
	if c.more = n == len(p); c.more {
		c.outbox.extend() // the client may not read until it has sent its whole pipeline
	}
	return n, err
}

func (c *conn) handle(args []string) {
	// A web page can make a browser send an HTTP request to this port, with commands in its body.
	if strings.EqualFold(args[0], "post") || strings.EqualFold(args[0], "host:") {
		c.server.options.Logger.Warn("closed a Redis connection that sent an HTTP request", "from", c.socket.RemoteAddr())
		c.pending, c.closing = nil, true
		return
	}
	next := c.dispatch(args)
	c.pending = append(c.pending, next)
	if c.pendingBytes += sizeOf(args); c.pendingBytes >= pendingBytesMax || c.fetched.Load() > 0 {
		c.flush()
	}
}

func (c *conn) dispatch(args []string) step {
	cmd, err := c.server.lookup(args)
	if c.multi != nil && (err != nil || cmd.flags&unqueued == 0) {
		return constant(c.multi.enqueue(cmd, args, err))
	}
	if err != nil {
		return fail(err)
	}
	if cmd.flags&alone != 0 {
		c.flush()
	}
	r := request{conn: c, name: cmd.name, args: args, db: &c.db}
	if cmd.flags&divisible != 0 && len(args)-1 > keysMax {
		c.flush()
		return constant(inParts(cmd, r))
	}
	return cmd.parse(r)
}

// flush executes the pending commands and sends their replies.
func (c *conn) flush() {
	for steps := c.pending; len(steps) > 0; {
		n := together(steps)
		for _, r := range c.executeAll(steps[:n]) {
			c.out.encode(r)
		}
		c.server.buffered.Add(-c.fetched.Swap(0))
		if c.out.Flush() != nil {
			c.closing = true
			break
		}
		steps = steps[n:]
	}
	c.pending, c.pendingBytes = nil, 0
}

func sizeOf(args []string) (bytes int) {
	for _, arg := range args {
		bytes += len(arg) + argumentBytes
	}
	return bytes
}
