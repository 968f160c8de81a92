// Package httpguard protects HTTP servers whose clients need no certificate.
package httpguard

import (
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/timeslice"
)

// HasForeignHost reports whether the Host of a request is a name other than localhost. With DNS rebinding, a web page
// can reach loopback under its own name, and read the response.
func HasForeignHost(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	return host != "" && !strings.EqualFold(host, "localhost") && net.ParseIP(host) == nil
}

// LimitConns returns a function for http.Server.ConnState that closes a connection when there are too many: the oldest
// one of the IP address with the most. If we refused the newest one, or let one address replace all others, a stranger
// could make health checks fail, and so get a replica restarted.
func LimitConns(limit int) func(net.Conn, http.ConnState) {
	type openConn struct {
		net.Conn
		ip netip.Addr
	}
	var mu sync.Mutex
	var open []openConn // the oldest first
	counts := map[netip.Addr]int{}
	remove := func(i int) {
		ip := open[i].ip
		if counts[ip]--; counts[ip] == 0 {
			delete(counts, ip)
		}
		open = slices.Delete(open, i, i+1)
	}
	return func(c net.Conn, state http.ConnState) {
		mu.Lock()
		defer mu.Unlock()
		switch state {
		case http.StateNew:
			remote, _ := c.RemoteAddr().(*net.TCPAddr)
			ip := remote.AddrPort().Addr()
			counts[ip]++
			if open = append(open, openConn{c, ip}); len(open) > limit {
				most := slices.Max(slices.Collect(maps.Values(counts)))
				i := slices.IndexFunc(open, func(o openConn) bool { return counts[o.ip] == most })
				_ = open[i].Close() // it may be closed already
				remove(i)
			}
		case http.StateClosed, http.StateHijacked:
			if i := slices.IndexFunc(open, func(o openConn) bool { return o.Conn == c }); i >= 0 {
				remove(i)
			}
		default:
		}
	}
}

// ShareTime makes all connections of a listener share a time slice. Otherwise, their goroutines could take nearly all
// processor time by parsing headers, before any handler sees them.
func ShareTime(l net.Listener, slice *timeslice.Slice) net.Listener {
	return timeSlicedListener{l, slice}
}

const (
	// timePerByte estimates the processor time for parsing and answering requests.
	timePerByte = 250 * time.Nanosecond
	// freeBytes is what each connection may send without waiting for the slice, so that health checks pass a flood.
	freeBytes = 1 << 10
)

// timeSlicedListener gives all its connections the same time slice.
type timeSlicedListener struct {
	net.Listener
	slice *timeslice.Slice
}

func (l timeSlicedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &timeSlicedConn{Conn: c, slice: l.slice, closed: make(chan struct{})}, nil
}

// timeSlicedConn is a connection whose reads wait for a time slice, beyond the first freeBytes.
type timeSlicedConn struct {
	net.Conn
	slice     *timeslice.Slice
	readBytes atomic.Int64
	closeOnce sync.Once
	closed    chan struct{} // ends a wait, or the connections that LimitConns has replaced would pile up
}

func (c *timeSlicedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.readBytes.Add(int64(n)) > freeBytes {
		c.slice.UseUntil(c.closed, time.Duration(n)*timePerByte)
	}
	select {
	case <-c.closed:
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

// NetConn returns the underlying connection, like the method of tls.Conn.
func (c *timeSlicedConn) NetConn() net.Conn { return c.Conn }

// CloseWrite lets net/http end an error response before the client has sent its whole request.
func (c *timeSlicedConn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}

func (c *timeSlicedConn) Close() error {
	c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// throttledRequestsMax limits the requests that wait in a Throttle. A request can outlive its connection: if the client
// has sent further bytes, net/http does not notice that the connection is closed.
const throttledRequestsMax = 32

// Throttle lets a handler compute one response at a time. After each, it pauses nine times as long as the computation
// took, but at most a second. The computation ends with the first write, so a client that reads slowly delays nobody.
// If too many requests are waiting, it responds with status 503.
func Throttle(h http.Handler) http.Handler {
	busy := make(chan struct{}, 1)
	var waiting atomic.Int64
	awaitTurn := func(r *http.Request) bool {
		defer waiting.Add(-1)
		if waiting.Add(1) > throttledRequestsMax {
			return false
		}
		select {
		case busy <- struct{}{}:
			return true
		case <-r.Context().Done():
			return false
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 { // with an unread body, net/http does not notice that a waiting client has left
			http.Error(w, "the request must not have a body", http.StatusBadRequest)
			return
		}
		if !awaitTurn(r) {
			http.Error(w, "too many requests are waiting; try again later", http.StatusServiceUnavailable)
			return
		}
		began := time.Now()
		release := sync.OnceFunc(func() { time.AfterFunc(min(9*time.Since(began), time.Second), func() { <-busy }) })
		defer release()
		h.ServeHTTP(releasingWriter{w, release}, r)
	})
}

type releasingWriter struct {
	http.ResponseWriter
	release func()
}

func (w releasingWriter) Write(p []byte) (int, error) {
	w.release()
	return w.ResponseWriter.Write(p)
}
