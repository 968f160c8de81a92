package sim

import (
	"bytes"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// unfinishedWork describes the first thing that is not finished yet, or returns an empty string.
func (sim *simulator) unfinishedWork() string {
	var first []byte
	newest := sim.checker.newestEpoch()
	for _, id := range newest.members.Voters {
		i := hostOf(id)
		h := sim.hosts[i]
		if h.lost {
			continue
		}
		if h.node == nil {
			return fmt.Sprintf("r%d is down", id)
		}
		if !sim.isCurrentVoter(i) {
			return fmt.Sprintf("r%d is in epoch %d instead of %d: %+v", id, sim.checker.diskEpoch[i], newest.members.Epoch,
				h.node.Status())
		}
		if n := h.pendingRequests(); n > 0 {
			return fmt.Sprintf("%d requests wait at r%d: %+v", n, id, h.node.Status())
		}
		s := h.node.Status()
		if !s.ProbationOver || s.PendingInstances > 0 || !s.Executed.Equal(s.HighestSlots) {
			return fmt.Sprintf("r%d admitted %v, executed %v of %v, %d wait",
				id, s.ProbationOver, s.Executed, s.HighestSlots, s.PendingInstances)
		}
		if s.ExpiringKeys > 0 {
			return fmt.Sprintf("%d keys have not expired at r%d", s.ExpiringKeys, id)
		}
		if sim.awaitsSweep(i) {
			return fmt.Sprintf("r%d still has records of idempotency keys", id)
		}
		all := fmt.Appendf(nil, "%v", s.HighestSlots)
		if first == nil {
			first = all
		}
		if !bytes.Equal(first, all) {
			return fmt.Sprintf("r%d knows instances up to %s, other replicas up to %s", id, all, first)
		}
	}
	if left := sim.requestsLeft + max(sim.tenantActionsLeft, 0); left > 0 {
		return fmt.Sprintf("%d requests have not been sent yet", left)
	}
	if text := sim.unfinishedNonVoters(); text != "" {
		return text
	}
	for _, c := range sim.clients {
		if c.session != nil && len(c.session.openRequests) > 0 {
			return fmt.Sprintf("client %d waits for request %+v", c.number, c.session.openRequests[0].id)
		}
	}
	for _, c := range sim.watchers {
		if c.isBehind() && !sim.watchingDone {
			return fmt.Sprintf("watcher %d of %q to %q has not received all events", c.number, c.from, c.end)
		}
	}
	if id, some := sim.checker.sessions.overdueSession(); some {
		return fmt.Sprintf("session %v has not ended", id)
	}
	return ""
}

// pinReleaseTimeout is the time after which a replica must have released the states of all snapshots and transfers.
const pinReleaseTimeout = 2 * wire.SnapshotTTLMillisMax * time.Millisecond

// checkFinalState compares the states of all replicas and checks the histories of all keys.
func (sim *simulator) checkFinalState() {
	if sim.err != nil {
		return
	}
	var first []byte
	for i, h := range sim.hosts {
		if h.node != nil {
			sim.collectStats(h)
		}
		if !sim.isCurrentVoter(i) {
			continue
		}
		sim.failOn(sim.checker.checkInitialStateReleased(i))
		if sim.options.protocol == nil {
			sim.failOn(sim.checker.bounds.checkResourcesReleased(i, h.core.Stats()))
			sim.failOn(sim.checker.checkIdleLogIsTruncated(i))
		}
		if sim.options.protocol == nil && uint64(i) == sim.options.Seed%uint64(len(sim.hosts)) { // slow: one host only
			sim.failOn(sim.checker.checkIndexTruncation(i))
		}
		sim.checkEverythingIsSaved(i)
		if sim.err != nil {
			return
		}
		if key := h.expiringKey(); key != "" {
			sim.failf("progress", "r%d does not measure the TTL of key %q", replicaOf(i), key)
		}
		sim.checker.access.checkKeys(i)
		sim.checkJobsOnDisk(i)
		sim.checkKeptHistory(i)
		state := dumpState(h.disk)
		if first == nil {
			first = state
		}
		if !bytes.Equal(first, state) {
			sim.failf("order", "r%d ends in another state than other replicas:\n%s\n%s", replicaOf(i), state, first)
		}
		h.node.Tick(sim.localTime(i) + pinReleaseTimeout)
		if h.disk.pinCount != 0 {
			sim.failf("boundedness", "r%d keeps %d earlier states after a long silence", replicaOf(i), h.disk.pinCount)
		}
	}
	sim.checkHistories()
}

// checkEverythingIsSaved checks that an idle replica has saved its work by itself. It may still be about to release
// earlier states: a learner can change its source at any time, and then needs a newer base (rule M17).
func (sim *simulator) checkEverythingIsSaved(i int) {
	h := sim.hosts[i]
	onSync := h.disk.onSync
	defer func() { h.disk.onSync = onSync }()
	h.disk.onSync = func(batch storage.Batch) {
		onSync(batch)
		if !onlyReleasesStates(&batch) {
			sim.failf("durability", "r%d was idle, but still had something to save", replicaOf(i))
		}
	}
	if err := h.node.Flush(); err != nil {
		sim.failf("integrity", "r%d cannot save at the end: %v", replicaOf(i), err)
	}
}

func onlyReleasesStates(batch *storage.Batch) bool {
	group, err := wire.DecodeGroup(batch.Group)
	return err == nil && batch.KeepFrom != 0 && len(group.Records) == 0 && len(group.Executed) == 0 &&
		len(batch.Writes) == 0 && batch.DropGroups == 0 && batch.Hold == storage.HoldKeep
}

func dumpState(d *disk) []byte {
	var out []byte
	//nolint:errcheck // neither the visitor nor a memory store returns an error
	storage.ScanValues(d.Store, nil, nil, func(key, value []byte) error {
		out = fmt.Appendf(out, "%q=%q ", key, value)
		return nil
	})
	return out
}

// Replicas may send requests for idleGracePeriod after the last client has ended. We then watch up to idleChecksMax
// periods of idleCheckPeriod, and the cluster must be idle throughout one of them.
const (
	idleGracePeriod = 5 * time.Second
	idleCheckPeriod = 5 * time.Second
	idleChecksMax   = 12
)

// checkNoRequestWhileIdle checks that no requests are sent when the cluster is idle. Replies may still arrive if they
// were delayed.
func (c *checker) checkNoRequestWhileIdle(e epaxos.Envelope) {
	newest := c.newestEpoch().members.Epoch
	if !c.expectIdle || c.sim.options.protocol != nil || !c.isVoter(hostOf(e.From), newest) ||
		!c.isVoter(hostOf(e.To), newest) {
		return // a replica that is unaware of its removal keeps sending requests
	}
	switch e.Message.(type) {
	case epaxos.PreAccept, epaxos.Accept, epaxos.Recover, epaxos.Validate, epaxos.Fetch, epaxos.TryRecover:
		// The request is legitimate if there is new work: a delayed PreAccept of a crashed replica may just have created an
		// instance.
		if c.sim.unfinishedWork() == "" {
			c.sim.failf("boundedness", "a replica still sends %s, but everything is decided and executed", c.formatEnvelope(e))
		}
	}
}

// checkBecomesIdle continues after all requests are done, to check that the cluster becomes idle. It still has some
// work to do: PreAccepts of lost replicas arrive late, and replicas collect deleted keys. So we wait until it decides
// nothing for a while, because it only saves and deletes all records after that.
func (sim *simulator) checkBecomesIdle() {
	if sim.err != nil {
		return
	}
	sim.runUntil(sim.now + idleGracePeriod)
	sim.checker.expectIdle = true
	for range idleChecksMax {
		decisions := len(sim.checker.decisions)
		sim.runUntil(sim.now + idleCheckPeriod)
		if len(sim.checker.decisions) == decisions && sim.unfinishedWork() == "" {
			sim.checkNoOpenInstances()
			return
		}
		sim.runUntilDone()
	}
	sim.failf("boundedness", "the cluster still decides commands, but all clients ended %v ago",
		idleChecksMax*idleCheckPeriod)
}

func (sim *simulator) checkNoOpenInstances() {
	for i, h := range sim.hosts {
		if sim.err == nil && sim.options.protocol == nil && sim.isCurrentVoter(i) && !h.core.Quiet() {
			sim.failf("boundedness", "r%d is not quiet: %+v", replicaOf(i), h.core.Stats())
		}
	}
}
