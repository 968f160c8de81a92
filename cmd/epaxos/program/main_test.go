package program

import (
	"flag"
	"testing"

	"go.uber.org/goleak"

	"github.com/epaxos/epaxos/verification/ramdisk"
)

// TestMain checks that no command leaks a goroutine.
func TestMain(m *testing.M) {
	ramdisk.Use()
	_ = flag.Set("test.parallel", "4") // the tests mostly wait
	goleak.VerifyTestMain(m)
}
