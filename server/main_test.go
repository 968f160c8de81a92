package server_test

import (
	"flag"
	"os"
	"os/exec"
	"testing"

	"go.uber.org/goleak"

	"github.com/epaxos/epaxos/verification/ramdisk"
)

var seedFlag = flag.Uint64("seed", 1, "seed for the random loads and crashes")

// TestMain checks that no goroutines are left after replicas have been stopped or crashed.
func TestMain(m *testing.M) {
	ramdisk.Use()
	_ = flag.Set("test.parallel", "4") // the tests mostly wait
	if os.Getenv(ownProcessVariable) != "" {
		os.Exit(m.Run())
	}
	goleak.VerifyTestMain(m)
}

const ownProcessVariable = "EPAXOS_TEST_IN_OWN_PROCESS"

// runInOwnProcess runs the body of a test in a new process. It is for tests in which a store fails, because Badger then
// keeps its goroutines until the process ends.
func runInOwnProcess(t *testing.T, body func(*testing.T)) {
	t.Helper()
	if os.Getenv(ownProcessVariable) != "" {
		body(t)
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), ownProcessVariable+"=1")
	if output, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, output)
	}
}
