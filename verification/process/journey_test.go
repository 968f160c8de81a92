package process

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/poll"
)

var journeyFlag = flag.Bool("journey", false, "run TestJourney")

// The replicas of the journey, by site. The first three form the cluster.
var (
	journeyReplicas = []string{"paris", "tokyo", "lima", "osaka", "cairo"}
	journeyNames    = append([]string{"admin", "shop"}, journeyReplicas...)
)

// journey is a set of machines in five regions. Each name has a directory with its certificate, data and log.
type journey struct {
	*testing.T
	dir       string
	router    *wan.Router
	upgraded  []string // the settings of the next version, once the upgrade has begun
	processes map[string]*exec.Cmd
	writers   []*journeyWriter
}

// journeyWriter increments a key, one request after the other.
type journeyWriter struct {
	key     string
	count   atomic.Int64 // acknowledged increments
	longest atomic.Int64 // the longest request of the current step, as a time.Duration
}

// TestJourney does what docs/operations.md and docs/certificates.md tell an operator, with an authority from openssl.
// Clients write all the time, and no request may fail. No data directory is copied.
func TestJourney(t *testing.T) {
	if !*journeyFlag {
		t.Skip("takes two minutes, and needs openssl and network namespaces: run it with make journey")
	}
	j := newJourney(t)
	pki := j.runOpenSSLRecipe("")
	j.install(pki, identity.AuthorityCertificateFile, identity.CertificateFile, identity.KeyFile)
	j.step("form the cluster", func() {
		j.serve(0, 1, 2)
		j.run("form")
		j.run("form") // it is safe to repeat
		j.run("access add shop --write shop/ --write redis/")
	})
	stopWriters := j.startWriters()
	j.step("wipe a disk", func() {
		j.wipe(1)
		j.serve(1)
		j.run("member replace tokyo")
	})
	j.step("replace all certificates", func() {
		j.install(j.runOpenSSLRecipe(pki), identity.KeyFile, identity.CertificateFile)
	})
	j.replaceAuthority(pki)
	j.step("grow to five", func() {
		j.serve(3, 4)
		j.run("member add osaka")
		j.run("member add cairo")
		require.Contains(t, j.run("member list"), "of 5 voters")
	})
	j.upgraded = []string{fmt.Sprint("EPAXOS_FORMAT_MAX=", wire.Format+1)}
	for site, name := range journeyReplicas {
		j.step("upgrade "+name, func() {
			require.NoError(t, j.stop(name, syscall.SIGTERM))
			j.serve(site)
			if site == len(journeyReplicas)-1 { // now "epaxos check" asks for the last step
				j.awaitOutput("check", "raise-format")
				require.Contains(t, j.run("member raise-format"), fmt.Sprintf("format level %d from epoch", wire.Format+1))
			}
		})
	}
	stopWriters()
	j.restoreOnEmptyMachines()
}

func newJourney(t *testing.T) *journey {
	regions, err := wan.Named("wan5")
	require.NoError(t, err)
	emulator, err := wan.New(regions, *seedFlag)
	require.NoError(t, err)
	j := &journey{T: t, dir: t.TempDir(), processes: map[string]*exec.Cmd{}}
	j.router, err = wan.NewRouter(emulator)
	require.NoError(t, err)
	t.Cleanup(func() {
		for name := range j.processes {
			_ = j.stop(name, syscall.SIGKILL) // the error is the signal
		}
		for _, name := range journeyNames {
			if log, _ := os.ReadFile(filepath.Join(j.dir, name, "log")); t.Failed() {
				t.Logf("the end of the log of %s:\n%s", name, log[max(0, len(log)-4000):])
			}
		}
		assert.NoError(t, j.router.Close())
	})
	return j
}

// runOpenSSLRecipe runs the commands of docs/certificates.md in a new directory, and returns it. If authority is not
// empty, it is the directory of an earlier run, whose authority signs the certificates.
func (j *journey) runOpenSSLRecipe(authority string) (dir string) {
	blocks := codeBlocks(j.T, filepath.Join(root, "docs", "certificates.md"))
	i := slices.IndexFunc(blocks, func(b codeBlock) bool { return strings.HasPrefix(b.lines[0], "openssl") })
	create, issue, _ := strings.Cut(strings.Join(blocks[i].lines, "\n"), "\n\n")
	if authority != "" {
		create = fmt.Sprintf("cp %q/ca*.pem .", authority)
	}
	cmd := exec.Command("sh", "-ec", create+"\n"+issue+"\nissue replica osaka; issue replica cairo; issue client shop")
	cmd.Dir = j.TempDir()
	output, err := cmd.CombinedOutput()
	require.NoError(j, err, "%s", output)
	return cmd.Dir
}

// install copies files of all names from the directory of an authority to their machines. Like cp, it is not atomic.
func (j *journey) install(pki string, files ...string) {
	for _, file := range files {
		for _, name := range journeyNames {
			j.writeFile(name, file, filepath.Join(pki, name, file))
		}
	}
}

// writeFile writes the concatenation of some files to a machine.
func (j *journey) writeFile(name, file string, sources ...string) {
	var content []byte
	for _, source := range sources {
		part, err := os.ReadFile(source)
		require.NoError(j, err)
		content = append(content, part...)
	}
	require.NoError(j, os.MkdirAll(filepath.Join(j.dir, name), 0o700))
	require.NoError(j, os.WriteFile(filepath.Join(j.dir, name, file), content, 0o600))
}

func (j *journey) replaceAuthority(old string) {
	const ca = identity.AuthorityCertificateFile
	next := j.runOpenSSLRecipe("")
	j.step("trust a second authority", func() {
		for _, name := range journeyNames {
			j.writeFile(name, ca, filepath.Join(old, ca), filepath.Join(next, ca))
		}
	})
	j.step("use its certificates", func() { j.install(next, identity.CertificateFile, identity.KeyFile) })
	j.step("remove the first authority", func() {
		j.install(next, ca)
		for _, name := range journeyReplicas[:3] {
			j.awaitLog(name, "no longer trusted")
		}
	})
	j.writeFile("thief", ca, filepath.Join(old, ca), filepath.Join(next, ca))
	for _, file := range []string{identity.CertificateFile, identity.KeyFile} {
		j.writeFile("thief", file, filepath.Join(old, "admin", file))
	}
	output, err := j.try("thief", "status")
	require.Error(j, err)
	require.Contains(j, output, "rejected this client's certificate")
}

func (j *journey) restoreOnEmptyMachines() {
	backup := filepath.Join(j.dir, "backup.snapshot")
	j.run("snapshot save " + backup)
	writers := j.writers
	j.writers = nil
	j.step("restore a backup on empty machines", func() {
		for site := range journeyReplicas {
			j.wipe(site)
		}
		j.serve(0, 1, 2)
		j.run("form --confirm-users --restore " + backup)
	})
	for _, w := range writers {
		output, err := j.try("shop", "incr "+w.key+" -o raw")
		require.NoError(j, err, output)
		require.Equal(j, fmt.Sprint(w.count.Load()+1), strings.TrimSpace(output), w.key)
	}
}

// step runs a part of the journey. Afterwards, "epaxos check" must find no problem, and all writers must make progress.
func (j *journey) step(name string, run func()) {
	j.Helper()
	began := time.Now()
	run()
	poll.Until(j, "a healthy cluster after: "+name, func() (string, bool) {
		output, err := j.try("admin", "check")
		return output, err == nil
	})
	took, longest := time.Since(began), time.Duration(0)
	for _, w := range j.writers {
		before := w.count.Load()
		poll.Until(j, "writes of "+w.key, func() (bool, bool) { return true, j.Failed() || w.count.Load() >= before+3 })
		longest = max(longest, time.Duration(w.longest.Swap(0)))
	}
	require.False(j, j.Failed(), name)
	j.Logf("%-36s %5.1f s; longest write %4d ms", name, took.Seconds(), longest.Milliseconds())
}

// addrs returns the addresses of the first three machines. They are all that replicas and clients are ever told.
func (j *journey) addrs() (all []string) {
	for site := range 3 {
		all = append(all, fmt.Sprint(j.router.Addr(site), ":7400"))
	}
	return all
}

// command prepares the program with the certificate of a name, and without any configuration file.
func (j *journey) command(name, line string) *exec.Cmd {
	cmd := exec.Command(binary, strings.Fields(line)...)
	files := identity.FilesIn(filepath.Join(j.dir, name))
	cmd.Dir, cmd.Env = filepath.Join(j.dir, name), []string{
		"EPAXOS_ENDPOINTS=" + strings.Join(j.addrs(), ","),
		"EPAXOS_TLS_CA=" + files.CA, "EPAXOS_TLS_CERT=" + files.Cert, "EPAXOS_TLS_KEY=" + files.Key,
	}
	return cmd
}

// try runs a command as a user in the first region.
func (j *journey) try(user, line string) (string, error) {
	cmd := j.command(user, line)
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	require.NoError(j, j.router.Do(0, cmd.Start))
	defer time.AfterFunc(scenarioTimeout, func() { _ = cmd.Process.Kill() }).Stop()
	err := cmd.Wait()
	return output.String(), err
}

func (j *journey) run(line string) string {
	j.Helper()
	output, err := j.try("admin", line)
	require.NoError(j, err, "epaxos %s:\n%s", line, output)
	return output
}

// awaitOutput repeats a command until its output contains a text.
func (j *journey) awaitOutput(line, text string) {
	poll.Until(j, fmt.Sprintf("%q from %s", text, line), func() (string, bool) {
		output, _ := j.try("admin", line)
		return output, strings.Contains(output, text)
	})
}

func (j *journey) start(site int, name string, cmd *exec.Cmd) {
	log, err := os.OpenFile(filepath.Join(j.dir, name, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	require.NoError(j, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	require.NoError(j, j.router.Do(site, cmd.Start))
	j.processes[name] = cmd
}

// serve starts replicas, all with the same command line.
func (j *journey) serve(sites ...int) {
	for _, site := range sites {
		cmd := j.command(journeyReplicas[site], "serve --dir data --join "+strings.Join(j.addrs(), ","))
		cmd.Env = append(cmd.Env, j.upgraded...)
		j.start(site, journeyReplicas[site], cmd)
	}
}

func (j *journey) stop(name string, signal os.Signal) error {
	cmd := j.processes[name]
	delete(j.processes, name)
	require.NoError(j, cmd.Process.Signal(signal))
	return cmd.Wait()
}

func (j *journey) wipe(site int) {
	name := journeyReplicas[site]
	require.ErrorContains(j, j.stop(name, syscall.SIGKILL), "killed", "%s had stopped by itself", name)
	require.NoError(j, os.RemoveAll(filepath.Join(j.dir, name, "data")))
}

func (j *journey) awaitLog(name, text string) {
	poll.Until(j, fmt.Sprintf("%q in the log of %s", text, name), func() (error, bool) {
		log, err := os.ReadFile(filepath.Join(j.dir, name, "log"))
		return err, strings.Contains(string(log), text)
	})
}

// startWriters starts a Go client in each of the first three regions, and a Redis client with an agent.
func (j *journey) startWriters() (stop func()) {
	ctx, cancel := context.WithCancel(j.Context())
	var running sync.WaitGroup
	start := func(key string, increment func() (string, error)) {
		w := &journeyWriter{key: key}
		j.writers = append(j.writers, w)
		running.Go(func() { w.run(ctx, j.T, increment) })
	}
	files := identity.FilesIn(filepath.Join(j.dir, "shop"))
	source := profile.Source{Endpoints: j.addrs(), CA: files.CA, Cert: files.Cert, Key: files.Key}
	for site, name := range journeyReplicas[:3] {
		client, err := source.Dial(ctx,
			clients.WithPacketConn(func() (net.PacketConn, error) { return j.router.ListenPacket(site) }))
		require.NoError(j, err)
		j.Cleanup(func() { client.Close() })
		start("shop/"+name, func() (string, error) {
			result, err := client.Increment(context.Background(), "shop/"+name, 1)
			return string(result.Value), err
		})
	}
	start("redis/0/visits", j.startAgent())
	stop = func() {
		cancel()
		running.Wait()
	}
	j.Cleanup(stop)
	return stop
}

// startAgent starts an agent in the second region, and returns a function that increments a key through it.
func (j *journey) startAgent() (increment func() (string, error)) {
	const addr = "127.0.0.1:6379"
	j.start(1, "shop", j.command("shop", "agent --redis "+addr))
	j.awaitLog("shop", "serving the Redis protocol")
	var conn net.Conn
	require.NoError(j, j.router.Do(1, func() (err error) {
		conn, err = net.Dial("tcp", addr)
		return err
	}))
	j.Cleanup(func() { conn.Close() })
	replies := bufio.NewReader(conn)
	return func() (string, error) {
		if _, err := fmt.Fprint(conn, "*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n"); err != nil {
			return "", err
		}
		reply, err := replies.ReadString('\n')
		return strings.Trim(reply, ":\r\n"), err
	}
}

// run increments until ctx ends. Each increment must succeed, and take effect exactly once.
func (w *journeyWriter) run(ctx context.Context, t *testing.T, increment func() (string, error)) {
	for ctx.Err() == nil {
		began := time.Now()
		value, err := increment()
		w.longest.Store(max(w.longest.Load(), int64(time.Since(began))))
		if want := fmt.Sprint(w.count.Add(1)); err != nil || value != want {
			t.Errorf("increment %s: %q, %v; want %s", w.key, value, err, want)
			return
		}
	}
}
