package sim

import (
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// In some runs, disks are nearly full at times (rule U10). Replicas then refuse requests, even between two attempts,
// and give up snapshots and old states. The usual checkers prove that a refused request has no effect, and that the
// refusals end with the faults.

// drawDiskReserve decides whether a run has nearly full disks.
func (s *setup) drawDiskReserve(o *Options, r *rand.Rand) {
	if r.IntN(8) == 0 && o.protocol == nil && !o.CountingWorkload {
		s.reserveBytes = 1 << 20
	}
}

// injectLowSpace makes the disk of a host that is starting nearly full for a fifth of the time.
func (sim *simulator) injectLowSpace(i int) {
	const period = 200 * time.Millisecond
	reserve := sim.setup.reserveBytes
	if reserve == 0 {
		return
	}
	sim.hosts[i].disk.freeBytes = func() uint64 {
		if !sim.faultsActive {
			return 2 * reserve
		}
		r := randomStream(sim.options.Seed, streamDiskSpace, int(1+sim.now/period)<<8|i)
		return reserve + r.Uint64N(5*reserve)
	}
}

// Usage implements storage.Store.
func (d *disk) Usage() storage.Usage {
	u := d.Store.Usage()
	if d.freeBytes != nil {
		u.FreeBytes = min(u.FreeBytes, d.freeBytes())
	}
	return u
}
