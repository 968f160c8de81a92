package diskstore_test

import (
	"os"
	"testing"

	"github.com/epaxos/epaxos/verification/ramdisk"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	os.Exit(m.Run())
}
