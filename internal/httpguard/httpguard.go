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
		counts[ip]--
		if counts[ip] == 0 {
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
			open = append(open, openConn{c, ip})
			if len(open) > limit {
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
		h.ServeHTTP(firstWriteNotifier{w, release}, r)
	})
}

type firstWriteNotifier struct {
	http.ResponseWriter
	release func()
}

func (w firstWriteNotifier) Write(p []byte) (int, error) {
	w.release()
	return w.ResponseWriter.Write(p)
}
