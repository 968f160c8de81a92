// Package compat runs unmodified third-party programs and libraries against `epaxos agent`. It is a module of its own,
// so that they are not dependencies of epaxos. `.ci/run compat` runs the quick tests, and make has targets for the
// rest.
package compat

import (
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/internal/freeport"
	"github.com/epaxos/epaxos/verification/poll"
)

var long = flag.Bool("long", false, "also run the slow tests, and fail if a program is missing")

func skipUnlessLong(t *testing.T) {
	t.Helper()
	if !*long {
		t.Skip("this test is slow: use -long")
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// requireCommand skips the test unless a command succeeds.
func requireCommand(t *testing.T, program string, args ...string) {
	t.Helper()
	if err := exec.Command(program, args...).Run(); err != nil && *long {
		t.Fatalf("%s %q: %v", program, args, err)
	} else if err != nil {
		t.Skipf("%s %q: %v", program, args, err)
	}
}

// run returns the output of a command, which must succeed.
func run(t testing.TB, program string, args ...string) string {
	t.Helper()
	output, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, output)
	}
	return string(output)
}

// startCluster starts three replicas in this process. The client profile is at Layout.ProfilePath.
func startCluster(t testing.TB) *loopback.Cluster {
	return startClusterWith(t, loopback.Options{ReplicaCount: 3})
}

func startClusterWith(t testing.TB, options loopback.Options) *loopback.Cluster {
	cluster, err := loopback.New(options)
	check(t, err)
	t.Cleanup(func() { check(t, cluster.Close()) })
	_, err = cluster.DialAll(t.Context(), nil) // waits for the replicas
	check(t, err)
	return cluster
}

func freeAddr(t testing.TB) string {
	addr, err := freeport.Addr()
	check(t, err)
	return addr
}

// process is a server that is killed at the end of the test.
type process struct {
	*exec.Cmd
	addr string
}

// startProcess starts a program and waits until it listens on addr.
func startProcess(t testing.TB, addr, program string, args ...string) process {
	p := process{exec.Command(program, args...), addr}
	p.Stderr = t.Output()
	check(t, p.Start())
	t.Cleanup(p.kill)
	poll.Until(t, program+" to listen", func() (any, bool) {
		conn, err := net.Dial("tcp", addr)
		return err, err == nil && conn.Close() == nil
	})
	return p
}

// kill is kill -9. It can be called more than once.
func (p process) kill() {
	_ = p.Process.Kill()
	_ = p.Wait()
}

var buildProgram = sync.OnceValues(func() (string, error) {
	root, err := filepath.Abs("../..")
	if err != nil {
		return "", err
	}
	build := exec.Command("go", "-C", root, "build", "-o", "bin/epaxos", "./cmd/epaxos")
	build.Stderr = os.Stderr
	if err := build.Run(); err != nil {
		return "", fmt.Errorf("build epaxos: %w", err)
	}
	return filepath.Join(root, "bin/epaxos"), nil
})

// startAgent runs `epaxos agent`. The protocol is the flag that receives a free address: "--http" or "--redis".
func startAgent(t testing.TB, cluster *loopback.Cluster, protocol string, flags ...string) process {
	program, err := buildProgram()
	check(t, err)
	addr := freeAddr(t)
	args := append([]string{"agent", "--profile", cluster.Layout.ProfilePath, protocol, addr}, flags...)
	return startProcess(t, addr, program, args...)
}
