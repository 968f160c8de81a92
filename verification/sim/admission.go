package sim

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/admission"
)

// The requests of tenants pass the queue and the allowance of a server (rule U8). The pressure is that of the simulated
// voters, and hosts that measure times charge them. The progress checker notices a request that never starts.

// queuedRequest is a request that has not been passed to the node.
type queuedRequest struct {
	ticket admission.Ticket
	start  func()
}

// resetAdmission gives a host an empty queue and a full allowance.
func (h *host) resetAdmission() {
	h.allowance = admission.NewAllowance(func(user string) bool { return slices.Contains(tenantNames[:], user) })
	h.queue = admission.NewQueue[*queuedRequest](h.allowance)
}

// admit starts a request as soon as its user may.
func (sim *simulator) admit(i int, r *queuedRequest) {
	h := sim.hosts[i]
	h.queue.Push(&r.ticket, r)
	h.startAdmitted()
	if h.queue.Len() > 0 {
		sim.report.ThrottledRequests++
	}
}

// tickAdmission adapts the allowance of a host, and starts the requests that have waited for it.
func (sim *simulator) tickAdmission(i int) {
	h := sim.hosts[i]
	members, _ := h.node.Members()
	h.allowance.AdaptAndGrantIfDue(sim.localTime(i), members.F, h.node.Pressures)
	h.startAdmitted()
}

func (h *host) startAdmitted() {
	for r, ok := h.queue.Pop(); ok; r, ok = h.queue.Pop() {
		r.start()
	}
}

// injectStoreLag lets the compactions of a host that is starting lag for one second in eight, if it measures times.
func (sim *simulator) injectStoreLag(i int) {
	if sim.setup.speeds[i].timed {
		sim.hosts[i].disk.lags = func() bool { return sim.faultsActive && int(sim.now/time.Second)%8 == i }
	}
}

// CompactionsLag implements storage.Store.
func (d *disk) CompactionsLag() bool { return d.lags != nil && d.lags() }
