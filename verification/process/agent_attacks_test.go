package process

import (
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/wire"
)

// An agentAttack returns when it is over. Its size must not exhaust the machine if the agent has no limit for it.
type agentAttack func(*testing.T, *sharedAgent)

var agentAttacks = map[string]agentAttack{
	"agent-constructors":   holdConstructors,
	"agent-empty-args":     holdEmptyArgs,
	"agent-exec-mgets":     execLongMgets,
	"agent-invalid-info":   atOnce(500, "info", strings.Repeat("\xff", 350<<10)),
	"agent-invalid-config": atOnce(45, "config", "get", "*["+strings.Repeat("\xff", 4<<20-100)),
	"agent-long-headers":   func(t *testing.T, a *sharedAgent) { sendSecondHeaders(t, a, 300) },
	"agent-many-headers":   func(t *testing.T, a *sharedAgent) { sendSecondHeaders(t, a, 0) },
	"agent-sort-stacks":    keepSortStacks,
	"agent-undeclared-keys": scriptOnEach(2500, `local p = KEYS[1]..('x'):rep(4000)
			for i = 1, 125 do redis.call('exists', p..i) end return 1`),
	"agent-aborted-replies": scriptOnEach(200, `local s, t = ('x'):rep(60000), {}
			for i = 1, 1200 do t[i] = s end return t`),
	"agent-inline-args":  rawRedisAtOnce(2500, "ping"+strings.Repeat(" a", 32000)+"\n"),
	"agent-query-params": sendLongQueries,
	"agent-options":      streamHTTP(3000, "", strings.Repeat("OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", 1000), 3),
	"agent-tiny-chunks": streamHTTP(400, "PUT /v1/kv/x HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: wrong\r\n"+
		"Transfer-Encoding: chunked\r\n\r\n", strings.Repeat("1\r\nx\r\n", 200_000), 1),
	"agent-shared-keys":     listKeysOnMany,
	"agent-exec-floats":     executeFloatsAtOnce,
	"agent-locks":           lockWithSlowSession,
	"agent-parentheses":     runOnce(16, "script", "load", "return "+strings.Repeat("(", 131_000)),
	"agent-quotes":          runOnce(3, "eval", `return #('%q'):format(('\0'):rep(60e6))`, "0"),
	"agent-floats":          parseLongFloats,
	"agent-glob-config":     repeatCommand("config", "get", "*["+strings.Repeat("~", 500<<10)+"]"),
	"agent-glob-scans":      repeatCommand("scan", "0", "match", "a/*"+strings.Repeat("x", 1020)+"y", "count", "1000"),
	"agent-inline-padding":  queuePaddedCommands,
	"agent-long-args":       repeatCommand("select", strings.Repeat("~", 500<<10)),
	"agent-lua-stacks":      repeatCommand("eval", nestedStacks, "0", "7000"),
	"agent-pretty-sessions": listNestedSessions,
	"agent-shebangs":        cacheLongShebangs,
	"agent-staged-gets":     getStagedValues,
	"agent-tail-calls":      raiseAfterTailCalls,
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

// repeatCommand writes some long keys, and then repeats a Redis command on many connections.
func repeatCommand(command ...string) agentAttack {
	const connCount = 300
	return func(t *testing.T, a *sharedAgent) {
		var conns []*redisConn
		for i := range connCount {
			conns = append(conns, a.dialRedis(t, "attacker"))
			require.Equal(t, "+OK", conns[i].do("set", fmt.Sprintf("a/%03d%s", i, strings.Repeat("x", 4000)), "1"))
		}
		repeatOnAll(t, conns, func(conn *redisConn) string {
			time.Sleep(probeInterval)
			return conn.do(command...)
		})
	}
}

// repeatOnAll repeats an exchange on each connection for the time of -isolation, and logs the different replies.
func repeatOnAll(t *testing.T, conns []*redisConn, exchange func(*redisConn) (reply string)) {
	var running sync.WaitGroup
	var replies sync.Map
	for _, conn := range conns {
		conn.SetDeadline(time.Now().Add(*isolationFlag))
		running.Go(func() {
			for reply := exchange(conn); reply != ""; reply = exchange(conn) {
				replies.Store(fmt.Sprintf("%.60s", reply), true)
			}
		})
	}
	running.Wait()
	for reply := range replies.Range {
		t.Logf("reply to the attacker: %q", reply)
	}
}

// cacheLongShebangs loads short scripts whose first line has 4 MiB.
func cacheLongShebangs(t *testing.T, a *sharedAgent) {
	conn, shebang := a.dialRedis(t, "attacker"), "#!lua"+strings.Repeat(" ", 4<<20-100)
	for i := range 300 {
		require.NotEmpty(t, conn.do("script", "load", fmt.Sprint(shebang, "\nreturn ", i)))
	}
}

// queuePaddedCommands queues short inline commands in lines of 64 KiB.
func queuePaddedCommands(t *testing.T, a *sharedAgent) {
	conn, line := a.dialRedis(t, "attacker"), "ping"+strings.Repeat(" ", 64<<10-8)+"\r\n"
	require.Equal(t, "+OK", conn.do("multi"))
	const count = 16_000
	go func() {
		for range count {
			io.WriteString(conn, line)
		}
	}()
	for range count {
		reply, _ := conn.in.ReadString('\n')
		require.Equal(t, "+QUEUED\r\n", reply)
	}
}

// raiseAfterTailCalls tries to make LState.where recurse once for each tail call. This needs a Go function at the bottom of the
// stack. The last function of the ring ends it, so that the others only take two instructions.
func raiseAfterTailCalls(t *testing.T, a *sharedAgent) {
	const ring = 150
	source := "local n = tonumber(ARGV[1]) local first\n" +
		"local f = function() n = n - 1 if n > 0 then return first() end error('x', 3) end\n" +
		strings.Repeat("do local g = f f = function() return g() end end\n", ring) +
		"first = f return {pcall(string.gsub, 'x', 'x', f)}"
	// Three budgets of nearly 64 MiB fit into the share of a user. Different keys keep the scripts out of one batch.
	var running sync.WaitGroup
	for i := range 3 {
		conn := a.dialRedis(t, "attacker")
		running.Go(func() {
			t.Logf("reply: %.100q", conn.do("eval", source, "1", fmt.Sprint("a/", i), fmt.Sprint(1_900_000/(ring+1))))
		})
	}
	running.Wait()
}

// listNestedSessions stores a session of 40 KB directly in the cluster, and lets the agent indent it.
func listNestedSessions(t *testing.T, a *sharedAgent) {
	nested := strings.Repeat("[", 9900) + strings.Repeat("]", 9900)
	value := `{"ServiceChecks":[` + nested + "," + nested + "]}"
	storeSession(t, a, "x", value)
	t.Logf("a value of %d bytes: %s", len(value), a.beginHTTP(t, "GET /v1/session/list?pretty", "")())
}

// getStagedValues sends transactions that set a value and get it 63 times.
func getStagedValues(t *testing.T, a *sharedAgent) {
	value := base64.StdEncoding.EncodeToString(make([]byte, 375<<10))
	var finishes []func() string
	for i := range 60 {
		body := fmt.Sprintf(`[{"KV":{"Verb":"set","Key":"redis/0/a/%d","Value":"%s"}}`, i, value) +
			strings.Repeat(fmt.Sprintf(`,{"KV":{"Verb":"get","Key":"redis/0/a/%d"}}`, i), 63) + "]"
		finishes = append(finishes, a.beginHTTP(t, "PUT /v1/txn", body))
	}
	finishTogether(t, finishes)
}

// finishTogether completes requests concurrently, and logs the numbers of their replies.
func finishTogether(t *testing.T, finishes []func() string) {
	time.Sleep(500 * time.Millisecond)
	var running sync.WaitGroup
	var mu sync.Mutex
	statuses := map[string]int{}
	for _, finish := range finishes {
		running.Go(func() {
			status := fmt.Sprintf("%.60s", finish())
			mu.Lock()
			defer mu.Unlock()
			statuses[status]++
		})
	}
	running.Wait()
	t.Log(statuses)
}

// parseLongFloats keeps many goroutines busy with steps that are not scripts, and so need no interpreter.
func parseLongFloats(t *testing.T, a *sharedAgent) {
	const connCount, depth = 1000, 150
	pipelines := map[*redisConn]string{}
	for i := range connCount {
		conn := a.dialRedis(t, "attacker")
		require.Equal(t, "+OK", conn.do("set", fmt.Sprint("a/", i), "1."+strings.Repeat("7", 5100)))
		pipelines[conn] = strings.Repeat(fmt.Sprintf("incrbyfloat a/%d x\n", i), depth)
	}
	repeatOnAll(t, slices.Collect(maps.Keys(pipelines)), func(conn *redisConn) (reply string) {
		io.WriteString(conn, pipelines[conn])
		for range depth {
			reply, _ = conn.in.ReadString('\n')
		}
		return reply
	})
}

// storeSession writes the description of a session of the attacker, without the agent.
func storeSession(t *testing.T, a *sharedAgent, id, value string) {
	attacker := orExit(profile.Load(filepath.Join(a.cluster.Dir(), "attacker.yaml")))
	conn, err := dialRaw(&attacker, a.cluster.Replicas[0].Addr, attackerIP)
	require.NoError(t, err)
	defer conn.close()
	require.NoError(t, conn.do(command(wire.Op{Kind: wire.OpPut, Key: []byte(".consul/attacker/id/" + id), Value: []byte(value)})))
}

// lockWithSlowSession sends transactions in which each operation decodes a session with thousands of elements.
func lockWithSlowSession(t *testing.T, a *sharedAgent) {
	id := strings.Repeat("1", 32)
	storeSession(t, a, id, `{"NodeChecks":[`+strings.Repeat(`"",`, 9400)+`""]}`)
	op := `{"KV":{"Verb":"lock","Key":"redis/0/a/k","Session":"` + id + `"}}`
	var finishes []func() string
	for range 200 {
		finishes = append(finishes, a.beginHTTP(t, "PUT /v1/txn", "["+strings.Repeat(op+",", 63)+op+"]"))
	}
	finishTogether(t, finishes)
}

// executeFloatsAtOnce is like parseLongFloats, but with transactions that all begin at the same moment.
func executeFloatsAtOnce(t *testing.T, a *sharedAgent) {
	const depth = 150
	var finishes []func() string
	for i := range 600 {
		conn, key := a.dialRedis(t, "attacker"), fmt.Sprint("a/", i)
		conn.do("set", key, "1."+strings.Repeat("7", 5100))
		io.WriteString(conn, "multi\n"+strings.Repeat("incrbyfloat "+key+" x\n", depth))
		for range 1 + depth {
			conn.in.ReadString('\n')
		}
		finishes = append(finishes, func() string { return conn.do("exec") })
	}
	finishTogether(t, finishes)
}

// runOnce sends a Redis command on some connections at the same moment.
func runOnce(connCount int, command ...string) agentAttack {
	return func(t *testing.T, a *sharedAgent) {
		var finishes []func() string
		for range connCount {
			conn := a.dialRedis(t, "attacker")
			finishes = append(finishes, func() string { return conn.do(command...) })
		}
		finishTogether(t, finishes)
	}
}

// holdConstructors recurses inside nested table constructors, so that none of them is completed.
func holdConstructors(t *testing.T, a *sharedAgent) {
	const nest = 60
	source := `local f local function last(d) if d > 0 then pcall(f, 150, d-1) end return 1 end
f = function(n, d) if n == 0 then last(d) error() end return ` +
		strings.Repeat("{x=", nest) + "f(n-1, d)" + strings.Repeat(strings.Repeat(",a=n", 56)+"}", nest) +
		" end return pcall(f, 150, tonumber(ARGV[1]))"
	runOnce(3, "eval", source, "0", "31")(t, a)
}

// keepSortStacks makes quicksort repeat the same range until the budget ends, on connections that stay open.
func keepSortStacks(t *testing.T, a *sharedAgent) {
	const source = `local s = {} local first = s
for i = 1, 8 do s.v = i >= 4 and i <= 6 s.n = i < 8 and {} or first s = s.n end
table.sort({1,2,3,4}, function() local o = s s = o.n return o.v end)`
	for range 100 { // this makes collections rare
		c := a.dialRedis(t, "attacker")
		c.do("multi")
		c.do("echo", strings.Repeat("x", 1<<20))
	}
	for range 75 {
		a.dialRedis(t, "attacker").do("eval", source, "0")
	}
}

// sendSecondHeaders logs in with one request, and leaves the headers of the next one incomplete.
func sendSecondHeaders(t *testing.T, a *sharedAgent, valueBytes int) {
	var head strings.Builder
	head.WriteString("GET / HTTP/1.1\r\nHost: localhost\r\n")
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789!#$%&'*+-.^_`|~"
	for i, n := 0, len(letters); head.Len() < 35<<10; i++ {
		fmt.Fprintf(&head, "%c%c%c:%s\n", letters[i%n], letters[i/n%n], letters[i/n/n], strings.Repeat("x", valueBytes))
	}
	var sockets []net.Conn
	buf := make([]byte, 4096)
	for range 8000 {
		socket := orExit(net.Dial("tcp", a.httpAddr))
		t.Cleanup(func() { socket.Close() })
		fmt.Fprintf(socket, "GET /v1/agent/self HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: %s\r\n\r\n",
			secretOf("attacker"))
		socket.Read(buf)
		sockets = append(sockets, socket)
	}
	for _, socket := range sockets {
		io.WriteString(socket, head.String())
	}
	time.Sleep(6 * time.Second)
}

// atOnce sends a command on many connections, and then the last byte on all of them.
func atOnce(connCount int, args ...string) agentAttack {
	return func(t *testing.T, a *sharedAgent) {
		request := fmt.Appendf(nil, "*%d\r\n", len(args))
		for _, arg := range args {
			request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(arg), arg)
		}
		var conns []*redisConn
		for range connCount {
			conn := a.dialRedis(t, "attacker")
			conn.Write(request[:len(request)-1])
			conns = append(conns, conn)
		}
		time.Sleep(time.Second)
		for _, conn := range conns {
			conn.Write([]byte("\n"))
		}
		replies := map[string]int{}
		for _, conn := range conns {
			line, _ := conn.in.ReadString('\n')
			replies[fmt.Sprintf("%.40s", line)]++
		}
		t.Logf("%#v", replies)
	}
}

func holdEmptyArgs(t *testing.T, a *sharedAgent) {
	request := "*65536\r\n" + strings.Repeat("$0\r\n\r\n", 65535)
	for range 1000 {
		io.WriteString(a.dialRedis(t, "attacker"), request)
	}
	time.Sleep(2 * time.Second)
}

func execLongMgets(t *testing.T, a *sharedAgent) {
	args := make([]string, 65000)
	args[0] = "mget"
	var conns []*redisConn
	for range 30 {
		conn := a.dialRedis(t, "attacker")
		conn.do("multi")
		conn.do(args...)
		conn.do(args...)
		conns = append(conns, conn)
	}
	var finishes []func() string
	for _, conn := range conns {
		finishes = append(finishes, func() string { return conn.do("exec") })
	}
	finishTogether(t, finishes)
}

func dialMany(t *testing.T, a *sharedAgent, count int) (conns []*redisConn) {
	for range count {
		conn := a.dialRedis(t, "attacker")
		conn.SetDeadline(time.Now().Add(*isolationFlag))
		conns = append(conns, conn)
	}
	return conns
}

// scriptOnEach runs a script once on each connection, with a key of its own.
func scriptOnEach(count int, source string) agentAttack {
	return func(t *testing.T, a *sharedAgent) {
		var finishes []func() string
		for i, conn := range dialMany(t, a, count) {
			finishes = append(finishes, func() string { return conn.do("eval", source, "1", fmt.Sprint("a/", i)) })
		}
		finishTogether(t, finishes)
	}
}

func rawRedisAtOnce(count int, request string) agentAttack {
	return func(t *testing.T, a *sharedAgent) {
		var finishes []func() string
		for _, conn := range dialMany(t, a, count) {
			io.WriteString(conn, request[:len(request)-1])
			finishes = append(finishes, func() string {
				io.WriteString(conn, request[len(request)-1:])
				line, _ := conn.in.ReadString('\n')
				return strings.TrimSpace(line)
			})
		}
		time.Sleep(time.Second)
		finishTogether(t, finishes)
	}
}

func dialManyHTTP(t *testing.T, a *sharedAgent, count int) (sockets []net.Conn) {
	for range count {
		socket := orExit(net.Dial("tcp", a.httpAddr))
		t.Cleanup(func() { socket.Close() })
		socket.SetDeadline(time.Now().Add(*isolationFlag))
		sockets = append(sockets, socket)
	}
	return sockets
}

// sendLongQueries sends one request with 8,000 query parameters on each connection.
func sendLongQueries(t *testing.T, a *sharedAgent) {
	var query []string
	for i := range 8000 {
		query = append(query, strconv.FormatInt(int64(i), 36))
	}
	request := []byte("GET /v1/agent/self?" + strings.Join(query, "&") + " HTTP/1.1\r\nHost: localhost\r\nX-Consul-Token: " +
		secretOf("attacker") + "\r\n\r\n")
	var finishes []func() string
	for _, socket := range dialManyHTTP(t, a, 3000) {
		finishes = append(finishes, func() string {
			socket.Write(request)
			status := make([]byte, 12)
			n, _ := io.ReadFull(socket, status)
			return string(status[:n])
		})
	}
	finishTogether(t, finishes)
}

// streamHTTP sends head and then some copies of text on each connection, and discards the responses.
func streamHTTP(count int, head, text string, copies int) agentAttack {
	return func(t *testing.T, a *sharedAgent) {
		var running sync.WaitGroup
		data := []byte(head + strings.Repeat(text, copies))
		for _, socket := range dialManyHTTP(t, a, count) {
			running.Go(func() { socket.Write(data) })
		}
		time.Sleep(*isolationFlag / 2)
		running.Wait()
	}
}

// listKeysOnMany lets thousands of connections share one large reply of KEYS.
func listKeysOnMany(t *testing.T, a *sharedAgent) {
	conn := a.dialRedis(t, "attacker")
	for i := range 100 {
		args := []string{"mset"}
		for j := range 2000 {
			args = append(args, fmt.Sprint("a/", i*2000+j), "")
		}
		conn.do(args...)
	}
	var finishes []func() string
	for _, conn := range dialMany(t, a, 8000) {
		finishes = append(finishes, func() string { return conn.do("keys", "a/*") })
	}
	finishTogether(t, finishes)
}
