package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// FaultKind is a kind of fault.
type FaultKind uint8

// The faults. A replica that crashes loses all data that is not synced, and restarts after a while.
const (
	Crash             FaultKind = iota // a replica crashes immediately
	CrashBeforeSave                    // the save of a turn is lost completely
	CrashUnsynced                      // the save is written but not synced, and may survive
	CrashAfterSave                     // saved, but no message is sent
	CrashWhileSending                  // saved, and some messages are sent
	CrashAfterAnswer                   // a fast commit is saved and answered, but no Commit is sent
	CrashAgain                         // a replica crashes, and again during probation or catch-up
	CrashForever                       // the replica never returns
	FailedWrite                        // a write fails, and the replica must stop
	FailedSync                         // a sync fails, the data may survive, and the replica must stop
	BitFlip                            // a saved group of a crashed replica changes, and the replica must not start again
	FullDisk                           // nothing can be saved for a while
	SlowSync                           // messages wait for the disk while inputs accumulate
	Pause                              // a replica processes no inputs for a while
	SlowReplica                        // turns are late and have many inputs
	ClockJump                          // a clock jumps forward, by up to some minutes
	ClockRate                          // a clock is too slow or too fast
	WrongSuspicion                     // a replica suspects another one that is up
	SuspectTwoLeaders                  // several replicas suspect two command leaders at the same time
	CutOneWay                          // a link loses everything
	CutBothWays                        // two replicas cannot communicate
	StarPartition                      // some replicas can only communicate with one
	Partition                          // two groups of replicas cannot communicate
	SlowLink
	SlowMessageType // one type of message is slow, everywhere or to one replica
	SelectiveDelay  // one type of message is late for some instances and links, even if repeated
	FrameLoss       // frames are lost
	Duplication     // frames arrive twice, the second time late
	Reordering      // frames overtake each other
	ConflictBurst   // not a fault: two replicas propose requests for the same key

	// These happen only in runs with membership changes.

	AddVoter           // a new machine becomes a voter; from here to ConsecutiveChanges, these are changes and not faults
	AddLearner         // a new machine becomes a learner
	PromoteLearner     // a learner becomes a voter
	RemoveMember       // a member leaves: one that is down, the one that proposes it, or a random one
	ReplaceMember      // a new machine replaces a member
	ChangeQuorums      // f and e change
	ConcurrentChanges  // two replicas propose different changes at about the same time
	ConsecutiveChanges // several changes follow each other
	Evict              // a disconnected replica is removed, and then connected again
	CrashAtEpochSwitch // a crash before, during or after the save that begins an epoch
	CrashInstall       // a crash while a replica installs the state of another one
	CrashSource        // a crash while a replica sends its state to another one
	CrashAll           // all replicas crash at once
	WipeDisk           // a crashed replica that has never voted returns with an empty disk
	LostMessageType    // messages of one type are lost

	// These happen in any run.

	NarrowLinks   // the links of a replica, or all links, have little bandwidth
	LongOutage    // a replica is down, or cut off, for most of the run
	PowerCut      // all replicas crash right after an answer whose commit no other replica has saved
	ProposalBurst // not a fault: a replica begins more instances in one turn than it has reserved slots
	faultKindCount
)

var faultNames = [faultKindCount]string{
	"crash", "crash-before-save", "crash-unsynced", "crash-after-save", "crash-while-sending", "crash-after-answer",
	"crash-again", "crash-forever", "failed-write", "failed-sync", "bit-flip", "full-disk", "slow-sync", "pause",
	"slow-replica", "clock-jump", "clock-rate", "wrong-suspicion", "suspect-two-leaders", "cut-one-way", "cut-both-ways",
	"star-partition", "partition", "slow-link", "slow-message-type", "selective-delay", "loss", "duplication",
	"reordering", "conflict-burst",
	"add-voter", "add-learner", "promote", "remove", "replace", "change-quorums", "concurrent-changes",
	"consecutive-changes", "evict", "crash-at-epoch-switch", "crash-install", "crash-source", "crash-all", "wipe",
	"lost-message-type", "narrow-links", "long-outage", "power-cut", "proposal-burst",
}

// String returns the name of the fault in traces and reports.
func (k FaultKind) String() string { return faultNames[k] }

// Fault is one entry of a plan. The meaning of the targets and of Intensity depends on the kind.
type Fault struct {
	Kind         FaultKind
	At, Duration time.Duration
	HostA, HostB int     // indices of the hosts that the fault targets
	HostMask     uint64  // bit set of replicas
	MessageType  int     // a messageType; some kinds use it as a random number
	Intensity    float64 // strength of the fault, in [0, 1)
}

// String formats the fault for traces.
func (f Fault) String() string {
	return fmt.Sprintf("%v at %v for %v a=r%d b=r%d set=%b type=%d level=%.2f", f.Kind, f.At.Round(time.Millisecond),
		f.Duration.Round(time.Millisecond), f.HostA+1, f.HostB+1, f.HostMask, f.MessageType, f.Intensity)
}

// planner draws a plan. For each fault, we draw the same number of random values, so that the plan can be used for a
// smaller cluster with other targets.
type planner struct {
	rand            *rand.Rand
	replicaCount    int
	lostReplicasMax int // how many replicas may be lost
	faultsEndAt     time.Duration
	roundTrip       time.Duration
	faults          []Fault
}

// drawPlan returns all faults of a run, in no particular order. Optional groups of faults, such as membership changes,
// are appended at the end. So the other faults keep their indices if such a group is left out.
func drawPlan(o Options, s *setup) []Fault {
	plan := drawFirstEpoch(o, s)
	p := &planner{
		rand: randomStream(o.Seed, streamEpochs, 1), replicaCount: s.hostCount, lostReplicasMax: s.members.F,
		faultsEndAt: o.FaultDuration,
	}
	p.roundTrip = 2*(s.delayMax+s.jitter) + 40*time.Millisecond
	if s.changesMembers {
		p.addMembershipChanges()
	}
	if s.members.N() > 1 && o.protocol == nil {
		p.rand, p.replicaCount = randomStream(o.Seed, streamPlan, 1), s.members.N()
		p.addLongFaults(s.retainBytes > 0)
		p.addUnsavedFaults(s)
	}
	return append(plan, p.faults...)
}

// addLongFaults adds faults that last for a large part of the run. With frequent renewals, a replica that returns needs
// a state, so further faults hit the transfer.
func (p *planner) addLongFaults(renews bool) {
	r := p.rand
	if r.IntN(4) == 0 {
		p.add(NarrowLinks, randomDuration(r, 0, p.faultsEndAt/2)).Duration = p.faultsEndAt / 2
	}
	if !renews || p.lostReplicasMax == 0 {
		return
	}
	at := randomDuration(r, 0, p.faultsEndAt/5)
	duration := randomDuration(r, p.faultsEndAt/5, p.faultsEndAt*3/5)
	p.add(LongOutage, at).Duration = duration
	for range r.IntN(5) {
		if kind := transitionKinds[r.IntN(len(transitionKinds))]; p.possible(kind) {
			p.add(kind, at+duration+randomDuration(r, -p.roundTrip, 2*time.Second))
		}
	}
}

func drawFirstEpoch(o Options, s *setup) []Fault {
	p := &planner{
		rand: randomStream(o.Seed, streamPlan, 0), replicaCount: o.Replicas, lostReplicasMax: s.members.F,
		faultsEndAt: o.FaultDuration,
	}
	p.roundTrip = 2*(s.delayMax+s.jitter) + 40*time.Millisecond
	if s.profile == profileRecovery && o.Replicas > 1 {
		for range 6 + p.rand.IntN(14) {
			p.addConcurrentRecoveries()
		}
		p.addMixedFaults(3+p.rand.IntN(3), 3+p.rand.IntN(8))
		return p.faults
	}
	p.addMixedFaults(5+p.rand.IntN(6), 10+p.rand.IntN(16))
	return p.faults
}

// faultWeights are the relative frequencies of faults in addMixedFaults. The other kinds occur only in
// addConcurrentRecoveries and addMembershipChanges.
var faultWeights = [faultKindCount]int{
	Crash: 3, CrashBeforeSave: 2, CrashUnsynced: 2, CrashAfterSave: 2, CrashWhileSending: 2, CrashAfterAnswer: 4,
	CrashAgain: 2, CrashForever: 1, FailedWrite: 1, FailedSync: 1, BitFlip: 1, FullDisk: 2, SlowSync: 2, Pause: 3,
	SlowReplica: 2, ClockJump: 2, ClockRate: 2, WrongSuspicion: 2, SuspectTwoLeaders: 1, CutOneWay: 2, CutBothWays: 2,
	StarPartition: 1, Partition: 2, SlowLink: 2, SlowMessageType: 2, SelectiveDelay: 1, FrameLoss: 3, Duplication: 2,
	Reordering: 2,
}

// addMixedFaults adds faults of a few kinds, with at least one of each. If we used all kinds in each run, the runs
// would be too similar to each other.
func (p *planner) addMixedFaults(kinds, faults int) {
	var candidates []FaultKind
	for kind := range faultKindCount {
		for range faultWeights[kind] {
			candidates = append(candidates, kind)
		}
	}
	p.rand.Shuffle(len(candidates), func(i, j int) { candidates[i], candidates[j] = candidates[j], candidates[i] })
	var chosen []FaultKind
	for _, kind := range candidates {
		if len(chosen) < kinds && p.possible(kind) && !slices.Contains(chosen, kind) {
			chosen = append(chosen, kind)
		}
	}
	for i := range max(kinds, faults) {
		p.add(chosen[i%len(chosen)], randomDuration(p.rand, 0, p.faultsEndAt*9/10))
	}
}

// possible reports whether a kind of fault can happen in a cluster of this size.
func (p *planner) possible(kind FaultKind) bool {
	switch {
	case p.replicaCount == 1:
		return kind < WrongSuspicion && kind != CrashAfterSave && kind != CrashWhileSending && p.mayLose(kind)
	case p.replicaCount == 2:
		return kind != StarPartition && p.mayLose(kind)
	}
	return p.mayLose(kind)
}

// mayLose returns false if a fault would lose more replicas than allowed.
func (p *planner) mayLose(kind FaultKind) bool {
	return p.lostReplicasMax > 0 || kind != CrashForever && kind != BitFlip
}

// add adds a fault with random parameters.
func (p *planner) add(kind FaultKind, at time.Duration) *Fault {
	r := p.rand
	f := Fault{
		Kind: kind, At: at, Duration: randomDuration(r, 200*time.Millisecond, 3*time.Second), HostA: int(r.Uint32()),
		HostB: int(r.Uint32()), HostMask: r.Uint64(), MessageType: 1 + r.IntN(int(protocolTypeCount)-1),
		Intensity: r.Float64(),
	}
	p.normalizeTargets(&f)
	if kind <= FailedSync && f.Intensity < 0.3 {
		f.Duration /= 10 // so that the replica restarts before the others suspect it
	}
	p.faults = append(p.faults, f)
	return &p.faults[len(p.faults)-1]
}

// normalizeTargets makes the random targets valid: HostA and HostB differ, and HostMask contains HostA but not HostB.
func (p *planner) normalizeTargets(f *Fault) {
	n := p.replicaCount
	f.HostA %= n
	f.HostB %= n
	if f.HostA == f.HostB {
		f.HostB = (f.HostA + 1) % n
	}
	f.HostMask &= 1<<n - 1
	f.HostMask |= 1 << f.HostA
	f.HostMask &^= 1 << f.HostB
}

// addConcurrentRecoveries adds faults that make recovery difficult. Requests for the same key are sent to two replicas,
// but their messages do not reach all other replicas. The two leaders are then suspected at the same time, and may
// crash when they are about to commit.
func (p *planner) addConcurrentRecoveries() {
	r := p.rand
	at := randomDuration(r, 0, p.faultsEndAt*9/10)
	long := randomDuration(r, 200*time.Millisecond, 1200*time.Millisecond)
	burst := p.add(ConflictBurst, at)
	burst.Duration = long
	leaders := *burst
	p.delayType(typePreAccept, leaders, []float64{0.2, 0.4, 0.6}[r.IntN(3)])
	p.delayType(typeCommit, leaders, []float64{0, 0.5, 0.999}[r.IntN(3)])
	for range 2 {
		other := messageType(1 + r.IntN(int(protocolTypeCount)-1))
		p.delayType(other, leaders, []float64{0, 0.1, 0.3}[r.IntN(3)])
	}
	fatal := []float64{0, 0, 0.3, 0.8}[r.IntN(4)]
	for _, leader := range []int{leaders.HostA, leaders.HostB} {
		kind := []FaultKind{
			Crash, Crash, CrashAfterAnswer, CrashAfterAnswer, CrashAfterSave, CrashWhileSending, CrashForever,
		}[r.IntN(7)]
		f := p.add(kind, randomDuration(r, at, at+long/2))
		f.HostA, f.HostB = leader, leaders.HostA+leaders.HostB-leader
		if r.Float64() >= fatal {
			p.faults = p.faults[:len(p.faults)-1]
		}
	}
	for range 1 + r.IntN(3) {
		f := p.add(SuspectTwoLeaders, randomDuration(r, at, at+p.roundTrip))
		f.HostA = leaders.HostA
		f.HostB = leaders.HostB
		f.Duration = randomDuration(r, 50*time.Millisecond, time.Second)
	}
	if r.IntN(2) == 0 {
		p.add(WrongSuspicion, randomDuration(r, at, at+long))
	}
}

// delayType delays a share of the messages of one type during an episode.
func (p *planner) delayType(kind messageType, during Fault, share float64) {
	f := p.add(SelectiveDelay, during.At)
	f.MessageType = int(kind)
	f.Intensity = share
	f.Duration = during.Duration
	if share == 0 {
		p.faults = p.faults[:len(p.faults)-1]
	}
}
