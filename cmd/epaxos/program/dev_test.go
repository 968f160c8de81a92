package program

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server/servertest"
)

// startDev runs "serve --dev" until stop is called, and returns its addresses for Consul and Redis clients.
func startDev(t *testing.T, own []commands.Command, vars map[string]string, flags ...string) (consul, redis string, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	out, in := io.Pipe()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() { log.Close() })
	env := &cli.Env{Stdout: in, Stderr: io.MultiWriter(log, t.Output()), TypedCommands: own, LookupEnv: func(name string) (string, bool) {
		value, found := vars[name]
		return value, found
	}}
	code := make(chan int, 1)
	go func() {
		code <- run(ctx, env, append([]string{"serve", "--dev", "--http=127.0.0.1:0", "--redis=127.0.0.1:0"}, flags...))
		in.Close()
	}()
	var addrs []string
	serving := regexp.MustCompile(`^serving .* at (\S+)`)
	for lines := bufio.NewScanner(out); len(addrs) < 2 && lines.Scan(); {
		if match := serving.FindStringSubmatch(lines.Text()); match != nil {
			addrs = append(addrs, match[1])
		}
	}
	go io.Copy(io.Discard, out)
	require.Len(t, addrs, 2)
	logged, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	require.NotRegexp(t, "moved|connected|access to all keys", string(logged))
	return addrs[0], addrs[1], func() {
		cancel()
		require.Equal(t, cli.ExitOK, <-code)
	}
}

func TestDevServesAllClientsAndKeepsItsData(t *testing.T) {
	t.Parallel()
	home := map[string]string{"HOME": t.TempDir()}
	// These variables are meant for another cluster.
	vars := map[string]string{"HOME": home["HOME"], "EPAXOS_LISTEN": ":1", "EPAXOS_TLS_CERT": "other.pem"}
	consul, redis, stop := startDev(t, nil, vars, "--listen", servertest.FreeAddr(t))
	got := runCommand(t.Context(), "", home, "put", "colour", "blue")
	require.Equal(t, cli.ExitOK, got.exitCode, got)
	require.Equal(t, "epaxos: using the development replica\n", got.stderr)
	for _, misspelt := range []string{"EPAXOS_ENDPOINT", "EPAXOSPROFILE", "epaxos_profile"} {
		got = runCommand(t.Context(), "", map[string]string{"HOME": home["HOME"], misspelt: "a"}, "put", "colour", "red")
		require.Equal(t, cli.ExitUsage, got.exitCode, got)
		require.Contains(t, got.stderr, misspelt)
	}
	got = runCommand(t.Context(), "get colour\nget colour\n", map[string]string{"HOME": home["HOME"], cli.LockNameEnv: "a"}, "shell")
	require.Equal(t, cli.ExitOK, got.exitCode, got)
	require.Equal(t, 1, strings.Count(got.stderr, "development replica"))

	request, err := http.NewRequest(http.MethodGet, "http://"+consul+"/v1/kv/colour?raw", nil)
	require.NoError(t, err)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	body, _ := io.ReadAll(response.Body)
	response.Body.Close()
	require.Equal(t, "blue", string(body))

	conn, err := net.Dial("tcp", redis)
	require.NoError(t, err)
	io.WriteString(conn, "SET cart book\r\n")
	reply, _ := bufio.NewReader(conn).ReadString('\n')
	conn.Close()
	require.Equal(t, "+OK\r\n", reply)

	got = runCommand(t.Context(), "", home, "serve", "--dev", "--http=", "--redis=", "--log-level=error")
	require.Equal(t, cli.ExitFailed, got.exitCode, got)
	require.Regexp(t, "another process uses|already running", got.stderr)
	stop()

	got = runCommand(t.Context(), "", home, "get", "colour", "--timeout=50ms")
	require.Contains(t, got.stderr, "epaxos serve --dev")
	got = runCommand(t.Context(), "", home, "serve", "--dev", "--listen=127.0.0.1:1")
	require.Contains(t, got.stderr, "omit --listen")

	_, _, stop = startDev(t, nil, home)
	defer stop()
	require.Equal(t, "blue", runCommand(t.Context(), "", home, "get", "colour", "-o", "raw").stdout)
}

func TestDevExplainsBusyPort(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	got := runCommand(t.Context(), "", nil, "serve", "--dev", "--dir", filepath.Join(t.TempDir(), "dev"), "--log-level=error",
		"--listen", servertest.FreeAddr(t), "--http=", "--redis", taken.Addr().String())
	require.Equal(t, cli.ExitFailed, got.exitCode, got)
	require.Contains(t, got.stderr, "set --redis or --http to another address")
}

func TestDevUsage(t *testing.T) {
	for args, says := range map[string]string{
		"--dev":                      "no home directory",
		"--dev --listen :7400":       "only listens on loopback",
		"--dev --redis 0.0.0.0:6379": "only listens on loopback",
		"--dev --admin-listen :80":   "--admin-listen cannot be used with --dev",
		"--redis 127.0.0.1:6379":     "require --dev",
	} {
		got := runCommand(t.Context(), "", nil, strings.Fields("serve "+args)...)
		if got.exitCode != cli.ExitUsage || !strings.Contains(got.stderr, says) {
			t.Errorf("%s: %+v, want code 2 and %q", args, got, says)
		}
	}
}
