package process

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

// agentMiBMax is a pool, as much again for garbage, and 128 MiB for all else.
const agentMiBMax = 640

// TestIsolationInAgent lets one user of an agent attack it, while another one sends small commands.
func TestIsolationInAgent(t *testing.T) {
	if *isolationFlag == 0 {
		t.Skip("measures time, and needs Linux: run it with make campaign NAME=isolation")
	}
	for _, name := range slices.Sorted(maps.Keys(agentAttacks)) {
		if isSelected(name) {
			t.Run(name, func(t *testing.T) { measureAgentAttack(t, agentAttacks[name]) })
		}
	}
}

func measureAgentAttack(t *testing.T, attack agentAttack) {
	agent := startSharedAgent(t)
	victim := agent.dialRedis(t, "victim")
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	worst := worstCase{startedAt: time.Now()}
	running.Go(func() { worst.sampleMemory(ctx, func() int { return agent.pid }) })
	running.Go(func() {
		worst.probe(ctx, "set", probeInterval, nil, func(*rawConn) error {
			if reply := victim.do("set", "v", "1"); reply != "+OK" {
				return fmt.Errorf("reply %q", reply)
			}
			return nil
		})
	})
	attack(t, agent)
	time.Sleep(3 * probeInterval)
	cancel()
	running.Wait()
	t.Logf("delay %d ms (%s) in %d probes, anonymous memory of the agent %d MiB",
		worst.delay.Milliseconds(), worst.delayed, len(worst.delays), worst.anonymousMiB)
	assert.NoError(t, worst.err)
	assert.LessOrEqual(t, worst.delay, victimDelayMax)
	assert.LessOrEqual(t, worst.anonymousMiB, agentMiBMax)
}

type sharedAgent struct {
	cluster             *cluster.Cluster
	redisAddr, httpAddr string
	pid                 int
}

func secretOf(user string) string { return user + "-0123456789abcdef" }

func startSharedAgent(t *testing.T) *sharedAgent {
	c := startClusterWith(t, cluster.Options{ReplicaCount: 3, Flags: []string{"--limits-memory", "256MiB"}})
	a := &sharedAgent{cluster: c}
	for _, addr := range []*string{&a.redisAddr, &a.httpAddr} {
		listener := orExit(net.Listen("tcp", "127.0.0.1:0"))
		*addr = listener.Addr().String()
		listener.Close()
	}
	args := []string{"agent", "--profile", filepath.Join(c.Dir(), "victim.yaml"), "--redis", a.redisAddr, "--http", a.httpAddr}
	for user, prefix := range map[string]string{"attacker": "redis/0/a/", "victim": "redis/0/v"} {
		result, err := c.Command(t.Context(), "access", "add", user, "--write", prefix, "--write", ".consul/"+user+"/")
		require.NoError(t, err)
		require.NoError(t, result.Err())
		path := filepath.Join(c.Dir(), user)
		require.NoError(t, os.WriteFile(path+".secret", []byte(secretOf(user)), 0o600))
		args = append(args, "--user", path+".yaml="+path+".secret")
	}
	agent, stderr := exec.CommandContext(t.Context(), binary, args...), &bytes.Buffer{}
	agent.Stderr = stderr
	require.NoError(t, agent.Start())
	t.Cleanup(func() {
		if _ = agent.Wait(); agent.ProcessState.Exited() {
			t.Errorf("the agent has ended by itself:\n%.6000s", stderr)
		}
	})
	a.pid = agent.Process.Pid
	return a
}

func (a *sharedAgent) dialRedis(t *testing.T, user string) *redisConn {
	socket, err := net.Dial("tcp", a.redisAddr)
	for began := time.Now(); err != nil && time.Since(began) < 10*time.Second; time.Sleep(10 * time.Millisecond) {
		socket, err = net.Dial("tcp", a.redisAddr)
	}
	require.NoError(t, err)
	t.Cleanup(func() { socket.Close() })
	conn := &redisConn{socket, bufio.NewReader(socket)}
	require.Equal(t, "+OK", conn.do("auth", secretOf(user)))
	return conn
}

// beginHTTP sends a request of the attacker, except for its last byte. finish sends it, and returns the status line.
func (a *sharedAgent) beginHTTP(t *testing.T, request, body string) (finish func() string) {
	socket := orExit(net.Dial("tcp", a.httpAddr))
	t.Cleanup(func() { socket.Close() })
	text := fmt.Sprintf("%s HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: %s\r\nContent-Length: %d\r\n\r\n%s",
		request, secretOf("attacker"), len(body), body)
	io.WriteString(socket, text[:len(text)-1])
	return func() string {
		io.WriteString(socket, text[len(text)-1:])
		in := bufio.NewReader(socket)
		status, _ := in.ReadString('\n')
		length, _ := in.ReadString('\n')
		return strings.Join(strings.Fields(status+length), " ")
	}
}

type redisConn struct {
	net.Conn
	in *bufio.Reader
}

// do returns the first line of the reply, or "" if the connection has ended. The rest must arrive with that line.
func (c *redisConn) do(args ...string) string {
	request := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, arg := range args {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(arg), arg)
	}
	c.Write(request)
	line, _ := c.in.ReadString('\n')
	c.in.Discard(c.in.Buffered())
	return strings.TrimSpace(line)
}
