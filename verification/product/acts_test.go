package product

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// act is something that an operator does. Unless its comment says otherwise, no request may fail, no key may change, no
// lock or attempt of a job may end, no watch may start again, and a repeated write must get its first result. That
// always holds for the tenant at which the act is not aimed, except when the whole cluster is affected.
type act struct {
	name    string
	perform func(o *operator, target *tenant)
}

var acts = []act{
	{"undo", undo},
	{"purge", purge},
	{"delete", deletePrefix},
	{"import", exportAndImport},
	{"restore", backUpAndRestore},
	{"merge", mergeAndRestore},
	{"rights", changeRights},
	{"quota", fillQuota},
	{"disk", fillDisks},
	{"upgrade", upgrade},
}

// undo takes back all requests since some moment, except final ones and those that conflict with them.
func undo(o *operator, target *tenant) {
	since := time.Now()
	var firsts []int
	for _, m := range target.models() {
		firsts = append(firsts, len(m.requests))
	}
	o.work(o.tenants...)
	o.meanwhile(o.except(target), func() { o.undoSince(target, since) })
	for i, m := range target.models() {
		m.undo(firsts[i])
	}
}

func (o *operator) undoSince(target *tenant, since time.Time, flags ...string) {
	args := []string{"undo", "--prefix", target.prefix, "--since", since.Format(time.RFC3339Nano), "--partial", "--yes"}
	output, _ := o.try(append(args, flags...)...) // conflicts are an error
	require.Regexp(o, `\d+ written, 0 to restore, 0 to delete`, output)
}

// purge erases the past values from the history, and no later backup has them. A watch that is behind may start again.
// A repeated write still gets its result.
func purge(o *operator, target *tenant) {
	past := pastValuesOf(target)
	target.round.historyCut = true
	var backup string
	o.meanwhile(o.tenants, func() {
		o.run("purge-history", "--prefix", target.prefix, "--yes")
		backup = o.backUp()
	})
	stored := string(must(os.ReadFile(backup))(o))
	require.Regexp(o, uniqueValue, stored, "values must be readable in a backup, or the search below finds nothing")
	history := o.run("history", "--prefix", target.prefix)
	for _, value := range past {
		require.NotContains(o, history, value, "violation of privacy: the history has a purged value")
		require.False(o, strings.Contains(stored, value), "violation of privacy: a later backup has the value %s", value)
	}
	for _, other := range o.except(target) {
		history := o.run("history", "--prefix", other.prefix)
		require.Regexp(o, uniqueValue, history, "violation of privacy: another prefix has lost its history")
	}
}

// pastValuesOf returns the unique values that a tenant has overwritten or deleted in this round.
func pastValuesOf(t *tenant) (values []string) {
	for _, m := range t.models() {
		for _, value := range m.pastValues() {
			values = append(values, uniqueValue.FindAllString(value, -1)...)
		}
	}
	require.NotEmpty(t, values)
	return values
}

// deletePrefix deletes all keys, which ends their locks and the attempts of their jobs. In half of the rounds, an undo
// brings back all that had no lease.
func deletePrefix(o *operator, target *tenant) {
	o.work(o.tenants...)
	isUndone := o.rand.IntN(2) == 0
	o.meanwhile(o.except(target), func() {
		since := time.Now()
		o.run("del", "--prefix", target.prefix)
		if isUndone {
			o.undoSince(target, since, "--only-deletes", "--user", "admin")
		}
	})
	target.round.keysReplaced = true
	for _, m := range target.models() {
		if !isUndone {
			m.possible = []state{{}}
		}
		m.endLeases()
	}
}

// exportAndImport replaces all keys by those of an export. That shows one moment, and has no key with a lease.
func exportAndImport(o *operator, target *tenant) {
	file := filepath.Join(o.TempDir(), "export.jsonl")
	goBack := o.copyMeanwhile(func() { o.export(target, file) })
	o.work(o.tenants...)
	o.meanwhile(o.except(target), func() {
		o.run("del", "--prefix", target.prefix)
		o.run("import", file)
	})
	target.round.keysReplaced = true
	goBack(target)
	for _, m := range target.models() {
		m.endLeases()
	}
}

func (o *operator) export(t *tenant, file string) {
	var lines []string
	for line := range strings.Lines(o.run("export", "--prefix", t.prefix)) {
		if strings.HasPrefix(line, "{") { // the others are from standard error
			lines = append(lines, line)
		}
	}
	require.NoError(o, os.WriteFile(file, []byte(strings.Join(lines, "")), 0o600))
}

// copyMeanwhile makes a copy of the data while all tenants continue. The function that it returns tells the models of a
// tenant that the copy has replaced its keys: each feature is then in a state that it had while the copy was made.
func (o *operator) copyMeanwhile(makeCopy func()) (goBack func(*tenant)) {
	statesOf := map[*model][]state{}
	firsts := map[*model]int{}
	for _, t := range o.tenants {
		for _, m := range t.models() {
			firsts[m] = len(m.requests)
		}
	}
	o.meanwhile(o.tenants, makeCopy)
	for m, first := range firsts {
		statesOf[m] = slices.Clone(m.states[first:])
	}
	return func(t *tenant) {
		for _, m := range t.models() {
			m.possible = statesOf[m]
		}
	}
}

func (o *operator) backUp() (file string) {
	file = filepath.Join(o.TempDir(), "backup.snapshot")
	o.run("snapshot", "save", file, "--profile", o.profileOf(backupUser))
	return file
}

// backUpAndRestore goes back to one moment of the backup. A write that is repeated with its idempotency key takes effect
// if the backup lacks it, and only then. See also beginLineage.
func backUpAndRestore(o *operator, _ *tenant) {
	var backup string
	goBack := o.copyMeanwhile(func() { backup = o.backUp() })
	o.work(o.tenants...)
	for i := range replicaCount {
		o.cluster.Crash(i)
	}
	o.restore(backup)
	for _, t := range o.tenants {
		t.round.restored = true
		goBack(t)
	}
	o.beginLineage()
}

// restore empties the directories of all replicas, which must be stopped, and restores a backup there.
func (o *operator) restore(backup string) {
	var empty []*servertest.EmptyReplica
	for i := range replicaCount {
		o.cluster.Wipe(i)
		empty = append(empty, o.cluster.StartEmpty(i))
	}
	o.run("form", "--restore", backup, "--confirm-users")
	for _, r := range empty {
		r.Await()
	}
}

// mergeAndRestore merges the directory of a replica that has all writes with that of one that has crashed before the
// last ones. So no write is lost. See also beginLineage.
func mergeAndRestore(o *operator, _ *tenant) {
	order := o.rand.Perm(replicaCount)
	behind, complete, lost := order[0], order[1], order[2]
	o.cluster.Crash(behind)
	o.work(o.tenants...)
	o.awaitReplica(o.nameOf(complete))
	o.cluster.Stop(complete)
	o.cluster.Crash(lost)
	backup := filepath.Join(o.TempDir(), "merged.snapshot")
	// Leases and jobs are kept alive in the background, so such a write may be in flight, and need --yes.
	o.run("snapshot", "save", backup, "--dir", o.cluster.Config(behind).Dir, "--dir", o.cluster.Config(complete).Dir, "--yes")
	o.restore(backup)
	o.beginLineage()
}

func (o *operator) nameOf(replica int) string { return o.cluster.Config(replica).Name }

// beginLineage notes what a new lineage means: all leases and attempts of jobs end, and watches start again. Fencing
// tokens still grow, and clients and agents continue by themselves.
func (o *operator) beginLineage() {
	for _, t := range o.tenants {
		t.round.keysReplaced = true
		t.round.resultsLost = true
		t.round.historyCut = true
		t.endLeases()
	}
}

var missingRight = &obstacle{message: regexp.MustCompile(`(?i)may not|permission denied|NOPERM|session`)}

// changeRights takes the rights of a tenant away, which ends its leases and watches, and gives them back. Its earlier
// idempotency keys are then forgotten, but never take effect again. Neither it nor a new user sees an earlier value.
func changeRights(o *operator, target *tenant) {
	past := pastValuesOf(target)
	target.obstacle.Store(missingRight)
	o.meanwhile(o.tenants, func() { o.run("access", "add", target.name, "--write", "elsewhere/") })
	o.work(o.tenants...)
	o.meanwhile(o.except(target), func() { o.grant(target.name) })
	target.obstacle.Store(nil)
	target.round.rightsLost = true
	target.round.historyCut = true
	target.endLeases()

	auditor := fmt.Sprint("auditor-", o.rand.Uint32())
	o.run("access", "add", auditor, "--read", target.prefix)
	for _, user := range []string{target.name, auditor} {
		history := o.run("history", "--prefix", target.prefix, "--profile", o.profileOf(user))
		for _, value := range past {
			require.NotContains(o, history, value, "violation of privacy: %s sees a value from before its right", user)
		}
	}
}

var fullQuota = &obstacle{
	message: regexp.MustCompile(`(?i)quota`),
	spares:  func(r request) bool { return !r.addsData },
}

// fillQuota refuses the requests of a tenant that add data. It can still delete, unlock, and finish its jobs.
func fillQuota(o *operator, target *tenant) {
	const quotaBytes = 256 << 10
	ballast := target.prefix + "ballast"
	target.obstacle.Store(fullQuota)
	o.meanwhile(o.tenants, func() {
		o.grant(target.name, "--quota", fmt.Sprint(quotaBytes))
		must(o.admin.Put(o.ctx, ballast, make([]byte, quotaBytes)))(o)
		o.awaitPut(target, fullQuota)
	})
	o.work(o.tenants...)
	o.meanwhile(o.tenants, func() {
		must(target.client.Delete(o.ctx, ballast))(o)
		o.grant(target.name)
		o.awaitPut(target, nil)
	})
	target.obstacle.Store(nil)
}

const (
	probeName = "probe"
	// probeTimeout is short, because a client repeats a put for as long as the disks are full.
	probeTimeout = 300 * time.Millisecond
)

// awaitPut waits until all replicas refuse a put for an obstacle, or accept it if that is nil.
func (o *operator) awaitPut(t *tenant, expected *obstacle) {
	put := t.client.Txn(o.ctx).Then(clients.OpPut(t.prefix+probeName, []byte("probe"))).Payload()
	for _, member := range must(o.admin.Admin().Members(o.ctx))(o).Voters {
		poll.Until(o, "the expected answer to a put", func() (error, bool) {
			ctx, cancel := context.WithTimeout(o.ctx, probeTimeout)
			defer cancel()
			_, err := t.client.Raw().Start(ctx, clients.Request{Payload: put, Replica: member.Replica}).Wait()
			if err == nil || expected == nil {
				return err, err == nil && expected == nil
			}
			return err, expected.message.MatchString(err.Error())
		})
	}
}

var fullDisk = &obstacle{message: regexp.MustCompile(`(?i)disk`)}

// fillDisks holds back the requests of all tenants that add data, including the steps of jobs, until there is space or
// they time out. Deletes and leases work. The replicas give up their history, so a watch that is behind may start again.
// A reserve of more than half the free space has the same effect as a disk that has filled up.
func fillDisks(o *operator, target *tenant) {
	var disk syscall.Statfs_t
	require.NoError(o, syscall.Statfs(o.cluster.Dir, &disk))
	for _, t := range o.tenants {
		t.round.historyCut = true
		t.obstacle.Store(fullDisk)
	}
	lease := must(target.client.GrantLease(o.ctx, leaseTTL))(o)
	o.meanwhile(o.tenants, func() {
		o.reserveBytes = disk.Bavail * uint64(disk.Bsize) * 55 / 100
		o.restartAll(o.cluster.Stop)
		o.awaitPut(target, fullDisk)
		must(target.client.Delete(o.ctx, target.prefix+probeName))(o)
		must(target.client.KeepAliveOnce(o.ctx, lease.ID()))(o)
		require.NoError(o, lease.Revoke(o.ctx))

		o.reserveBytes = 0
		o.restartAll(o.cluster.Stop)
		o.awaitPut(target, nil)
	})
	for _, t := range o.tenants {
		t.obstacle.Store(nil)
	}
}

// upgrade restarts one replica after the other, cleanly or not, with the old or the new function of a command.
func upgrade(o *operator, _ *tenant) {
	o.cluster.Machine = commands.Machine([]commands.Command{move, moveAndCount}[o.rand.IntN(2)])
	stop := []func(int){o.cluster.Stop, o.cluster.Crash}[o.rand.IntN(2)]
	o.meanwhile(o.tenants, func() { o.restartAll(stop) })
}

func (o *operator) restartAll(stop func(replica int)) {
	for _, i := range o.rand.Perm(replicaCount) {
		stop(i)
		o.cluster.Start(i)
		o.awaitReplica(o.nameOf(i))
	}
}
