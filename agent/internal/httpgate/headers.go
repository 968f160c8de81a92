package httpgate

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"sync"

	"github.com/epaxos/epaxos/agent/internal/conns"
)

var errTooManyHeaders = errors.New("too many lines of headers")

// headerLimitedListener accepts headerLimitedConns, and holds what they share.
type headerLimitedListener struct {
	net.Listener
	openConns       *conns.Pool // divides all connections between the users
	longHeaderConns *conns.Pool // closes the oldest connection if there are too many
	errorLog        *log.Logger
}

func (l *headerLimitedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &headerLimitedConn{Conn: c, listener: l, in: bufio.NewReader(c)}, nil
}

// headerLimitedConn is a connection that counts what net/http reads while it has no complete request.
type headerLimitedConn struct {
	net.Conn
	listener           *headerLimitedListener
	in                 *bufio.Reader
	anonymousAccessErr error // the result of agent.Users.CheckAnonymous
	handshakeOnce      sync.Once

	mu                     sync.Mutex // net/http also reads in the background
	hasAllHeaders          bool       // whether the headers of a request are complete
	lineCount, headerBytes int
}

func (c *headerLimitedConn) Read(p []byte) (int, error) {
	c.handshakeOnce.Do(c.handshake)
	if _, err := c.in.Peek(1); err != nil {
		return 0, err
	}
	buffered, _ := c.in.Peek(min(len(p), c.in.Buffered()))
	length, lineCount := measureFirstLines(buffered, linesPerReadMax)
	if !c.admitHeaderBytes(length, lineCount) {
		return 0, errTooManyHeaders
	}
	return c.in.Read(p[:length])
}

// handshake explains a failed TLS handshake, as net/http would if it saw the tls.Conn. Later reads return the error.
func (c *headerLimitedConn) handshake() {
	secure, ok := c.Conn.(*tls.Conn)
	if !ok {
		return
	}
	err := secure.Handshake()
	if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok && plain.Conn != nil {
		_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nThis address requires HTTPS.\n")
	}
	if err != nil {
		c.listener.errorLog.Printf("TLS handshake with %s: %v", c.RemoteAddr(), err)
	}
}

// measureFirstLines returns the length of text up to the end of line number limit, and the number of line ends in this
// part.
func measureFirstLines(text []byte, limit int) (length, count int) {
	for ; count < limit; count++ {
		i := bytes.IndexByte(text[length:], '\n')
		if i < 0 {
			return len(text), count
		}
		length += i + 1
	}
	return length, count
}

// admitHeaderBytes reports whether the request may continue with these bytes.
func (c *headerLimitedConn) admitHeaderBytes(length, lineCount int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasAllHeaders {
		return true
	}
	if c.lineCount >= headerLinesMax {
		return false
	}
	if c.headerBytes <= shortHeaderBytesMax && c.headerBytes+length > shortHeaderBytesMax {
		c.listener.longHeaderConns.Add(c.Conn)
	}
	c.lineCount, c.headerBytes = c.lineCount+lineCount, c.headerBytes+length
	return true
}

// setState tells the connection whether net/http has the complete headers of a request. It must be called from
// http.Server.ConnState.
func (c *headerLimitedConn) setState(state http.ConnState) {
	if state != http.StateActive { // net/http keeps complete headers while it waits for the body, even after a refusal
		c.releaseHeaders()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasAllHeaders = state == http.StateActive
}

// releaseHeaders stops counting the headers of the current request.
func (c *headerLimitedConn) releaseHeaders() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.headerBytes > shortHeaderBytesMax {
		c.listener.longHeaderConns.Remove(c.Conn)
	}
	c.lineCount, c.headerBytes = 0, 0
}

// CloseWrite lets net/http end an error response before the client has sent its whole request.
func (c *headerLimitedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
