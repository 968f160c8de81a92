package conns

import (
	"crypto/tls"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

type fakeConn struct {
	net.Conn
	closed bool
}

func (c *fakeConn) Close() error {
	c.closed = true
	return nil
}

// Four times as many connections arrive at once as strangers may have. Every second one logs in after 200 ms.
func TestStrangersAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, all := NewPool(16<<10), make([]fakeConn, 4*anonymousConnsMax)
		for i := range all {
			p.AwaitAnonymousRoom(&tls.Conn{})
			require.True(t, p.Add(&all[i]))
			if i%2 == 0 {
				time.AfterFunc(200*time.Millisecond, func() { p.AssignToUser(&all[i], "user") })
			}
		}
		synctest.Sleep(time.Second)
		strangers := 0
		for i := range all {
			require.False(t, i%2 == 0 && all[i].closed, "a program had no time to log in")
			if i%2 == 1 && !all[i].closed {
				strangers++
			}
		}
		require.LessOrEqual(t, strangers, anonymousConnsMax)
	})
}

func TestStrangersWithoutTLSDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, all, began := NewPool(16<<10), make([]fakeConn, 4*anonymousConnsMax), time.Now()
		for i := range all {
			p.AwaitAnonymousRoom(&all[i])
			require.True(t, p.Add(&all[i]))
		}
		require.Zero(t, time.Since(began))
	})
}
