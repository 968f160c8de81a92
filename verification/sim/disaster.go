package sim

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/storage/memstore"
)

// A few times during the faults, we copy some disks, as if all other machines had been destroyed at that instant. The
// run continues, and so shows the real order and the real results of all commands. At its end, we merge the copies in
// every order, and disaster_checks.go compares the result with the run (section Z of docs/internals/protocol).

const (
	disastersPerRun   = 3
	survivingDisksMax = 4 // which have 24 orders
)

// MergeCases counts the merges, and those with each of the cases that make them difficult.
type MergeCases struct {
	Total              int
	IncomparableVoters int // each of two voters has executed a command that the other has not
	BlockedCommits     int // a committed write is left out
	DifferentEpochs    int
	LearnerAhead       int // the result is the state of a learner, although there is a voter of its epoch
	OldCopies          int // a disk is from an earlier instant
	EpochEnds          int // the merge executes the end of the epoch
	Refused            int // a learner cannot be compared with the other disks
}

func (c *MergeCases) add(o MergeCases) {
	c.Total += o.Total
	c.IncomparableVoters += o.IncomparableVoters
	c.BlockedCommits += o.BlockedCommits
	c.DifferentEpochs += o.DifferentEpochs
	c.LearnerAhead += o.LearnerAhead
	c.OldCopies += o.OldCopies
	c.EpochEnds += o.EpochEnds
	c.Refused += o.Refused
}

// disaster contains the disks that are left at one instant.
type disaster struct {
	disks      []*survivingDisk
	hasOldCopy bool
	rand       *rand.Rand
}

// survivingDisk is a copy of a disk, with what the checker has seen it save.
type survivingDisk struct {
	host     int
	store    *memstore.Store
	epoch    epaxos.Epoch // 0 without a state
	isVoter  bool
	executed []epaxos.InstanceID                 // in this epoch; for a learner, by its source
	records  map[epaxos.InstanceID]epaxos.Record // the newest of each instance
}

func (sim *simulator) scheduleDisasters() {
	if sim.options.protocol != nil {
		return
	}
	r := randomStream(sim.options.Seed, streamPlan, 4)
	for range disastersPerRun {
		// This does not use schedule, whose counter seeds a part of the run.
		sim.queue.Add(randomDuration(r, 0, sim.options.FaultDuration), func() { sim.copySurvivingDisks(r) })
	}
	if sim.setup.changesMembers {
		sim.followLearners(nil, r)
	}
}

// followLearners adds disasters in which a voter has gone down shortly before a learner. Learners come late in a run,
// and most are soon promoted, so a random instant seldom finds one that is ahead. voter is the newest copy, or nil.
func (sim *simulator) followLearners(voter *survivingDisk, r *rand.Rand) {
	c := &sim.checker
	for i := range sim.hosts {
		set := c.learners.newestSets[i]
		isLearnerOfEpoch := voter != nil && set.epoch == voter.epoch && !c.isVoter(i, set.epoch) && sim.hasIntactDisk(i)
		last := len(set.instances) - 1
		if isLearnerOfEpoch && last >= 0 && !slices.Contains(voter.executed, set.instances[last]) {
			sim.disasters = append(sim.disasters, &disaster{disks: []*survivingDisk{voter, sim.copyDisk(i)}, rand: r})
			voter = nil
		}
	}
	if sim.watchingDone || len(sim.disasters) >= 2*disastersPerRun {
		return
	}
	newest := c.newestEpoch().wireMembers
	isDue := voter == nil || voter.epoch != newest.Epoch || r.IntN(16) == 0
	i := hostOf(newest.Voters[r.IntN(len(newest.Voters))].Replica)
	if len(newest.Learners) > 0 && isDue && c.diskEpoch[i] == newest.Epoch && sim.hasIntactDisk(i) {
		voter = sim.copyDisk(i)
	}
	sim.queue.Add(sim.now+50*time.Millisecond, func() { sim.followLearners(voter, r) })
}

// hasIntactDisk reports whether a host has been a member, and no fault has erased or damaged its disk.
func (sim *simulator) hasIntactDisk(i int) bool {
	h := sim.hosts[i]
	return sim.checker.newestEpoch().usedIDs[replicaOf(i)] && h.wipeFault == nil && h.corruptFault == nil
}

// copySurvivingDisks copies the disks of a minority of the voters, or of two of three or four, and of other hosts.
func (sim *simulator) copySurvivingDisks(r *rand.Rand) {
	newest := sim.checker.newestEpoch().members
	votersLeft := r.IntN(max(2, (newest.N()-1)/2) + 1)
	if votersLeft == 0 && r.IntN(4) > 0 {
		votersLeft = 2
	}
	d := &disaster{rand: r}
	for _, i := range r.Perm(len(sim.hosts)) {
		votes := sim.checker.isVoter(i, newest.Epoch)
		if !sim.hasIntactDisk(i) || votes && votersLeft == 0 || len(d.disks) == survivingDisksMax {
			continue
		}
		if votes {
			votersLeft--
		}
		d.disks = append(d.disks, sim.copyDisk(i))
	}
	if len(d.disks) == 0 {
		return
	}
	if len(sim.disasters) > 0 && len(d.disks) < survivingDisksMax && r.IntN(4) == 0 {
		d.disks = append(d.disks, sim.disasters[len(sim.disasters)-1].disks[0])
		d.hasOldCopy = true
	}
	sim.disasters = append(sim.disasters, d)
}

func (sim *simulator) copyDisk(i int) *survivingDisk {
	c := &sim.checker
	d := &survivingDisk{host: i, store: sim.hosts[i].disk.Store.Clone(), epoch: c.diskEpoch[i]}
	d.store.SetFull(false)
	d.isVoter = c.isVoter(i, d.epoch)
	if d.isVoter {
		d.executed = slices.Clone(c.effects.forHost(i).order)
		d.records = maps.Clone(c.durableRecords[i])
	} else {
		d.executed = slices.Clone(c.learners.newestSets[i].instances)
	}
	return d
}

func (sim *simulator) checkDisasters() {
	for _, d := range sim.disasters {
		if sim.err == nil {
			sim.checkDisaster(d)
		}
	}
}

// checkDisaster checks the merge of the disks in one order, and that all other orders have the same result.
func (sim *simulator) checkDisaster(d *disaster) {
	first := sim.merge(d.disks, d.rand)
	sim.failOn(sim.checkMerge(d, first))
	forEachOrder(d.disks, 0, func() {
		if sim.err != nil {
			return
		}
		if other := sim.merge(d.disks, d.rand); other.summary() != first.summary() {
			sim.failf("order", "merging %v gives %s, and merging %v gives %s", first.names, first.summary(), other.names,
				other.summary())
		}
	})
}

// forEachOrder calls visit for each order of the disks from an index on.
func forEachOrder(disks []*survivingDisk, from int, visit func()) {
	if from == len(disks) {
		visit()
	}
	for i := from; i < len(disks); i++ {
		disks[from], disks[i] = disks[i], disks[from]
		forEachOrder(disks, from+1, visit)
		disks[from], disks[i] = disks[i], disks[from]
	}
}

// mergeOutcome is the result of one merge.
type mergeOutcome struct {
	*replica.Merged // nil after an error
	err             error
	names           []string
	source          *survivingDisk // the disk whose store has the result
	base            *observedOrder // of the last voter that the merge has started; nil if there is none
}

// summary describes all that must not depend on the order of the disks.
func (o *mergeOutcome) summary() string {
	if o.err != nil {
		return fmt.Sprintf("an error (a refusal: %v)", errors.Is(o.err, replica.ErrCannotMerge))
	}
	return fmt.Sprintf("the state %x of epoch %d, without %d writes", o.Store.Checksum(), o.Members.Epoch, len(o.LeftOut))
}

// merge merges copies of the disks.
func (sim *simulator) merge(disks []*survivingDisk, r *rand.Rand) *mergeOutcome {
	o := &mergeOutcome{}
	var copies []replica.Disk
	for _, d := range disks {
		order := &observedOrder{sim: sim, onStart: func(started *observedOrder) { o.base = started }}
		config := sim.configOfCopy(d, r)
		config.UnsavedBytesMax = sim.setup.saveBytes
		order.store, config.WrapCore = config.Store, order.wrap
		config.Machine = state.NewMachine(&observedMachine{sim.newMachine(d.host), order})
		name := fmt.Sprintf("r%d at group %d", config.ID, d.store.LastGroup())
		o.names = append(o.names, name)
		copies = append(copies, replica.Disk{Name: name, Config: config})
	}
	o.Merged, o.err = replica.Merge(copies)
	for i := range copies {
		if o.err == nil && copies[i].Config.Store == o.Store {
			o.source = disks[i]
		}
	}
	return o
}

// configOfCopy returns the configuration of a node with a new copy of a disk.
func (sim *simulator) configOfCopy(d *survivingDisk, r *rand.Rand) replica.Config {
	id := replicaOf(d.host)
	return replica.Config{
		ID: id, Incarnation: incarnation(d.host), Members: sim.hosts[d.host].initialMembers, Store: d.store.Clone(),
		Machine: state.NewMachine(sim.newMachine(d.host)), Budgets: sim.setup.budgets,
		NewCore: func(m epaxos.Membership) (*epaxos.Replica, error) {
			return epaxos.New(epaxos.Config{
				ID: id, Membership: sim.setup.withFirstAnchor(m), Index: deps.New(m.N()), Limits: sim.setup.limits,
				Timing: sim.setup.timing, Rand: r,
			})
		},
	}
}
