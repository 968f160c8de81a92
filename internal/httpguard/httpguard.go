// Package httpguard protects HTTP servers whose clients need no certificate.
package httpguard

import (
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// HasForeignHost reports whether the Host of a request is a name other than localhost. With DNS rebinding, a web page
// can reach loopback under its own name, and read the response.
func HasForeignHost(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	return host != "" && !strings.EqualFold(host, "localhost") && net.ParseIP(host) == nil
}

// LimitConns returns a function for http.Server.ConnState that closes the oldest connection when there are too many.
// If we refused the newest one, idle connections could make health checks fail, and so get a replica restarted.
func LimitConns(limit int) func(net.Conn, http.ConnState) {
	var mu sync.Mutex
	var open []net.Conn
	return func(c net.Conn, state http.ConnState) {
		mu.Lock()
		defer mu.Unlock()
		switch state {
		case http.StateNew:
			if open = append(open, c); len(open) > limit {
				_ = open[0].Close() // it may be closed already
				open = slices.Delete(open, 0, 1)
			}
		case http.StateClosed, http.StateHijacked:
			open = slices.DeleteFunc(open, func(other net.Conn) bool { return other == c })
		default:
		}
	}
}

// Throttle lets a handler compute one response at a time. After each, it pauses nine times as long as the computation
// took, but at most a second. The computation ends with the first write, so a client that reads slowly delays nobody.
func Throttle(h http.Handler) http.Handler {
	busy := make(chan struct{}, 1)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 { // with an unread body, net/http does not notice that a waiting client has left
			http.Error(w, "the request must not have a body", http.StatusBadRequest)
			return
		}
		select {
		case busy <- struct{}{}:
		case <-r.Context().Done():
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
