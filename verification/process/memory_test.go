package process

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

// memoryPeak holds the highest resident memory of several processes. The total includes mapped files, which Linux only
// reclaims when it must, so limits apply to the anonymous part.
type memoryPeak struct {
	mu                     sync.Mutex
	totalMiB, anonymousMiB int
}

// sample follows a process and its successors until ctx ends.
func (m *memoryPeak) sample(ctx context.Context, pid func() int) {
	for cluster.Sleep(ctx) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid())) // a crash is reported elsewhere
		mib := func(field string) int {
			var kib int
			_, rest, _ := strings.Cut(string(status), field)
			fmt.Sscan(rest, &kib)
			return kib >> 10
		}
		m.mu.Lock()
		m.totalMiB, m.anonymousMiB = max(m.totalMiB, mib("VmHWM:")), max(m.anonymousMiB, mib("RssAnon:"))
		m.mu.Unlock()
	}
}
