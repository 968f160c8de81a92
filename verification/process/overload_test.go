package process

import (
	"context"
	"flag"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

var overloadFlag = flag.Duration("overload", 0, "TestOverload runs each workload for this long")

const overloadHeader = `| workload | MiB | p50, ms | p99, ms | worst, ms | memory, MiB | removal, ms | heavy user, per second |
|---|--:|--:|--:|--:|--:|--:|---|`

// TestOverload lets a heavy user run each workload while a light user probes every replica, and checks five promises:
//
//  1. No replica stops.
//  2. Acknowledged writes survive a crash of all replicas, and nobody reads beyond its rights.
//  3. Anonymous memory stays below limits.memory.
//  4. An administrator connects and removes the heavy user within ten seconds.
//  5. The light user sees no error, keeps a lease of ten seconds, and has a p99 below one second.
//
// It only uses what users see, so that -program can name another version.
func TestOverload(t *testing.T) {
	if *overloadFlag == 0 {
		t.Skip("measures time: run it with make campaign NAME=overload")
	}
	table := []string{overloadHeader}
	for _, w := range workloads {
		sizes := []int{512}
		if w.alsoWith256MiB {
			sizes = append(sizes, 256)
		}
		for _, memoryMiB := range sizes {
			t.Run(fmt.Sprintf("%s-%dMiB", w.name, memoryMiB), func(t *testing.T) {
				// The heavy user stands for other machines, so it only gets the processor time that the replicas leave.
				o := overload{T: t, workload: w, memoryMiB: memoryMiB, duration: *overloadFlag, niceness: 19}
				o.run()
				table = append(table, o.row())
				t.Log(o.row())
				o.checkTimes()
			})
		}
	}
	fmt.Println(strings.Join(table, "\n"))
}

// TestShortOverload only checks the promises that do not depend on the speed of the machine.
func TestShortOverload(t *testing.T) {
	longtest.Only(t, "overloads real processes")
	o := overload{T: t, workload: workloads[0], memoryMiB: 512, duration: time.Second}
	o.run()
	require.NotEmpty(t, o.heavy.Kept)
}

// overload is one run of a workload.
type overload struct {
	*testing.T
	workload  workload
	memoryMiB int
	duration  time.Duration
	niceness  int // of the heavy user's processes

	cluster *cluster.Cluster
	light   lightUser
	heavy   heavyReport
	memory  memoryPeak
	removal time.Duration
}

// run runs the workload, and checks the promises except for what checkTimes does.
func (o *overload) run() {
	if runtime.GOOS != "linux" {
		o.Skip("needs /proc and several loopback addresses")
	}
	o.startCluster()
	ctx, cancel := context.WithCancel(o.Context())
	var sampling sync.WaitGroup
	for _, r := range o.cluster.Replicas {
		sampling.Go(func() { o.memory.sample(ctx, r.PID) })
	}
	defer func() {
		cancel()
		sampling.Wait()
		assert.Positive(o, o.memory.anonymousMiB, "the memory was not sampled")
		assert.Less(o, o.memory.anonymousMiB, o.memoryMiB, "promise 3: anonymous memory in MiB")
		select {
		case err := <-o.cluster.Crashes():
			o.Error("promise 1:", err)
		default:
		}
	}()
	o.runUsers()
	assert.Empty(o, o.heavy.Leak, "promise 2: a read beyond the rights")
	o.checkWritesSurviveACrash()
}

func (o *overload) startCluster() {
	options := cluster.Options{ReplicaCount: 3, Flags: []string{"--limits-memory", fmt.Sprint(o.memoryMiB, "MiB")}}
	if o.workload.rtt > 0 {
		options.Profile, options.OwnRouter = cluster.UniformProfile(3, o.workload.rtt), true
	}
	o.cluster = startClusterWith(o.T, options)
	if o.workload.rtt > 0 {
		require.NoError(o, o.cluster.Network.SetLinks(wan.Link{BitsPerSecond: o.workload.bitsPerSecond}))
	}
}

// runUsers runs both users until an administrator has removed the heavy one.
func (o *overload) runUsers() {
	c, w := o.cluster, o.workload
	heavy := addUser(o.T, c, "heavy", "heavy/", "redis/0/heavy/")
	o.light.user = addUser(o.T, c, "light", "light/", "redis/0/light/")
	for _, r := range c.Replicas {
		o.light.awaitService(o.T, r, lightKey).Close() // the replica now knows both users
	}
	if w.prepare != nil {
		client := heavy.awaitService(o.T, c.Replicas[0], "heavy/ready")
		require.NoError(o, w.prepare(o.Context(), client))
		client.Close()
	}
	if w.usesAgent {
		o.light.agent = startAgent(o.T, c)
	}
	replicas := c.Replicas
	if w.outage {
		require.NoError(o, replicas[2].Kill())
		replicas = replicas[:2]
	}

	stopProbes := o.light.start(o.T, replicas, w.probes)
	defer stopProbes()
	var processes []*heavyProcess
	for _, r := range replicas {
		config := heavyConfig{Workload: w.name, Profile: profilePath(c, "heavy"), Addr: r.Addr, Agent: o.light.agent}
		if w.rtt == 0 { // otherwise, the site has an address of its own
			config.IP = heavyIP
		}
		processes = append(processes, startHeavy(o.T, c, r.ID, o.niceness, config))
	}
	for _, p := range processes {
		p.awaitLoad(o.T)
	}
	switch {
	case w.outage:
		o.rejoinUnderLoad(c.Replicas[2])
	case w.frozen:
		o.freezeRepeatedly(processes)
	default:
		time.Sleep(o.duration)
	}
	o.removeHeavyUser()
	for _, p := range processes {
		o.heavy.add(p.stop(o.T))
	}
	o.checkRemoved(heavy, replicas[0])
}

// checkRemoved checks that a removed user has no access. A replica may still accept its connection until it has executed
// the removal, but no write.
func (o *overload) checkRemoved(removed user, r *cluster.Replica) {
	ctx, cancel := context.WithTimeout(o.Context(), time.Minute)
	defer cancel()
	const key = "heavy/after-removal"
	if client, err := removed.dialOnly(ctx, r); err == nil {
		_, err = client.Put(ctx, key, nil)
		client.Close()
		assert.Error(o, err, "promise 4: the removed user writes")
	}
	admin, err := user{o.cluster.ClientProfile, o.cluster}.dialOnly(ctx, r)
	require.NoError(o, err)
	defer admin.Close()
	result, err := admin.Get(ctx, key) // this waits for the removal
	require.NoError(o, err)
	assert.Zero(o, result.Version, "promise 4: the removed user writes")
	_, err = removed.dialOnly(ctx, r)
	assert.ErrorIs(o, err, clients.ErrForbidden, "promise 4: the removed user connects")
}

// rejoinUnderLoad starts a replica after half of the time. The load goes on at least until it has caught up.
func (o *overload) rejoinUnderLoad(r *cluster.Replica) {
	time.Sleep(o.duration / 2)
	began := time.Now()
	require.NoError(o, r.Start(o.Context()))
	o.light.awaitService(o.T, r, lightKey).Close()
	ctx, cancel := context.WithTimeout(o.Context(), 2*time.Minute)
	defer cancel()
	admin, err := user{o.cluster.ClientProfile, o.cluster}.dialOnly(ctx, r)
	require.NoError(o, err)
	defer admin.Close()
	// A replica that is behind can execute a write of another key, but this read waits for all that it has missed.
	_, err = admin.Range(ctx, clients.Prefix(keptPrefix), clients.Limit(1), clients.KeysOnly())
	assert.NoError(o, err, "replica %d does not catch up", r.ID)
	o.Logf("replica %d has taken %.0f s to rejoin", r.ID, time.Since(began).Seconds())
	time.Sleep(time.Until(began.Add(o.duration / 2)))
}

// freezeRepeatedly stops the processes three times, for nine tenths of the time. They are still stopped at the end.
func (o *overload) freezeRepeatedly(processes []*heavyProcess) {
	signal := func(s syscall.Signal, wait time.Duration) {
		for _, p := range processes {
			require.NoError(o, p.cmd.Process.Signal(s))
		}
		time.Sleep(wait)
	}
	for range 3 {
		signal(syscall.SIGCONT, o.duration/30)
		signal(syscall.SIGSTOP, o.duration*9/30)
	}
}

func (o *overload) removeHeavyUser() {
	began := time.Now()
	result, err := o.cluster.Command(o.Context(), "access", "remove", "heavy", "--timeout", "1m")
	o.removal = time.Since(began)
	require.NoError(o, err)
	assert.NoError(o, result.Err(), "promise 4")
}

func (o *overload) checkWritesSurviveACrash() {
	ctx, cancel := context.WithTimeout(o.Context(), scenarioTimeout)
	defer cancel()
	require.NoError(o, o.cluster.KillAll(), "promise 1")
	require.NoError(o, o.cluster.Start(ctx), "promise 2")
	for _, r := range o.cluster.Replicas {
		o.light.awaitService(o.T, r, lightKey).Close()
	}
	admin, err := o.cluster.Dial(ctx, 1)
	require.NoError(o, err)
	defer admin.Close()
	for prefix, acknowledged := range map[string][]string{"light/": o.light.kept, keptPrefix: o.heavy.Kept} {
		missing := map[string]bool{}
		for _, key := range acknowledged {
			missing[key] = true
		}
		for pair, err := range admin.Scan(ctx, clients.Prefix(prefix), clients.KeysOnly()) {
			require.NoError(o, err, "promise 2")
			delete(missing, pair.Key)
		}
		assert.Zero(o, len(missing), "promise 2: lost keys among %d with the prefix %s", len(acknowledged), prefix)
	}
}

// checkTimes checks what depends on the speed of the machine. That includes errors, which may be timeouts.
func (o *overload) checkTimes() {
	o.Logf("the slowest of %d probes: %s", len(o.light.delays), o.light.slowest)
	for _, j := range o.workload.jobs {
		count := o.heavy.Jobs[j.name]
		if count.Failed > 0 {
			o.Logf("%s: %d have failed, for example with: %s", j.name, count.Failed, count.Error)
		}
		assert.Positive(o, count.Done+count.Failed, "the heavy user has sent no %s", j.name)
	}
	assert.Less(o, o.removal, 10*time.Second, "promise 4")
	assert.Zero(o, o.light.failed, "promise 5: errors of the light user, the first: %v", o.light.firstErr)
	p99Max := time.Second
	if o.workload.bitsPerSecond > 0 { // docs/limits.md gives up the second on a slow link
		p99Max = 2 * time.Second
	}
	assert.Less(o, o.light.percentile(99), p99Max, "promise 5: p99 of the light user")
}

// row returns a row for the table of overloadHeader.
func (o *overload) row() string {
	var rates []string
	for _, j := range o.workload.jobs {
		rates = append(rates, fmt.Sprintf("%.1f %s", o.heavy.Jobs[j.name].PerSecond, j.name))
	}
	ms := func(percent int) int64 { return o.light.percentile(percent).Milliseconds() }
	return fmt.Sprintf("| %s | %d | %d | %d | %d | %d | %d | %s |", o.workload.name, o.memoryMiB, ms(50), ms(99), ms(100),
		o.memory.anonymousMiB, o.removal.Milliseconds(), strings.Join(rates, ", "))
}
