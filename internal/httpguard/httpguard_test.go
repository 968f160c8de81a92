package httpguard

import (
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

type fakeConn struct {
	net.Conn
	host   byte
	closed bool
}

func (c *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host)} }

func (c *fakeConn) Close() error {
	c.closed = true
	return nil
}

func TestLimitConns(t *testing.T) {
	var c [4]fakeConn
	track := LimitConns(2)
	track(&c[0], http.StateNew)
	track(&c[1], http.StateNew)
	track(&c[1], http.StateClosed)
	track(&c[2], http.StateNew)
	if c[0].closed {
		t.Error("a connection that has ended still counts")
	}
	track(&c[3], http.StateNew)
	if !c[0].closed || c[2].closed || c[3].closed {
		t.Errorf("got %v, want only the oldest closed", c)
	}
}

func TestOneAddressCannotReplaceTheConnsOfOthers(t *testing.T) {
	check, track := fakeConn{host: 1}, LimitConns(4)
	track(&check, http.StateNew)
	for range 100 {
		track(&fakeConn{host: 2}, http.StateNew)
	}
	if check.closed {
		t.Error("the health check was closed")
	}
}

func TestThrottleHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Throttle(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Millisecond)
			_, _ = w.Write(nil)
			time.Sleep(time.Hour) // the client does not read
		}))
		began := time.Now()
		var requests sync.WaitGroup
		for range 3 {
			requests.Go(func() { h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)) })
		}
		requests.Wait()
		if got, want := time.Since(began), time.Hour+21*time.Millisecond; got != want {
			t.Errorf("three requests took %v, want %v", got, want)
		}
	})
}

func TestFewRequestsWaitInAThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Throttle(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(time.Millisecond) }))
		var served atomic.Int64
		var requests sync.WaitGroup
		for range 1000 {
			requests.Go(func() {
				w := httptest.NewRecorder()
				h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
				if w.Code == http.StatusOK {
					served.Add(1)
				}
			})
			synctest.Wait()
		}
		requests.Wait()
		require.EqualValues(t, 1+throttledRequestsMax, served.Load())
	})
}
