package process

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// heavyCommand is the first argument with which the test binary runs heavyMain.
const heavyCommand = "heavy-user"

// heavyConfig is the second argument.
type heavyConfig struct {
	Workload string
	Profile  string
	Addr     string // of the nearest replica
	IP       net.IP // to send from; nil for any
	Agent    agentAddrs
}

// heavyReport is what processes of the heavy user have achieved.
type heavyReport struct {
	Jobs map[string]jobCount
	Kept []string // acknowledged keys that nobody deletes; one for each transaction
	Leak string   // a job that has read beyond the rights of its user
}

type jobCount struct {
	PerSecond    float64
	Done, Failed int
	Error        string // the first one
}

func (r *heavyReport) add(other heavyReport) {
	r.Kept, r.Leak = append(r.Kept, other.Kept...), cmp.Or(r.Leak, other.Leak)
	if r.Jobs == nil {
		r.Jobs = map[string]jobCount{}
	}
	for name, b := range other.Jobs {
		a := r.Jobs[name]
		r.Jobs[name] = jobCount{a.PerSecond + b.PerSecond, a.Done + b.Done, a.Failed + b.Failed, cmp.Or(a.Error, b.Error)}
	}
}

// heavyProcess is the test's end of a process that runs heavyMain.
type heavyProcess struct {
	cmd    *exec.Cmd
	input  io.Closer
	output *bufio.Reader
}

func startHeavy(t *testing.T, c *cluster.Cluster, site epaxos.ReplicaID, niceness int, config heavyConfig) *heavyProcess {
	cmd := exec.CommandContext(t.Context(), "nice", "-n", fmt.Sprint(niceness), os.Args[0], heavyCommand,
		string(orExit(json.Marshal(config))))
	cmd.Stderr = os.Stderr
	p := &heavyProcess{cmd, orExit(cmd.StdinPipe()), bufio.NewReader(orExit(cmd.StdoutPipe()))}
	require.NoError(t, c.AtSite(site, cmd.Start))
	t.Cleanup(func() { cmd.Wait() })
	return p
}

// awaitLoad waits for the first success of a job.
func (p *heavyProcess) awaitLoad(t *testing.T) {
	defer time.AfterFunc(time.Minute, func() { p.cmd.Process.Kill() }).Stop()
	_, err := p.output.ReadString('\n')
	require.NoError(t, err, "the heavy user achieves nothing")
}

func (p *heavyProcess) stop(t *testing.T) (report heavyReport) {
	require.NoError(t, p.input.Close())
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGCONT))
	require.NoError(t, json.NewDecoder(p.output).Decode(&report))
	return report
}

// application is the state of heavyMain.
type application struct {
	heavyConfig
	profile  profile.Profile
	announce func()

	mu     sync.Mutex
	report heavyReport
}

// heavyMain runs the jobs of a workload. It prints a line after the first success, and a report when its input ends.
func heavyMain(config string) {
	a := &application{report: heavyReport{Jobs: map[string]jobCount{}}, announce: sync.OnceFunc(func() { fmt.Println() })}
	orExit(0, json.Unmarshal([]byte(config), &a.heavyConfig))
	a.profile = orExit(profile.Load(a.Profile))
	began := time.Now()
	w := workloads[slices.IndexFunc(workloads, func(w workload) bool { return w.name == a.Workload })]
	for _, j := range w.jobs {
		for range max(j.clients, 1) {
			go a.startWorkers(j)
		}
	}
	go a.tryForbiddenReads()
	io.Copy(io.Discard, os.Stdin)
	a.mu.Lock() // until the process ends
	for name, count := range a.report.Jobs {
		count.PerSecond = float64(count.Done) / time.Since(began).Seconds()
		a.report.Jobs[name] = count
	}
	orExit(0, json.NewEncoder(os.Stdout).Encode(a.report))
}

// startWorkers starts the workers of a job that share one client.
func (a *application) startWorkers(j job) {
	w := &worker{application: a, job: j.name}
	for j.clients > 0 && w.Client == nil {
		var err error
		if w.Client, err = a.dial(); err != nil {
			w.count(err)
		}
	}
	for range j.workers {
		go func() {
			for {
				w.count(j.step(context.Background(), w))
			}
		}()
	}
}

// tryForbiddenReads tries to read a key of the light user once per second.
func (a *application) tryForbiddenReads() {
	var client *clients.Client
	for range time.Tick(time.Second) {
		if client == nil {
			client, _ = a.dial()
		}
		for _, level := range []clients.Consistency{clients.Linearizable, clients.Stale} {
			if client != nil && errOf(client.Get(context.Background(), lightKey, level)) == nil {
				(&worker{application: a, job: "gets of the light user's key"}).count(errLeak)
			}
		}
	}
}

// dial connects a client that prefers the replica at its site.
func (a *application) dial() (*clients.Client, error) {
	return clients.Dial(context.Background(), []string{a.Addr}, clients.WithTLS(a.profile.TLS),
		clients.WithPolicy(clients.Policy{Margin: time.Second}), clients.WithPacketConn(a.listen))
}

func (a *application) listen() (net.PacketConn, error) {
	return net.ListenUDP("udp", &net.UDPAddr{IP: a.IP})
}

// worker is what the step of a job works with.
type worker struct {
	*application
	*clients.Client // nil if the job has no clients
	job             string
}

// errLeak is the result of a step that has read beyond the rights of its user.
var errLeak = errors.New("a forbidden read has succeeded")

// count adds the result of a step to the report. After an error, it pauses briefly.
func (w *worker) count(err error) {
	w.mu.Lock()
	count := w.report.Jobs[w.job]
	switch {
	case err == nil:
		count.Done++
		w.announce()
	case err == errLeak:
		w.report.Leak = w.job
	case errors.Is(err, clients.ErrInvalid):
		log.Fatalf("%s cause no load: %v", w.job, err)
	case !errors.Is(err, clients.ErrForbidden): // that follows the removal
		count.Failed, count.Error = count.Failed+1, cmp.Or(count.Error, err.Error())
	}
	w.report.Jobs[w.job] = count
	w.mu.Unlock()
	if err != nil {
		time.Sleep(10 * time.Millisecond)
	}
}

// keep notes that a key must survive, unless its write has failed. It returns err.
func (w *worker) keep(key string, err error) error {
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.report.Kept = append(w.report.Kept, key)
	}
	return err
}
