package product

import (
	"context"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

const (
	replicaCount = 3
	// backupUser saves all backups of the running cluster, and has no other right.
	backupUser = "nightly"
	// stepsOfWork is how many requests each feature sends while the operator does nothing.
	stepsOfWork = 8
	// During an act, the pause between two requests grows up to this, so that a slow act does not need more of them.
	stepPauseMax = time.Second
)

// operator runs a cluster with two tenants.
type operator struct {
	*testing.T
	ctx     context.Context
	rand    *rand.Rand
	cluster *servertest.Cluster
	admin   *clients.Client
	tenants []*tenant

	reserveBytes uint64 // of the next starts; 0 is the default
}

func newOperator(t *testing.T, seed uint64) *operator {
	o := &operator{T: t, ctx: t.Context(), rand: rand.New(rand.NewPCG(seed, 1))}
	o.cluster = servertest.NewCluster(t, replicaCount)
	o.cluster.Machine = commands.Machine(move)
	o.cluster.Configure = func(config *server.Config) { config.FreeReserveBytes = o.reserveBytes }
	o.cluster.StartAll()
	o.admin = o.cluster.Dial(o.ctx, clients.WithTimeout(patience))
	for _, name := range []string{"shop", "blog"} {
		o.grant(name)
		caller := name + "-caller"
		o.run("access", "add", caller, "--call", "move="+name+"/")
		o.tenants = append(o.tenants, newTenant(t, name, o.profileOf(name), o.profileOf(caller), o.rand))
	}
	o.run("access", "add", backupUser, "--backup")
	return o
}

func (o *operator) profileOf(user string) string { return filepath.Join(o.cluster.Dir, user+".yaml") }

// grant gives a tenant its usual rights.
func (o *operator) grant(name string, flags ...string) {
	o.run(append([]string{"access", "add", name, "--write", name + "/", "--write", ".consul/" + name + "/"}, flags...)...)
}

// try runs a command line as the administrator, and returns its standard output.
func (o *operator) try(args ...string) (string, error) {
	command := exec.CommandContext(o.ctx, must(os.Executable())(o), args...)
	command.Env = append(os.Environ(), actAsProgram+"=1", "EPAXOS_PROFILE="+o.cluster.Profile)
	output, err := command.CombinedOutput()
	return string(output), err
}

func (o *operator) run(args ...string) string {
	o.Helper()
	output, err := o.try(args...)
	require.NoError(o, err, "violation of progress: epaxos %q: %s", args, output)
	return output
}

// awaitReplica waits until a replica has executed all acknowledged writes, and serves requests.
func (o *operator) awaitReplica(name string) {
	poll.Until(o, name+" to serve", func() (error, bool) {
		members, err := o.admin.Admin().Members(o.ctx)
		for _, m := range members.Voters {
			if m.Name == name {
				_, err = o.admin.Range(o.ctx, clients.Span{}, clients.CountOnly(), clients.AtReplica(m.Replica))
				return err, err == nil
			}
		}
		return err, false
	})
}

// inEachFeature calls a function for the features of some tenants, all at the same time.
func (o *operator) inEachFeature(tenants []*tenant, do func(feature)) (wait func()) {
	var running sync.WaitGroup
	for _, t := range tenants {
		for _, f := range t.features {
			running.Go(func() { do(f) })
		}
	}
	return func() {
		running.Wait()
		if o.Failed() {
			o.FailNow()
		}
	}
}

func stepIfKnown(f feature) {
	if f.base().possible == nil {
		f.step()
	}
}

// work lets each feature of some tenants send a few requests.
func (o *operator) work(tenants ...*tenant) {
	o.inEachFeature(tenants, func(f feature) {
		for range stepsOfWork {
			stepIfKnown(f)
		}
	})()
}

// meanwhile lets some tenants send requests for as long as the operator does something.
func (o *operator) meanwhile(tenants []*tenant, do func()) {
	done := make(chan struct{})
	wait := o.inEachFeature(tenants, func(f feature) {
		for pause := 4 * time.Millisecond; ; pause = min(2*pause, stepPauseMax) {
			stepIfKnown(f)
			select {
			case <-done:
				return
			case <-time.After(rand.N(2 * pause)):
			}
		}
	})
	defer wait()
	defer close(done)
	do()
}

// except returns the tenants that continue while one is paused.
func (o *operator) except(paused *tenant) (others []*tenant) {
	for _, t := range o.tenants {
		if t != paused {
			others = append(others, t)
		}
	}
	return others
}

func (o *operator) verify() {
	for _, t := range o.tenants {
		t.verify()
	}
}
