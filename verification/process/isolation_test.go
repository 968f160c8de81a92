package process

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

var (
	isolationFlag   = flag.Duration("isolation", 0, "TestIsolation runs each attack for at least this long")
	attackFlag      = flag.String("attack", "", "TestIsolation only runs these attacks, separated by commas")
	votersFlag      = flag.Int("voters", 3, "the number of replicas of TestIsolation, at least three")
	niceFlag        = flag.Int("nice", 19, "the niceness of the attacker of TestIsolation; 0 competes with the replicas")
	rttFlag         = flag.Duration("rtt", 0, "the round trip between the replicas of TestIsolation; needs root")
	lossFlag        = flag.Float64("loss", 0, "with -rtt: the part of the packets between these replicas that is lost")
	mbitsFlag       = flag.Int("mbits", 0, "with -rtt: the bandwidth between two of these replicas, in Mbit/s")
	globalFlag      = flag.Duration("global", 0, "TestIsolation runs a command that interferes with everything this often")
	cgroupFlag      = flag.String("cgroup", "", "TestIsolation limits the memory of each replica in a control group below this one")
	coresFlag       = flag.Float64("cores", 0, "with -cgroup: limit each replica and the attacker to these cores instead")
	diskFlag        = flag.String("disk", "", "with -cgroup: limit each replica to 1,000 reads per second from this MAJOR:MINOR instead")
	memoryFlag      = flag.Int("memory", 256, "the least limits.memory of the replicas of TestIsolation, in MiB")
	quotaFlag       = flag.String("quota", "", "the quota of the attacker of TestIsolation, such as 100MiB")
	localFlag       = flag.String("local", "", "TestIsolation makes all replicas local readers of these prefixes, separated by commas")
	aloneFlag       = flag.Bool("alone", false, "the attacker of TestIsolation is the only restricted user; only memory is checked")
	victimRateFlag  = flag.Int("victim-rate", 0, "the victim of TestIsolation also sends this many puts per second to each replica")
	victimTxnsFlag  = flag.Int("victim-txns", 0, "like -victim-rate, with transactions of two keys at the first replica")
	victimStepsFlag = flag.Bool("victim-steps", false, "the victim of TestIsolation also sends requests that take several steps")
	victimListFlag  = flag.Int("victim-list", 0, "the victim of TestIsolation also lists this many thousand short keys")
	victimWatchFlag = flag.Int("victim-watches", 0, "the victim of TestIsolation also wakes this many watches at one replica")
	victimKiBFlag   = flag.Int("victim-kib", 0, "the victim of TestIsolation also writes this much at each replica, every 2 s")
)

const (
	victimDelayMax = time.Second
	probeInterval  = 100 * time.Millisecond
)

// TestIsolation lets a restricted user attack a cluster, while another user probes each replica. No replica may
// stop, exceed its memory by more than a quarter, or delay a probe by more than a second. The attacker stands for
// another machine, so it is a process with the lowest priority and its own address. If there are few processors, it may
// then be too slow to saturate the replicas, so try -nice=0 as well. Afterwards, all replicas must survive a crash.
//
// The total memory includes mapped files, which Linux only reclaims when it must (docs/limits.md). So the test checks
// the anonymous memory. With -cgroup, Linux enforces the limit for the total.
func TestIsolation(t *testing.T) {
	if *isolationFlag == 0 {
		t.Skip("measures time, and needs Linux: run it with make campaign NAME=isolation")
	}
	for _, a := range attacks {
		if isSelected(a.name) {
			t.Run(a.name, func(t *testing.T) { measureAttack(t, a.name) })
		}
	}
}

func isSelected(attack string) bool {
	return *attackFlag == "" || slices.Contains(strings.Split(*attackFlag, ","), attack)
}

// attackNeeds holds the least time, limits.memory and -victim-list with which some attacks have their effect, and
// whether they need -alone.
var attackNeeds = map[string]struct {
	seconds, memoryMiB, thousandsListed int
	alone                               bool
}{
	"ack-history":            {seconds: 20},
	"all-shares":             {seconds: 45},
	"announced-keep-alives":  {seconds: 20},
	"announced-keys":         {seconds: 20},
	"announced-txns":         {seconds: 20},
	"bytes-in-flight":        {memoryMiB: 1024},
	"chain-gaps":             {seconds: 40},
	"chain-renewal":          {seconds: 40},
	"closing-responses":      {seconds: 30},
	"cold-sessions":          {seconds: 45, memoryMiB: 1024},
	"compare-closes":         {seconds: 13},
	"compare-first-requests": {seconds: 13},
	"compare-link-deadline":  {seconds: 24, memoryMiB: 1024},
	"compare-link-forwards":  {seconds: 19},
	"compare-link-windows":   {seconds: 20},
	"conn-churn":             {seconds: 20},
	"conn-downloads":         {seconds: 30, memoryMiB: 4096},
	"conn-frames":            {memoryMiB: 4096},
	"conn-uploads":           {seconds: 30, memoryMiB: 4096},
	"conn-watches":           {seconds: 30, memoryMiB: 4096},
	"conn-waves":             {memoryMiB: 4096},
	"copies":                 {seconds: 50},
	"crash-large-txns":       {seconds: 25},
	"decode-shares":          {seconds: 28},
	"deferred-budgets":       {seconds: 15},
	"down-all-shares":        {seconds: 45},
	"down-held-chains":       {seconds: 18, alone: true},
	"down-held-shares":       {seconds: 18},
	"down-link-renewal":      {seconds: 19},
	"down-plain-disjoint":    {memoryMiB: 1024},
	"down-plain-overlaps":    {memoryMiB: 1024},
	"down-plain-queries":     {memoryMiB: 1024},
	"down-written-overlaps":  {memoryMiB: 1024},
	"down-range-walk":        {seconds: 22},
	"down-serial-pins":       {seconds: 22},
	"down-slow-scans":        {seconds: 45},
	"forward-overflow":       {seconds: 20},
	"expiry-burst":           {seconds: 160, memoryMiB: 4096},
	"fragments":              {seconds: 55},
	"held-shares":            {seconds: 18},
	"hidden-scans":           {seconds: 48},
	"journal-fragments":      {seconds: 15},
	"large-tables":           {seconds: 120},
	"last-acks":              {seconds: 18},
	"lease-history":          {seconds: 240},
	"long-component":         {seconds: 20},
	"long-lease-ends":        {seconds: 32},
	"nested-polls":           {seconds: 20},
	"one-voter-searches":     {seconds: 25, memoryMiB: 1024},
	"outage-sweep":           {seconds: 16, memoryMiB: 1024},
	"raise-record-burst":     {seconds: 20},
	"refused-calls":          {seconds: 30},
	"refused-clients":        {seconds: 30},
	"rejoin-versions":        {seconds: 75},
	"pack-pins":              {seconds: 20},
	"pack-pins-held":         {seconds: 56},
	"repeats-beside-scans":   {seconds: 20},
	"restart-timers":         {memoryMiB: 1024},
	"session-backlog":        {memoryMiB: 1024},
	"silent-largest":         {memoryMiB: 1024},
	"silent-sessions":        {memoryMiB: 1024},
	"slow-folders":           {thousandsListed: 15},
	"down-sparse-puts":       {seconds: 40},
	"sparse-blocks":          {seconds: 14, alone: true},
	"sparse-frames":          {seconds: 30},
	"sparse-gaps":            {seconds: 30},
	"sparse-payloads":        {seconds: 38},
	"sparse-reads":           {seconds: 40},
	"sparse-results":         {seconds: 30},
	"sparse-unsaved":         {seconds: 30},
	"spanning-table":         {seconds: 300},
	"timeout-bursts":         {seconds: 15},
	"uncached-ranges":        {seconds: 20},
	"uncached-values":        {seconds: 20},
	"waiting-instances":      {seconds: 20},
	"write-timeouts":         {seconds: 45},
	"unyielding-reads":       {thousandsListed: 15},
	"unacknowledged":         {seconds: 40},

	"restart-timers-of-tenants":  {memoryMiB: 1024},
	"waiting-instances-and-gets": {seconds: 20},
}

// attackFlags holds the victim or the network without which some attacks have no effect.
var attackFlags = map[string]string{
	"announced-keep-alives":   "-rtt=70ms -mbits=20",
	"announced-keys":          "-rtt=70ms -mbits=20",
	"announced-txns":          "-rtt=70ms -mbits=20",
	"bytes-in-flight":         "-rtt=70ms -victim-late=blobs -steady-rate=100",
	"changes-and-polls":       "-victim-watches=1000",
	"changes-and-scans":       "-victim-watches=1000",
	"compare-closes":          "-rtt=70ms",
	"compare-first-requests":  "-rtt=70ms",
	"compare-link-deadline":   "-rtt=70ms -mbits=15",
	"compare-link-forwards":   "-rtt=70ms -mbits=100",
	"compare-link-windows":    "-rtt=70ms -mbits=20 -victim-txns=700",
	"copies":                  "-rtt=70ms",
	"costly-commands":         "-victim-steady=blobs -steady-rate=36",
	"cycle-gaps":              "-rtt=70ms",
	"deferred-budgets":        "-rtt=70ms -victim-late=deferred -steady-rate=20",
	"down-link-renewal":       "-rtt=70ms -mbits=100",
	"down-quiet-shortage":     "-victim-bursts=uneven,gets,gets,gets,gets,gets -burst-size=3",
	"forward-overflow":        "-rtt=70ms -mbits=20",
	"global-key-cycle":        "-rtt=70ms",
	"global-medium-cycle":     "-rtt=70ms -mbits=20",
	"global-one-voter":        "-victim-rate=200 -victim-steps=true -victim-deletes=34000",
	"global-session-cycle":    "-rtt=70ms",
	"idle-conns":              "-victim-conns=20",
	"idle-frames":             "-victim-idle-watches=3000",
	"idle-shortage":           "-victim-rate=3000",
	"idle-windows":            "-victim-late=upload -steady-rate=65",
	"key-homes":               "-rtt=70ms -victim-late=hot -steady-rate=1000",
	"link-gaps":               "-rtt=70ms -mbits=20 -victim-steps=true",
	"long-component":          "-rtt=70ms -victim-late=registry -steady-rate=200",
	"lost-gaps":               "-victim-queue=60 -victim-peeks=400",
	"lost-gaps-and-saves":     "-victim-queue=60 -victim-peeks=400",
	"many-changes":            "-victim-watches=1000",
	"one-voter":               "-victim-rate=200 -victim-steps=true",
	"raise-record-burst":      "-rtt=70ms",
	"range-homes":             "-rtt=70ms -victim-late=registry -steady-rate=500",
	"recent-reads":            "-victim-steady=multigets -steady-rate=90",
	"repeated-work":           "-victim-steps=true",
	"repeats-before-commands": "-victim-steps=true",
	"repeats-before-expiries": "-victim-steps=true",
	"repeats-beside-scans":    "-victim-late=scans -steady-rate=5",
	"steady-reads":            "-victim-kib=600",
	"txns-of-tenants":         "-rtt=70ms -mbits=20",
	"waiting-instances":       "-rtt=70ms -mbits=20 -victim-late=puts -steady-rate=1000",

	"waiting-instances-and-gets": "-rtt=70ms -mbits=20 -victim-late=puts -steady-rate=1000",
}

// setAttackFlags sets the attackFlags of an attack until its test ends, except for those on the command line.
func setAttackFlags(t *testing.T, attack string) {
	given := map[string]bool{}
	flag.Visit(func(f *flag.Flag) { given[f.Name] = true })
	for setting := range strings.FieldsSeq(attackFlags[attack]) {
		name, value, _ := strings.Cut(setting[1:], "=")
		if f := flag.Lookup(name); !given[name] {
			require.NoError(t, f.Value.Set(value)) // flag.Set would make it count as given
			t.Cleanup(func() { _ = f.Value.Set(f.DefValue) })
		}
	}
}

func measureAttack(t *testing.T, name string) {
	setAttackFlags(t, name)
	needs := attackNeeds[name]
	alone := *aloneFlag || needs.alone
	length, memoryMiB := max(*isolationFlag, time.Duration(needs.seconds)*time.Second), max(*memoryFlag, needs.memoryMiB)
	o := cluster.Options{ReplicaCount: *votersFlag, Flags: []string{"--limits-memory", fmt.Sprint(memoryMiB, "MiB")}}
	if *rttFlag > 0 {
		o.Profile, o.OwnRouter = cluster.UniformProfile(o.ReplicaCount, *rttFlag), true // relays would end at a renewal
	}
	if strings.HasPrefix(name, withKeyLimit) {
		o.Flags = append(o.Flags, "--limits-request-keys", fmt.Sprint(lowKeyLimit))
	}
	if strings.HasPrefix(name, withComparisons) {
		o.Flags = append(o.Flags, "--storage-compare-period", comparePeriod.String())
	}
	var attackerGroup string
	if *cgroupFlag != "" {
		o.ControlGroups, attackerGroup = limitProcesses(t, o.ReplicaCount, memoryMiB*5/4)
	}
	c := startClusterWith(t, o)
	if c.Network != nil {
		require.NoError(t, c.Network.SetLinks(wan.Link{Loss: *lossFlag, BitsPerSecond: *mbitsFlag * 1e6}))
	}
	for user, prefix := range map[string]string{"attacker": "a/", "victim": "v"} {
		args := []string{"access", "add", user, "--write", prefix}
		if user == "victim" && alone {
			args = []string{"access", "add", user, "--admin"}
		}
		if user == "attacker" && strings.HasPrefix(name, asReader) {
			args = append(args, "--read", "v")
		}
		if user == "attacker" && strings.HasSuffix(name, withTenants) {
			for i := range tenantCount {
				args = append(args, "--write", tenantPrefix(i))
			}
		}
		if user == "attacker" && *quotaFlag != "" {
			args = append(args, "--quota", *quotaFlag)
		}
		result, err := c.Command(t.Context(), args...)
		require.NoError(t, err)
		require.NoError(t, result.Err())
	}
	setLocalReaders(t, c)
	victim, err := profile.Load(filepath.Join(c.Dir(), "victim.yaml"))
	require.NoError(t, err)

	if o.OwnRouter {
		exportNamespaces(t, c)
	}
	replicas, withoutThird := c.Replicas, slices.Delete(slices.Clone(c.Replicas), 2, 3)
	for _, r := range replicas {
		awaitService(t, r, &victim) // the last one to start may have missed the new users
	}
	if strings.HasPrefix(name, oneDown) {
		require.NoError(t, replicas[2].Kill())
		replicas = withoutThird
	}
	meanwhile := func() { time.Sleep(length) }
	if strings.HasPrefix(name, withRejoin) {
		replicas, meanwhile = withoutThird, func() { killAndAwaitRejoin(t, c.Replicas[2], &victim, length) }
	}
	if strings.HasPrefix(name, withCrashes) {
		replicas, meanwhile = withoutThird, func() { crashRepeatedly(t, c.Replicas[2], &victim, length) }
	}
	if strings.HasPrefix(name, withEviction) {
		meanwhile = func() {
			evictFiles(t, c.Dir())
			time.Sleep(length)
		}
	}
	if strings.HasPrefix(name, withOutage) {
		replicas, meanwhile = withoutThird, func() { restartAfterOutage(t, c.Replicas[2], length) }
	}
	if strings.HasPrefix(name, withBacklog) {
		require.NoError(t, replicas[2].Kill())
		killedAt := time.Now()
		replicas, meanwhile = withoutThird, func() { restartAndTime(t, c.Replicas[2], &victim, time.Since(killedAt)) }
	}
	if strings.HasPrefix(name, withRestart) {
		replicas, meanwhile = withoutThird, func() { restartAndList(t, c.Replicas[2], &victim) }
	}

	prepareVictim(t, &victim, replicas[0].Addr)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	worst := worstCase{startedAt: time.Now()}
	stopSampling := worst.sampleReplicas(t, c)
	for i, r := range replicas {
		if alone {
			continue
		}
		dial := func() *rawConn {
			conn, err := dialRaw(&victim, r.Addr, victimIP)
			require.NoError(t, err)
			t.Cleanup(conn.close)
			return conn
		}
		if *victimPeeksFlag > 0 && i == 0 {
			conn := dial()
			prepareQueue(t, conn)
			running.Go(func() { peekSteadily(ctx, conn) })
		}
		all := maps.Clone(probes)
		if strings.Contains(name, withPlainVictim) {
			delete(all, "range")
			delete(all, "delete range")
		}
		if *victimStepsFlag {
			require.NoError(t, dial().do(command(put("v-long/"+r.Addr, 100<<10))))
			maps.Copy(all, probesWithSteps)
		}
		if thousands := max(*victimListFlag, needs.thousandsListed); thousands > 0 {
			all["long list"] = prepareLongList(t, dial(), thousands)
		}
		for kind, probe := range all {
			conn := dial()
			require.NoError(t, conn.openLease())
			running.Go(func() { worst.probe(ctx, fmt.Sprint(kind, " at ", r.ID), probeInterval, conn, probe) })
		}
		if *victimKiBFlag > 0 {
			conn := dial()
			running.Go(func() { worst.probe(ctx, fmt.Sprint("large write at ", r.ID), 2*time.Second, conn, writeLarge) })
		}
		if *victimWatchFlag > 0 && i == 0 {
			conn, probe := dial(), prepareWatches(t, dial(), *victimWatchFlag)
			running.Go(func() { worst.probe(ctx, fmt.Sprint("many watches at ", r.ID), time.Second, conn, probe) })
		}
		if *victimBurstsFlag != "" && i == 0 {
			conn, probe := dial(), prepareBursts(t, dial())
			running.Go(func() { worst.probe(ctx, fmt.Sprint("burst at ", r.ID), 3*probeInterval, conn, probe) })
		}
		if *victimSteadyFlag != "" && i == 0 {
			conn := dial()
			running.Go(func() { sendSteadily(ctx, conn) })
		}
		if *victimRateFlag > 0 {
			conn := dial()
			running.Go(func() { writeSteadily(ctx, conn, *victimRateFlag, 1) })
		}
		if *victimTxnsFlag > 0 && i == 0 {
			conn := dial()
			running.Go(func() { writeSteadily(ctx, conn, *victimTxnsFlag, 2) })
		}
	}
	if *globalFlag > 0 || strings.HasPrefix(name, withGlobals) {
		running.Go(func() { listUsersRegularly(ctx, t, c) })
	}
	summary := runAttacker(t, c, name, attackerGroup, func() {
		startLateLoad(ctx, t, &worst, &running, &victim, replicas)
		startIdleLoad(ctx, t, &worst, &running, &victim, replicas[0].Addr)
		meanwhile()
	})
	cancel()
	running.Wait()
	stopSampling()

	worst.delays = append(worst.delays, 0) // there is none with -alone
	slices.Sort(worst.delays)
	t.Logf("%-18s delay %5d ms (%s), p99 %d ms, memory %d MiB, anonymous %d MiB; %s",
		name, worst.delay.Milliseconds(), worst.delayed, worst.delays[len(worst.delays)*99/100].Milliseconds(),
		worst.totalMiB, worst.anonymousMiB, summary)
	assert.NoError(t, worst.err)
	if !assert.LessOrEqual(t, worst.delay, victimDelayMax) {
		slow, err := c.Command(t.Context(), "slow")
		assert.NoError(t, err)
		t.Logf("the slowest writes:\n%s", slow.Stdout)
	}
	assert.LessOrEqual(t, worst.anonymousMiB, memoryMiB*5/4)
	select {
	case err := <-c.Crashes():
		t.Error(err)
	default:
		checkNextStart(t, c, &victim, memoryMiB*5/4)
	}
}

// checkNextStart kills all replicas. They must start with what the attack has left on their disks, and serve the victim.
func checkNextStart(t *testing.T, c *cluster.Cluster, victim *profile.Profile, anonymousMiBMax int) {
	for _, r := range c.Replicas {
		if r.Running() {
			require.NoError(t, r.Kill())
		}
	}
	var worst worstCase
	stopSampling := worst.sampleReplicas(t, c)
	for _, r := range c.Replicas {
		require.NoError(t, r.Start(t.Context()))
	}
	for _, r := range c.Replicas {
		awaitService(t, r, victim)
	}
	stopSampling()
	t.Logf("the next start takes %d MiB of anonymous memory", worst.anonymousMiB)
	assert.Positive(t, worst.anonymousMiB, "the next start was not sampled")
	assert.LessOrEqual(t, worst.anonymousMiB, anonymousMiBMax, "during the next start")
}

// limitProcesses returns the control groups for -cgroup. That of the attacker has no limit without -cores.
func limitProcesses(t *testing.T, replicaCount, memoryMiB int) (replicaGroups []string, attackerGroup string) {
	groups := newControlGroups(t, *cgroupFlag, replicaCount+1)
	for i, group := range groups {
		switch {
		case *coresFlag > 0:
			limitCores(t, group, *coresFlag)
		case *diskFlag != "":
			limitReads(t, group, *diskFlag, 1000)
		case i < replicaCount:
			limitMemory(t, group, memoryMiB)
		}
	}
	return groups[:replicaCount], groups[replicaCount]
}

// exportNamespaces tells listenNear the network namespaces of the replicas. They stay usable when a replica ends.
func exportNamespaces(t *testing.T, c *cluster.Cluster) {
	for _, r := range c.Replicas {
		namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", r.PID()))
		require.NoError(t, err)
		t.Cleanup(func() { namespace.Close() })
		t.Setenv(namespaceVariable+r.Addr, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), namespace.Fd()))
	}
}

// asReader begins the name of an attack whose user may read the keys of the victim.
const asReader = "reader-"

// withPlainVictim is part of the name of an attack whose victim uses no ranges, except in its watches. The usual probes
// keep a range in the conflict index, which changes how it is searched.
const withPlainVictim = "plain-"

// withKeyLimit begins the name of an attack on replicas whose limits.request_keys is lowKeyLimit.
const (
	withKeyLimit = "limited-"
	lowKeyLimit  = 256
)

// withGlobals begins the name of an attack that needs listUsersRegularly even without -global.
const withGlobals = "global-"

// listUsersRegularly stands for the rare commands that interfere with everything, such as comparisons and renewals.
func listUsersRegularly(ctx context.Context, t *testing.T, c *cluster.Cluster) {
	for ; ctx.Err() == nil; time.Sleep(cmp.Or(*globalFlag, 300*time.Millisecond)) {
		if result, err := c.Command(ctx, "access", "list"); ctx.Err() == nil && assert.NoError(t, err) {
			assert.NoError(t, result.Err())
		}
	}
}

// runAttacker runs attackerMain in another process until meanwhile returns, and returns its summary. controlGroup may
// be empty.
func runAttacker(t *testing.T, c *cluster.Cluster, name, controlGroup string, meanwhile func()) string {
	cmd := exec.CommandContext(t.Context(), "nice", "-n", fmt.Sprint(*niceFlag), os.Args[0], attackerCommand, name,
		filepath.Join(c.Dir(), "attacker.yaml"))
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	require.NoError(t, err)
	pipe, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	if controlGroup != "" {
		writeSetting(t, controlGroup, "cgroup.procs", cmd.Process.Pid)
	}
	output := bufio.NewReader(pipe)
	_, err = output.ReadString('\n')
	require.NoError(t, err, "the attacker has not prepared its data")
	meanwhile()
	input.Close()
	summary, _ := io.ReadAll(output)
	require.NoError(t, cmd.Wait())
	return string(summary)
}

// probes are the requests of the victim. Unlike a real client, it never moves to another replica.
var probes = map[string]func(c *rawConn) error{
	"put": func(c *rawConn) error { return c.do(command(put("v/"+c.addr, 64))) },
	"get": func(c *rawConn) error { return c.do(read(wire.Linearizable, get("v/"+c.addr))) },
	"range": func(c *rawConn) error {
		return c.do(read(wire.Linearizable, wire.Op{Kind: wire.OpRange, Key: []byte("v/"), End: []byte("v0")}))
	},
	"delete range": func(c *rawConn) error {
		return c.do(command(wire.Op{Kind: wire.OpDeleteRange, Key: []byte("v/x" + c.addr), End: []byte("v/x" + c.addr + "0")}))
	},
	"keep-alive": func(c *rawConn) error { return c.do(sessionOp(c.lease, wire.SessionKeepAlive, 0)) },
	"watch":      pollWatch,
	"new watch":  func(c *rawConn) error { c.watchToken = nil; return pollWatch(c) },
	"connect": func(c *rawConn) error {
		fresh, err := dialRaw(c.profile, c.addr, victimIP)
		if err == nil {
			fresh.close()
		}
		return err
	},
}

// probesWithSteps wait for the delete of an overdue key, are deferred, or conflict with those at other replicas.
var probesWithSteps = map[string]func(c *rawConn) error{
	"overdue put": func(c *rawConn) error {
		op := put("v-overdue/"+c.addr, 8)
		op.Expiry.TTLMillis = 1
		return c.do(command(op))
	},
	"long append": func(c *rawConn) error {
		return c.do(command(wire.Op{Kind: wire.OpAppend, Key: []byte("v-long/" + c.addr)}))
	},
	"moved watch": readStateAtTwoReplicas,
	"shared key": func(c *rawConn) error {
		return c.do(command(wire.Op{Kind: wire.OpIncrement, Key: []byte("v-shared"), Delta: 1}))
	},
}

// readStateAtTwoReplicas reads the first page of a watch's state, and the second one at the next replica (rule H6).
func readStateAtTwoReplicas(c *rawConn) (err error) {
	prefix := "v-state/" + c.addr + "/"
	if c.next == nil {
		if err := c.do(command(txn(2, func(i int) wire.Op { return put(fmt.Sprint(prefix, i), 8) }))); err != nil {
			return err
		}
		all := c.profile.Endpoints
		if c.next, err = dialRaw(c.profile, all[(slices.Index(all, c.addr)+1)%len(all)], victimIP); err != nil {
			return err
		}
		context.AfterFunc(c.quic.Context(), c.next.close)
	}
	poll := wire.WatchRequest{From: []byte(prefix), End: []byte(prefix + "z"), WithState: true, BytesMax: 1, WaitMillis: 30_000}
	for _, at := range []*rawConn{c, c.next} {
		body, err := at.call(wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)})
		if err != nil {
			return err
		}
		page, err := wire.DecodeWatchResult(body)
		if err != nil {
			return err
		}
		poll.Token = page.Token
	}
	return nil
}

// pollWatch continues a watch of the keys that the other probes write.
func pollWatch(c *rawConn) error {
	poll := wire.WatchRequest{From: []byte("v/"), End: []byte("v0"), Token: c.watchToken, WaitMillis: 100}
	if c.watchToken == nil {
		poll.WaitMillis = 30_000 // the first response does not wait for a change
	}
	body, err := c.call(wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)})
	if err != nil {
		return err
	}
	result, err := wire.DecodeWatchResult(body)
	if c.watchToken = result.Token; result.Resync {
		return errors.New("the watch must resync")
	}
	return err
}

// writeSteadily sends transactions of keyCount independent puts, or plain puts for 1. It does not wait for answers.
// The probes share their window, and so measure their delay.
func writeSteadily(ctx context.Context, c *rawConn, perSecond, keyCount int) {
	go func() { _, _ = io.Copy(io.Discard, c.stream) }() // send fails too
	for n, began := 0, time.Now(); ctx.Err() == nil; n++ {
		op := txn(keyCount, func(i int) wire.Op { return put(fmt.Sprint("v-load/", c.addr, n%10_000, i), 8) })
		if keyCount == 1 {
			op = op.Then[0]
		}
		time.Sleep(time.Until(began.Add(time.Duration(n) * time.Second / time.Duration(perSecond))))
		if c.send(command(op)) != nil {
			return
		}
	}
}

// writeLarge writes keys that the other probes do not read.
func writeLarge(c *rawConn) error {
	return c.do(command(txn(4, func(i int) wire.Op { return put(fmt.Sprint("v-large/", c.addr, i), *victimKiBFlag<<10/4) })))
}

// worstCase collects the worst measurements of one attack.
type worstCase struct {
	startedAt time.Time

	mu                     sync.Mutex
	delays                 []time.Duration // of all probes
	delay                  time.Duration   // the longest one
	delayed                string          // the probe with this delay
	err                    error           // the error of a probe that has failed, or nil
	totalMiB, anonymousMiB int
}

// probe repeats a probe until ctx ends or the probe fails.
func (w *worstCase) probe(ctx context.Context, name string, pause time.Duration, conn *rawConn, probe func(*rawConn) error) {
	for err := error(nil); ctx.Err() == nil && err == nil; time.Sleep(pause) {
		began := time.Now()
		err = probe(conn)
		w.record(name, began, err)
	}
}

// record adds a request that has just ended.
func (w *worstCase) record(name string, began time.Time, err error) {
	took := time.Since(began)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.delays = append(w.delays, took); took > w.delay {
		w.delay, w.delayed = took, fmt.Sprintf("%s, after %.0f s", name, began.Sub(w.startedAt).Seconds())
	}
	if err != nil {
		w.err = fmt.Errorf("%s: %w", name, err)
	}
}

// sampleMemory records the peaks of the resident memory of a process and its successors until ctx ends.
func (w *worstCase) sampleMemory(ctx context.Context, pid func() int) {
	for cluster.Sleep(ctx) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid())) // a crash is reported elsewhere
		mib := func(field string) int {
			_, rest, _ := strings.Cut(string(status), field)
			number, _, _ := strings.Cut(rest, "kB")
			kib, _ := strconv.Atoi(strings.TrimSpace(number))
			return kib >> 10
		}
		w.mu.Lock()
		w.totalMiB, w.anonymousMiB = max(w.totalMiB, mib("VmHWM:")), max(w.anonymousMiB, mib("RssAnon:"))
		w.mu.Unlock()
	}
}

// sampleReplicas samples the memory of all replicas, also after their restarts, until stop is called or the test ends.
func (w *worstCase) sampleReplicas(t *testing.T, c *cluster.Cluster) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, r := range c.Replicas {
		running.Go(func() { w.sampleMemory(ctx, r.PID) })
	}
	return func() { cancel(); running.Wait() }
}

// setLocalReaders applies -local.
func setLocalReaders(t *testing.T, c *cluster.Cluster) {
	var ids []string
	for _, r := range c.Replicas {
		ids = append(ids, fmt.Sprint(r.ID))
	}
	for prefix := range strings.FieldsFuncSeq(*localFlag, func(r rune) bool { return r == ',' }) {
		result, err := c.Command(t.Context(), "reads", "set", prefix, "--at", strings.Join(ids, ","))
		require.NoError(t, err)
		require.NoError(t, result.Err())
	}
}
