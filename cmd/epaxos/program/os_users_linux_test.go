package program

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// exchangeAs sends a request from a socket of another user of the system, and returns the response.
func exchangeAs(t *testing.T, uid int, address, request string) string {
	dialer := net.Dialer{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		raw.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), uid, -1) })
		return err
	}}
	c, err := dialer.Dial("tcp", address)
	require.NoError(t, err)
	defer c.Close()
	io.WriteString(c, request)
	response, _ := io.ReadAll(c)
	return string(response)
}

func TestDevOnlyServesItsOwnAndTheNamedUsers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a socket to another user")
	}
	t.Parallel()
	const own, named, other = 0, 4242, 4243
	replica := servertest.FreeAddr(t)
	consul, redis, stop := startDev(t, nil, nil, "--dir", filepath.Join(t.TempDir(), "dev"), "--listen", replica, "--os-users=4242")
	defer stop()
	get := func(uid int, address, path string) string {
		return exchangeAs(t, uid, address, "GET "+path+" HTTP/1.0\r\n\r\n")
	}
	poll.Until(t, "readiness, which everybody may see", func() (string, bool) {
		response := get(other, replica, "/readyz")
		return response, response[9:12] == "200"
	})
	require.Contains(t, get(other, replica, "/metrics"), "200 OK")
	for _, uid := range []int{own, named} {
		require.Equal(t, "+OK\r\n+OK\r\n", exchangeAs(t, uid, redis, "SET a secret\r\nQUIT\r\n"))
		require.Contains(t, get(uid, consul, "/v1/kv/redis/0/a?raw"), "secret")
		require.Contains(t, get(uid, replica, "/keys"), "200 OK")
	}
	require.Regexp(t, `^(-NOAUTH user 4243 .*--os-users.*\r\n){3}\+OK`, exchangeAs(t, other, redis, "GET a\r\nRESET\r\nGET a\r\nQUIT\r\n"))
	for _, path := range []string{"/v1/kv/redis/0/a?raw", "/v1/kv/redis/0/a?raw&token=any"} {
		require.Regexp(t, "(?s)403 Forbidden.*--os-users", get(other, consul, path))
	}
	for _, path := range []string{"/", "/keys", "/status", "/slow", "/explain?key=a"} {
		require.Regexp(t, "(?s)403 Forbidden.*admin.os_users", get(other, replica, path))
	}
	require.NotContains(t, get(other, replica, "/debug/pprof/../../keys"), "200 OK")
}
