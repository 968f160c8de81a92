package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// find returns the first group of a pattern in a file of the repository.
func find(t *testing.T, file, pattern string) string {
	text, err := os.ReadFile(filepath.Join("../..", file))
	require.NoError(t, err)
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	require.NotNil(t, match, "%s in %s", pattern, file)
	return string(match[1])
}

// postinstall returns the commands that the script runs on a new machine with buffers of some size. The script finds
// substitutes for all programs.
func postinstall(t *testing.T, bufferBytes, args string) string {
	dir := t.TempDir()
	for name, script := range map[string]string{
		"id": "exit 1", "useradd": `echo useradd "$@"`, "systemctl": "",
		"sysctl": "echo " + bufferBytes, "systemd-sysctl": `echo sysctl "$@"`,
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700))
	}
	cmd := exec.Command("/bin/sh", append([]string{"../../deploy/systemd/postinstall"}, strings.Fields(args)...)...)
	cmd.Env = []string{"PATH=" + dir}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

func TestSettingsOfTheAdministratorTakePrecedence(t *testing.T) {
	require.Less(t, find(t, ".goreleaser.yaml", `sysctl\.d/([^}]+)`), "01", "the file with the last name wins")
	for _, first := range []string{"configure", "1"} {
		require.Equal(t, 2, strings.Count(postinstall(t, "212992", first), "sysctl --prefix=net.core."))
		require.NotContains(t, postinstall(t, "134217728", first), "sysctl")
	}
	for _, upgrade := range []string{"configure 0.1.0", "2"} {
		require.NotContains(t, postinstall(t, "212992", upgrade), "sysctl")
	}
}

func TestAgentAndReplicaHaveUsersOfTheirOwn(t *testing.T) {
	const user = `(?m)^User=(.*)`
	replica, agent := find(t, "deploy/systemd/epaxos.service", user), find(t, "deploy/systemd/epaxos-agent.service", user)
	require.NotEqual(t, replica, agent)
	for _, name := range []string{replica, agent} {
		require.Regexp(t, "useradd .*--user-group .* "+name+"\n", postinstall(t, "0", "2"))
	}
}
