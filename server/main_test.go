package server_test

import (
	"flag"
	"testing"

	"go.uber.org/goleak"

	"github.com/epaxos/epaxos/verification/ramdisk"
)

var seedFlag = flag.Uint64("seed", 1, "seed for the random loads and crashes")

// TestMain checks that no goroutines are left after replicas have been stopped or crashed.
func TestMain(m *testing.M) {
	ramdisk.Use()
	_ = flag.Set("test.parallel", "4") // the tests mostly wait
	goleak.VerifyTestMain(m)
}
