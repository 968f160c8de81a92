package program

import (
	"bufio"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/bootstrap"
)

// initCluster creates a cluster of three replicas. The test can damage its files.
func initCluster(t *testing.T) bootstrap.Layout {
	t.Helper()
	layout, err := bootstrap.Init(bootstrap.Options{Dir: filepath.Join(t.TempDir(), "cluster"), ReplicaCount: 3})
	require.NoError(t, err)
	return layout
}

// replaceInFile replaces a text in a file. It fails if the file does not contain it.
func replaceInFile(t *testing.T, path, from, to string) {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	if !strings.Contains(string(content), from) {
		t.Fatalf("%s lacks %q", path, from)
	}
	require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(string(content), from, to)), 0o600))
}

// TestServeExplainsStartupErrors checks that we explain why a replica must not be started, and what to do.
func TestServeExplainsStartupErrors(t *testing.T) {
	for _, c := range []struct {
		name   string
		damage func(t *testing.T, l bootstrap.Layout)
		flags  string
		says   []string
	}{
		{"certificate of another replica", nil, "--tls-cert n2/tls/cert.pem --tls-key n2/tls/key.pem",
			[]string{"belongs to n2, but this is n1", "correct tls.cert and tls.key"}},
		{"certificate of a client", nil, "--tls-cert admin/cert.pem --tls-key admin/key.pem",
			[]string{"/client/admin, not to a replica", "correct tls.cert and tls.key"}},
		{"key of another replica", nil, "--tls-key n2/tls/key.pem", []string{"must contain the key of"}},
		{"authority of another cluster", func(t *testing.T, l bootstrap.Layout) {
			copyFile(t, filepath.Join(initCluster(t).AuthorityDir, "ca.pem"), filepath.Join(l.Dir, "n1", "tls", "ca.pem"))
		}, "", []string{"no trusted authority"}},
		{"certificate missing", func(t *testing.T, l bootstrap.Layout) {
			removeFile(t, filepath.Join(l.Dir, "n1", "tls", "cert.pem"))
		}, "", []string{"n1/tls/cert.pem: no such file"}},
		{"directory of another replica", nil, "--dir n2/data",
			[]string{"belongs to another replica", "What to do: correct dir"}},
		{"directory missing, and nothing to join", nil, "--dir nowhere --join=",
			[]string{"data directory is empty", "What to do: mount the disk"}},
		{"identity missing", func(t *testing.T, l bootstrap.Layout) {
			removeFile(t, filepath.Join(l.Dir, "n1", "data", "identity"))
		}, "", []string{"damaged", "Never start this replica again"}},
		{"first members missing", func(t *testing.T, l bootstrap.Layout) {
			removeFile(t, filepath.Join(l.Dir, "n1", "data", "note"))
		}, "", []string{"damaged", "Never start this replica again"}},
		{"first members damaged", func(t *testing.T, l bootstrap.Layout) {
			replaceInFile(t, filepath.Join(l.Dir, "n1", "data", "note"), `"replica":1`, `"replica":2`)
		}, "", []string{"damaged", "Never start this replica again"}},
		{"identity damaged", func(t *testing.T, l bootstrap.Layout) {
			replaceInFile(t, filepath.Join(l.Dir, "n1", "data", "identity"), "checksum ", "checksum 1")
		}, "", []string{"damaged", "Never start this replica again"}},
		{"older format", func(t *testing.T, l bootstrap.Layout) {
			replaceInFile(t, filepath.Join(l.Dir, "n1", "data", "identity"), "epaxos-storage 5", "epaxos-storage 0")
		}, "", []string{"it has format 0, this program reads 3", "start the version of epaxos that wrote"}},
		{"newer format", func(t *testing.T, l bootstrap.Layout) {
			replaceInFile(t, filepath.Join(l.Dir, "n1", "data", "identity"), "epaxos-storage 5", "epaxos-storage 9")
		}, "", []string{"it has format 9, this program reads 3", "start the version of epaxos that wrote"}},
		{"address of another machine", nil, "--listen 192.0.2.1:7401",
			[]string{"192.0.2.1:7401", "does not belong to this machine"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			layout := initCluster(t)
			if c.damage != nil {
				c.damage(t, layout)
			}
			t.Chdir(layout.Dir)
			args := append([]string{"serve", "--config", "n1/config.yaml"}, strings.Fields(c.flags)...)
			got := runCommand(t.Context(), "", nil, args...)
			want := cli.ExitFailed
			if slices.Contains(c.says, "Never start this replica again") {
				want = cli.ExitRetired
			}
			if got.exitCode != want || got.stdout != "" {
				t.Errorf("%+v, want code %d", got, want)
			}
			for _, wantText := range c.says {
				if !strings.Contains(got.stderr, wantText) {
					t.Errorf("%q lacks %q", got.stderr, wantText)
				}
			}
		})
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	content, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, content, 0o600)
	}
	require.NoError(t, err)
}

func removeFile(t *testing.T, path string) {
	t.Helper()
	require.NoError(t, os.Remove(path))
}

// TestServeAddressInUse starts a replica at an address that is in use.
func TestServeAddressInUse(t *testing.T) {
	taken, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	defer taken.Close()
	layout := initCluster(t)
	got := runCommand(t.Context(), "", nil, "serve", "--config", layout.ConfigPaths[0], "--listen", taken.LocalAddr().String())
	if got.exitCode != cli.ExitFailed || !strings.Contains(got.stderr, "Is this replica already running?") {
		t.Errorf("%+v", got)
	}
}

func TestServeConfiguration(t *testing.T) {
	got := runCommand(t.Context(), "", nil, "serve")
	if got.exitCode != cli.ExitFailed || !strings.Contains(got.stderr, "EPAXOS_CONFIG") || !strings.Contains(got.stderr, "tls.key: is not set") {
		t.Errorf("no configuration: %+v", got)
	}
	layout := initCluster(t)
	vars := map[string]string{"EPAXOS_CONFIG": layout.ConfigPaths[0], "EPAXOS_LIMITS_HOMES": "2", "EPAXOS_LIMITS_QUEUE": "many"}
	got = runCommand(t.Context(), "", vars, "serve", "--limits-homes", "1")
	if got.exitCode != cli.ExitFailed || !strings.Contains(got.stderr, `environment EPAXOS_LIMITS_QUEUE: limits.queue: "many"`) ||
		strings.Contains(got.stderr, "EPAXOS_LIMITS_HOMES:") {
		t.Errorf("environment: %+v", got)
	}
	got = runCommand(t.Context(), "", vars, "serve", "--log-format", "json")
	if got.exitCode != cli.ExitFailed || !strings.HasPrefix(got.stderr, `{"time":`) || strings.Count(got.stderr, "\n") != 1 {
		t.Errorf("a fatal error in a JSON log: %+v", got)
	}
}

// TestServeStopsOnHangup checks that a replica logs the reason why it stops, as well as unknown settings in its
// environment.
func TestServeStopsOnHangup(t *testing.T) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // otherwise we ignore it if the tests run under nohup
	layout := initCluster(t)
	out, in := io.Pipe()
	var log strings.Builder
	env := &cli.Env{
		Stdout: in, Stderr: &log, LookupEnv: func(string) (string, bool) { return "", false },
		Environ: []string{"EPAXOS_LIMIT_QUEUE=3", "EPAXOS_LIMITS_QUEUE=", "EPAXOS_SERVICE_HOST=x", "EPAXOS_PORT=y", "HOME=/"},
	}
	ended := make(chan int)
	go func() { ended <- run(t.Context(), env, []string{"serve", "--config", layout.ConfigPaths[0]}) }()
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("%q, %v", line, err)
	}
	require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
	if code := <-ended; code != cli.ExitOK || !strings.Contains(log.String(), "hangup") {
		t.Errorf("code %d\n%s", code, &log)
	}
	if got := strings.Count(log.String(), "unknown setting"); got != 1 || !strings.Contains(log.String(), "name=EPAXOS_LIMIT_QUEUE") {
		t.Errorf("%d warnings\n%s", got, &log)
	}
}
