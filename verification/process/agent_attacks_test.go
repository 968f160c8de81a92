package process

import (
	"bufio"
	"context"
	"fmt"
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

const agentAttackerConns = 300

// agentAttacks are the Redis commands that each connection of the attacker repeats.
var agentAttacks = map[string][]string{
	"agent-glob-scans":  {"scan", "0", "match", "a/*" + strings.Repeat("x", 1020) + "y", "count", "1000"},
	"agent-glob-config": {"config", "get", "*[" + strings.Repeat("~", 500<<10) + "]"},
	"agent-long-args":   {"select", strings.Repeat("~", 500<<10)},
	"agent-lua-stacks":  {"eval", nestedStacks, "0", "7000"},
}

// nestedStacks fills the stack of each level of pcall, and then waits for its timeout with few instructions.
const nestedStacks = `
	local s = string.rep("x", ARGV[1])
	local function nest(depth)
		local function hold(...) if depth > 0 then pcall(nest, depth - 1) else
			local t = {}; t[50000] = 1; t[50000] = nil
			while true do local n = #t end
		end end
		local function third(...) hold(s:byte(1, -1)) end
		local function second(...) third(s:byte(1, -1)) end
		second(s:byte(1, -1))
	end
	nest(31)`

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

func measureAgentAttack(t *testing.T, command []string) {
	c := startClusterWith(t, cluster.Options{ReplicaCount: 3, Flags: []string{"--limits-memory", "256MiB"}})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr := listener.Addr().String()
	listener.Close()
	args := []string{"agent", "--profile", filepath.Join(c.Dir(), "victim.yaml"), "--redis", addr}
	for user, prefix := range map[string]string{"attacker": "redis/0/a/", "victim": "redis/0/v"} {
		result, err := c.Command(t.Context(), "access", "add", user, "--write", prefix)
		require.NoError(t, err)
		require.NoError(t, result.Err())
		path := filepath.Join(c.Dir(), user)
		require.NoError(t, os.WriteFile(path+".secret", []byte(user+"-0123456789abcdef"), 0o600))
		args = append(args, "--user", path+".yaml="+path+".secret")
	}
	agent := exec.CommandContext(t.Context(), binary, args...)
	require.NoError(t, agent.Start())
	t.Cleanup(func() { _ = agent.Wait() })
	dial := func(user string) (conn *redisConn) {
		require.Eventually(t, func() bool {
			socket, err := net.Dial("tcp", addr)
			conn = &redisConn{socket, bufio.NewReader(socket)}
			return err == nil
		}, 10*time.Second, time.Millisecond)
		require.Equal(t, "+OK", conn.do("auth", user+"-0123456789abcdef"))
		return conn
	}
	victim, conns := dial("victim"), []*redisConn{dial("attacker")}
	for i := range 300 {
		require.Equal(t, "+OK", conns[0].do("set", fmt.Sprintf("a/%03d%s", i, strings.Repeat("x", 4000)), "1"))
	}
	for len(conns) < agentAttackerConns {
		conns = append(conns, dial("attacker"))
	}

	ctx, cancel := context.WithTimeout(t.Context(), *isolationFlag)
	defer cancel()
	var running sync.WaitGroup
	var replies sync.Map
	for _, conn := range conns {
		context.AfterFunc(ctx, func() { conn.Close() })
		running.Go(func() {
			for reply := "?"; reply != ""; time.Sleep(probeInterval) {
				reply = conn.do(command...)
				replies.Store(fmt.Sprintf("%.60s", reply), true)
			}
		})
	}
	worst := worstCase{startedAt: time.Now()}
	running.Go(func() { worst.sampleMemory(ctx, agent.Process.Pid) })
	worst.probe(ctx, "set", probeInterval, nil, func(*rawConn) error {
		if reply := victim.do("set", "v", "1"); reply != "+OK" {
			return fmt.Errorf("reply %q", reply)
		}
		return nil
	})
	running.Wait()
	t.Logf("delay %d ms (%s) in %d probes, anonymous memory of the agent %d MiB",
		worst.delay.Milliseconds(), worst.delayed, len(worst.delays), worst.anonymousMiB)
	for reply := range replies.Range {
		t.Logf("reply to the attacker: %q", reply)
	}
	assert.NoError(t, worst.err)
	assert.LessOrEqual(t, worst.delay, victimDelayMax)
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
