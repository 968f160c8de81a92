package program

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/certwatch"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

func init() { certwatch.CheckInterval = 100 * time.Millisecond }

// outputFile is an output that a test can read while others write it.
type outputFile struct{ *os.File }

func newOutputFile(t *testing.T) outputFile {
	file, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	t.Cleanup(func() { file.Close() })
	return outputFile{file}
}

func (f outputFile) await(t *testing.T, part string) string {
	return poll.Until(t, part, func() (string, bool) {
		text, _ := os.ReadFile(f.Name())
		return string(text), strings.Contains(string(text), part)
	})
}

// ageCertificate replaces the certificate of a profile with one that expires in a few days.
func ageCertificate(t *testing.T, file string) (expiry time.Time) {
	p, err := config.LoadProfile(file)
	require.NoError(t, err)
	authority, err := identity.LoadAuthority(filepath.Join(filepath.Dir(file), "authority"))
	require.NoError(t, err)
	credential, err := authority.IssueClient("admin", time.Now().AddDate(-10, 0, 10))
	require.NoError(t, err)
	dir := filepath.Join(filepath.Dir(file), "aged")
	require.NoError(t, credential.WriteFiles(dir))
	require.NoError(t, os.Rename(identity.FilesIn(dir).Key, p.Key))
	require.NoError(t, os.Rename(identity.FilesIn(dir).Cert, p.Cert))
	return credential.Expiry()
}

func TestRunningClientsWarnBeforeTheirCertificateExpires(t *testing.T) {
	t.Parallel()
	file := servertest.StartCluster(t, 1)
	start := func(ready string, args ...string) outputFile {
		out, ended := newOutputFile(t), make(chan int)
		env := &cli.Env{Stdout: out, Stderr: out, LookupEnv: func(string) (string, bool) { return "", false }}
		go func(ctx context.Context) { ended <- run(ctx, env, append(args, "--profile", file)) }(t.Context())
		t.Cleanup(func() { <-ended })
		require.NotContains(t, out.await(t, ready), "expires on")
		return out
	}
	dial := func() outputFile {
		out := newOutputFile(t)
		client, err := profile.Dial(t.Context(), file, clients.WithLogger(slog.New(slog.NewTextHandler(out, nil))))
		require.NoError(t, err)
		t.Cleanup(func() { client.Close() })
		return out
	}
	agent := start("serving the Redis", "agent", "--redis=127.0.0.1:0", "--admin-listen=127.0.0.1:0")
	running := []outputFile{agent, dial(), start("TOKEN", "lock", "a"), start("current", "watch", "b", "--state")}

	expiry := ageCertificate(t, file)
	for _, out := range append(running, dial()) {
		require.Equal(t, 1, strings.Count(out.await(t, "expires on"), "expires on"))
	}
	address := regexp.MustCompile(`health checks at (\S+)`).FindStringSubmatch(agent.await(t, "serving"))[1]
	require.Contains(t, secureAgent{t: t}.get("http://"+address+"/metrics"),
		fmt.Sprintln("epaxos_agent_certificate_expiry_timestamp_seconds", strconv.FormatFloat(float64(expiry.Unix()), 'g', -1, 64)))
}
