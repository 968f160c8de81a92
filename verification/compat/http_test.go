package compat

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/experiments/loopback"
)

// httpExamples returns the code blocks of a section of the guide, with the addresses of these agents.
func httpExamples(t *testing.T, heading string, agents ...process) []string {
	return examplesOf(t, "http.md", heading, agents...)
}

func examplesOf(t *testing.T, page, heading string, agents ...process) (blocks []string) {
	guide, err := os.ReadFile("../../docs/" + page)
	check(t, err)
	_, section, _ := strings.Cut(string(guide), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for i, agent := range agents {
		section = strings.ReplaceAll(section, fmt.Sprint("127.0.0.1:", 8500+i), agent.addr)
	}
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	return blocks
}

// expectLines checks that each line of output contains the text at its position.
func expectLines(t *testing.T, output string, want ...string) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(output), "\n")
	for i := range want {
		if len(lines) != len(want) || !strings.Contains(lines[i], want[i]) {
			t.Fatalf("want %d lines, with %s in line %d:\n%s", len(want), want[i], i+1, output)
		}
	}
}

func TestHTTPExamples(t *testing.T) {
	requireCommand(t, "curl", "--version")
	agent := startAgent(t, startClusterWith(t, loopback.Options{ReplicaCount: 1}), "--http")
	t.Run("curl", func(t *testing.T) {
		expectLines(t, run(t, "sh", "-ec", httpExamples(t, "With curl", agent)[0]),
			`"version":1`, `"value":"blue"`, `"key":"painted"`, `"count":2`)
		expectLines(t, run(t, "sh", "-ec", httpExamples(t, "Repeat a write safely", agent)[0]),
			`"value":"1"`, `"value":"1"`)
		expectLines(t, run(t, "sh", "-ec", examplesOf(t, "jobs.md", "Over HTTP", agent)[0]),
			`"succeeded":true`, `{"succeeded":true`, `"jobs":[]`)
		expectLines(t, run(t, "sh", "-ec", httpExamples(t, "Repeat a write safely", agent)[1]),
			`"value":"1"`, `"value":"1"`, `"outcome":"applied"`, `{"session"`, `{"session"`)
		expectLines(t, run(t, "sh", "-ec", httpExamples(t, "Elections", agent)[0]),
			`"token":1`, `"value":"db1:5432"`, `"revoked"`)
	})
	t.Run("a generated client", func(t *testing.T) {
		requireCommand(t, "npm", "--prefix", "testdata/node", "ls")
		blocks, dir := httpExamples(t, "A generated client", agent), t.TempDir()
		modules, err := filepath.Abs("testdata/node/node_modules")
		check(t, err)
		check(t, os.Symlink(modules, filepath.Join(dir, "node_modules")))
		check(t, os.WriteFile(filepath.Join(dir, "main.mjs"), []byte(blocks[1]), 0o600))
		t.Chdir(dir)
		run(t, "sh", "-ec", blocks[0])
		expectLines(t, run(t, "node", "main.mjs"), "written")
	})
}

// While the key changes, the agent of the watch is killed, and then each replica in turn.
func TestHTTPWatchInPythonMissesNoChange(t *testing.T) {
	requireCommand(t, "python3", "--version")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cluster := startCluster(t)
	first, second := startAgent(t, cluster, "--http"), startAgent(t, cluster, "--http")
	python := exec.CommandContext(ctx, "python3", "-c", httpExamples(t, "Watches", first, second)[0])
	python.Stderr = t.Output()
	output, err := python.StdoutPipe()
	check(t, err)
	check(t, python.Start())
	defer process{Cmd: python}.kill()
	lines := bufio.NewScanner(output)
	expect := func(want string) {
		t.Helper()
		if !lines.Scan() || lines.Text() != want {
			t.Fatalf("the watch has printed %q, want %q", lines.Text(), want)
		}
	}
	expect("current None None")
	client, next := goClient(t, cluster), 0
	putAndExpect := func(meanwhile func()) {
		const count = 20
		for i := range count {
			if i == count/2 {
				meanwhile()
			}
			_, err := client.Put(ctx, "config/a", fmt.Append(nil, next+i))
			check(t, err)
		}
		for range count {
			expect(fmt.Sprint("put config/a ", next))
			next++
		}
	}
	putAndExpect(first.kill)
	for _, replica := range client.Replicas() { // one of them serves the watch
		putAndExpect(func() { check(t, cluster.Kill(replica.Replica)) })
		check(t, cluster.Restart(replica.Replica))
		_, err := cluster.DialAll(ctx, nil) // waits for the replicas
		check(t, err)
	}
}

// The program's first agent loses the response to each write, and is then killed. So is each replica in turn.
func TestPythonProgramOrdersLeadsAndShips(t *testing.T) {
	requireCommand(t, "python3", "--version")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cluster := startCluster(t)
	first, second := startAgent(t, cluster, "--http"), startAgent(t, cluster, "--http")
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: first.addr})
	proxy.ModifyResponse = func(*http.Response) error { return errors.New("the response is lost") }
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	lossy := httptest.NewServer(proxy)
	defer lossy.Close()

	python := exec.CommandContext(ctx, "python3", "../../docs/examples/orders.py", lossy.URL, "http://"+second.addr)
	python.Stderr = t.Output()
	input, err := python.StdinPipe()
	check(t, err)
	output, err := python.StdoutPipe()
	check(t, err)
	check(t, python.Start())
	defer process{Cmd: python}.kill()
	lines, orders := bufio.NewScanner(output), 0
	order := func(id string, count int) {
		t.Helper()
		fmt.Fprintln(input, id)
		lines.Scan()
		expectLines(t, lines.Text(), fmt.Sprint("ordered ", count))
	}
	client := goClient(t, cluster)
	for _, replica := range client.Replicas() {
		check(t, cluster.Kill(replica.Replica))
		orders++
		order(fmt.Sprint("book-", orders), orders)
		check(t, cluster.Restart(replica.Replica))
		_, err := cluster.DialAll(ctx, nil) // waits for the replicas
		check(t, err)
	}
	first.kill()
	order("book-1", 1)
	check(t, input.Close())

	var shipped []string
	for len(shipped) < orders && lines.Scan() {
		shipped = append(shipped, lines.Text())
	}
	expectLines(t, strings.Join(slices.Sorted(slices.Values(shipped)), "\n"), "book-1", "book-2", "book-3")
	for key, want := range map[string]string{"shop/ordered": "3", "shop/shipped": "3", "shop/shipper/value": "python"} {
		if got, err := client.Get(ctx, key); err != nil || string(got.Value) != want {
			t.Errorf("%s is %q, want %q: %v", key, got.Value, want, err)
		}
	}
}
