package redis

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestPasswordIsRequired(t *testing.T) {
	const password = "0123456789abcdef"
	f := startFixtureWithProfile(t, servertest.StartCluster(t, 1), Options{}, agent.Account{Secret: password})
	send := func(c *client, commands ...string) string {
		_, err := io.WriteString(c, strings.Join(commands, "\r\n")+"\r\n")
		check(t, err)
		return c.readReplies(len(commands))
	}
	c := f.dial()
	require.Equal(t, "NOAUTH NOAUTH NOAUTH NOAUTH NOAUTH", send(c, "SET a 1", "MULTI", "INFO", "HELLO 3", "RESET"))
	require.Equal(t, "WRONGPASS WRONGPASS NOAUTH", send(c, "AUTH wrong", "HELLO 2 AUTH default wrong", "GET a"))
	large := strings.Repeat("x", 2*unauthenticatedBytesMax)
	require.Equal(t, "OK nil OK", send(c, "AUTH "+password, "GET a", "SET a "+large))
	require.Equal(t, "RESET NOAUTH", send(c, "RESET", "GET a"))
	require.Regexp(t, `^\[server redis .*\] 1$`, send(c, "HELLO 2 AUTH default "+password, "DEL a"))

	c = f.dial()
	_, err := io.WriteString(c, "*2\r\n$4\r\nAUTH\r\n$100000\r\n"+large)
	check(t, err)
	require.Regexp(t, "^(NOAUTH|closed) closed$", c.readReplies(2)) // a reset can overtake the reply
}

// The replies to a stranger who does not read them would count as memory of the agent's own user.
func TestFewCommandsAreAnsweredBeforeLogin(t *testing.T) {
	f := startFixtureWithProfile(t, servertest.StartCluster(t, 1), Options{}, agent.Account{Secret: "0123456789abcdef"})
	c := f.dial()
	_, err := io.WriteString(c, strings.Repeat("PING\n", 100))
	check(t, err)
	require.Equal(t, strings.Repeat("NOAUTH ", 32)+"closed", c.readReplies(33))
}

func TestRestrictedClientCanLogIn(t *testing.T) {
	const secret = "0123456789abcdef"
	profile := servertest.StartCluster(t, 1)
	f := startFixtureWithProfile(t, profile, Options{}, agent.Account{Secret: secret, Profile: profile})
	f.users.RestrictAnonymous(func(net.Conn) error { return errors.New("a stranger") })
	c := f.dialPipe()
	c.expect("get a", "NOAUTH")
	c.expect("auth "+secret+"; get a; reset; get a", "OK nil RESET NOAUTH")
}
