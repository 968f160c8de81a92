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
	period := []time.Duration{200 * time.Millisecond, 12 * time.Second}[i%2] // old states only go after some seconds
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

// ReclaimWaitsFor implements storage.Store. In these runs, the store could always free more without its old states.
func (d *disk) ReclaimWaitsFor() uint64 {
	if d.freeBytes == nil {
		return 0
	}
	return d.LastGroup()
}
