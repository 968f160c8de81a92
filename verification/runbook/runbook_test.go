package runbook

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/program"
	"github.com/epaxos/epaxos/verification/longtest"
)

const firstSection = "Start a cluster"

// sections has a test for each section of the page. Except for the first, each begins with a running cluster, in which
// the key colour is blue.
var sections = map[string]func(*operator){
	firstSection:                       startACluster,
	"Monitor it":                       monitorIt,
	"Give an application access":       giveAccess,
	"Keep data in its region":          keepDataInItsRegion,
	"Back up every night":              backUp,
	"Test a restore":                   testARestore,
	"Keep a standby":                   keepAStandby,
	"Restart or upgrade":               restart,
	"Add, move or remove replicas":     changeReplicas,
	"Keys were deleted by mistake":     undoDeletes,
	"Erase a customer":                 eraseACustomer,
	"A machine died":                   machineDied,
	"A replica runs on a copy":         runOnACopy,
	"An empty replica waits":           emptyReplicaWaits,
	"Writes are blocked":               writesAreBlocked,
	"The quorum is lost for good":      quorumIsLost,
	"A write is slow":                  writeIsSlow,
	"A disk is full":                   diskIsFull,
	"A replica refuses to start":       replicaRefusesToStart,
	"A replica hangs":                  replicaHangs,
	"The replicas have different data": compareData,
	"Restore a backup":                 restoreABackup,
	"A key was stolen or lost":         keyWasStolen,
}

// programDir contains the program under test. It is this test's own file, so that "go test" repeats the test whenever
// the program changes.
var programDir string

// actAsProgram is set in the operator's terminals.
const actAsProgram = "RUNBOOK_ACT_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(actAsProgram) != "" {
		program.Main()
	}
	m.Run()
}

// dataDir stands for /var/lib/epaxos/data, in the directory of each machine.
const dataDir = "data"

// sectionsAtOnce exceeds the number of processors, because the sections mostly wait for timeouts.
const sectionsAtOnce = 8

func TestEverySectionHasATest(t *testing.T) {
	_, all := readPage(t)
	var titles []string
	for _, s := range all {
		titles = append(titles, s.title)
	}
	require.ElementsMatch(t, titles, slices.Collect(maps.Keys(sections)))
}

func TestRunbook(t *testing.T) {
	longtest.Only(t, "starts a cluster for each section")
	for _, tool := range []string{"bash", "curl", "gzip"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	programDir = t.TempDir()
	self, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(self, filepath.Join(programDir, "epaxos")))

	_, all := readPage(t)
	require.Equal(t, firstSection, all[0].title)
	var running sync.WaitGroup
	places := make(chan struct{}, sectionsAtOnce)
	for i := range all {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			t.Run(all[i].title, func(t *testing.T) { runSection(t, &all[0], &all[i]) })
		})
	}
	running.Wait()
}

func runSection(t *testing.T, first, s *section) {
	require.Contains(t, sections, s.title)
	o := &operator{
		t: t, first: first, section: first, terminal: &terminal{dir: t.TempDir()},
		machines: map[string]*machine{}, words: map[string]string{"/var/lib/epaxos/data": dataDir}, followed: map[string]bool{},
	}
	if s != first {
		o.startReplicas()
		o.formCluster()
		o.expect("epaxos put colour blue")
		o.section = s
		clear(o.followed)
	}
	sections[s.title](o)
	for _, command := range s.commands {
		require.True(t, o.followed[command], "the test has not run this command of the page: %s", command)
	}
	require.True(t, o.hasFailed, "the test lets no step of the section fail")
}

// all returns the machines of the first cluster.
func (o *operator) all() []*machine {
	return []*machine{o.machines["paris"], o.machines["tokyo"], o.machines["lima"]}
}

// startReplicas follows the first section up to the forming of the cluster.
func (o *operator) startReplicas() {
	o.follow("epaxos certificate authority")
	o.follow("epaxos certificate issue")
	for i, name := range []string{"paris", "tokyo", "lima"} {
		o.newMachine(name, fmt.Sprintf("%c.example", 'a'+i)).install(name)
	}
	for _, m := range o.all() {
		m.start()
	}
	o.follow("export EPAXOS_ENDPOINTS")
	o.follow("export EPAXOS_TLS_CA")
}

func (o *operator) formCluster() {
	o.follow("epaxos form", "formed the cluster")
	o.step("epaxos check").reaches(0, "writes work")
}

// awaitHealth waits until nothing is left to fix, and checks that the cluster still has its data.
func (o *operator) awaitHealth() {
	o.t.Helper()
	o.await("epaxos check")
	o.expect("epaxos get colour", "blue")
}
