package sim

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// These tests plant violations of the rules for epochs.

// idleSimulatorWithSpare returns a simulator without events, with a fourth machine that may join.
func idleSimulatorWithSpare() *simulator {
	sim := &simulator{options: Options{Seed: 1}, members: threeVoters}
	sim.setup.hostCount, sim.setup.changesMembers = 4, true
	sim.setup.firstFormat = wire.Format
	sim.checker.init(sim)
	for i := range sim.setup.hostCount {
		h := &host{disk: newDisk(memstore.New(memstore.Options{}))}
		h.resetAdmission()
		sim.hosts = append(sim.hosts, h)
		sim.checker.reloadDisk(i, sim.hosts[i].disk)
		sim.checker.bounds.onStart(i, epaxos.DefaultLimits(), threeVoters)
	}
	return sim
}

// withFourthMember returns the members of epoch 2, including a fourth voter.
func withFourthMember(sim *simulator) wire.Members {
	next := sim.firstMembers()
	next.Epoch, next.NextReplica = 2, 5
	next.Voters = append(next.Voters, wire.Member{Replica: 4, Incarnation: incarnation(3)})
	return next
}

// reconfigureVertex returns a component with one Reconfigure.
func reconfigureVertex(id epaxos.InstanceID, next wire.Members) *graph.Vertex {
	control := wire.Control{Kind: wire.ControlReconfigure, Members: &next}
	command := &epaxos.Command{
		Requests: []epaxos.Request{{Payload: wire.AppendControl(nil, &control)}}, Footprint: control.Footprint(),
	}
	return &graph.Vertex{ID: id, Command: command}
}

// executeReconfigure executes and saves a Reconfigure on some hosts.
func (sim *simulator) executeReconfigure(v *graph.Vertex, hosts ...int) {
	sim.checker.decisions[v.ID] = &epaxos.Decision{ID: v.ID, Command: v.Command, Deps: epaxos.Dependencies{0, 0, 0}}
	control, _ := wire.DecodeControl(v.Command.Requests[0].Payload)
	for _, host := range hosts {
		sim.checker.onExecute(host, 1, v)
		batch := storage.Batch{
			Group:  wire.AppendGroup(nil, &wire.Group{Executed: []epaxos.InstanceID{v.ID}}),
			Writes: []storage.Write{{Key: membersKey, Value: wire.AppendMembers(nil, control.Members)}},
			Hold:   storage.HoldThis,
		}
		if err := sim.hosts[host].disk.Save(batch); err != nil {
			panic(err)
		}
	}
}

func TestDetectsInvalidEpochChanges(t *testing.T) {
	first, second := instanceID(1, 1), instanceID(2, 1)
	group := func(g wire.Group) []byte { return wire.AppendGroup(nil, &g) }
	for name, test := range map[string]struct {
		play   func(sim *simulator)
		broken string
	}{
		"an epoch ends": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0, 1, 2)
		},
			""},
		"by another": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0)
			sim.executeReconfigure(reconfigureVertex(second, withFourthMember(sim)), 1)
		}, "agreement"},
		"executed behind the end": {func(sim *simulator) {
			sim.checker.onExecute(0, 1, reconfigureVertex(first, withFourthMember(sim)))
			sim.checker.onExecute(0, 1, &graph.Vertex{ID: second, Command: writeCommand("k")})
		}, "order"},
		"executed in the next too soon": {func(sim *simulator) {
			sim.checker.onExecute(0, 1, reconfigureVertex(first, withFourthMember(sim)))
			next := epaxos.InstanceID{Epoch: 2, Replica: 1, Slot: 1}
			sim.checker.onExecute(0, 2, &graph.Vertex{ID: next, Command: writeCommand("k")})
		}, "order"},
		"another order before the end": {func(sim *simulator) {
			sim.checker.onExecute(0, 1, &graph.Vertex{ID: second, Command: writeCommand("k")})
			sim.checker.onExecute(0, 1, reconfigureVertex(first, withFourthMember(sim)))
			sim.checker.onExecute(1, 1, reconfigureVertex(first, withFourthMember(sim)))
		}, "order"},
		"begun without its end": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0)
			sim.checker.epochs[0].orderChecker.forHost(1).endedBy = epaxos.InstanceID{}
			next := withFourthMember(sim)
			sim.hosts[1].disk.Save(storage.Batch{
				Group: group(wire.Group{}), Writes: []storage.Write{{Key: membersKey, Value: wire.AppendMembers(nil, &next)}},
			})
		}, "durability"},
		"a core for members that are not saved": {func(sim *simulator) {
			sim.checker.onExecute(0, 1, reconfigureVertex(first, withFourthMember(sim)))
			next := withFourthMember(sim)
			sim.checker.onEpochStart(0, next.Membership())
		}, "order"},
		"a core for other members": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0)
			sim.checker.onEpochStart(0, epaxos.NewMembership(2, 1, 2))
		}, "agreement"},
		"marks without the members": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0)
			sim.checker.onExecute(1, 1, reconfigureVertex(first, withFourthMember(sim)))
			sim.checker.onSync(1, storage.Batch{Group: group(wire.Group{Executed: []epaxos.InstanceID{first}})})
		}, "durability"},
		"released too early": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0, 1)
			sim.checker.onSync(0, storage.Batch{Group: group(wire.Group{}), Hold: storage.HoldNone})
		}, "durability"},
		"an answer that was not executed": {func(sim *simulator) {
			sim.checker.noteAcknowledged(second)
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0)
		}, "durability"},
		"an answer too late": {func(sim *simulator) {
			sim.executeReconfigure(reconfigureVertex(first, withFourthMember(sim)), 0)
			sim.checker.noteAcknowledged(second)
		}, "durability"},
		"a state that no voter had": {func(sim *simulator) {
			sim.hosts[3].disk.Save(storage.Batch{
				Group: group(wire.Group{}), Writes: []storage.Write{{Key: []byte("\x00k"), Value: []byte("v")}},
			})
		}, "order"},
		"marks of a learner": {func(sim *simulator) {
			sim.checker.onSync(3, storage.Batch{Group: group(wire.Group{Executed: []epaxos.InstanceID{first}})})
		}, "durability"},
		"a vote of a learner": {func(sim *simulator) {
			sim.checker.onSync(3, storage.Batch{Group: group(wire.Group{Records: []epaxos.Record{{ID: first}}})})
		}, "promise"},
	} {
		t.Run(name, func(t *testing.T) {
			sim := idleSimulatorWithSpare()
			test.play(sim)
			if test.broken == "" {
				wantNoViolation(t, sim.err)
				if sim.checker.newestEpoch().wireMembers.Epoch != 2 || sim.checker.diskEpoch[2] != 2 {
					t.Errorf("epochs %v", sim.checker.diskEpoch)
				}
				return
			}
			wantViolation(t, sim.err, test.broken)
		})
	}
}

// TestDetectsMessagesOfWrongEpoch checks that a message is rejected if it does not fit the epoch on the disk of its
// sender.
func TestDetectsMessagesOfWrongEpoch(t *testing.T) {
	old := instanceID(1, 1)
	next := epaxos.InstanceID{Epoch: 2, Replica: 1, Slot: 1}
	for name, test := range map[string]struct {
		host    int
		message epaxos.Message
		broken  string
	}{
		"a vote":                      {1, epaxos.PreAcceptReply{ID: old}, ""},
		"a vote in an ended epoch":    {0, epaxos.PreAcceptReply{ID: old}, "promise"},
		"a promise in an ended epoch": {0, epaxos.RecoverReply{ID: old}, "promise"},
		"a decision of it":            {0, epaxos.Commit{ID: old}, ""},
		"its end":                     {0, epaxos.Ended{Epoch: 2}, ""},
		"the end before it":           {1, epaxos.Ended{Epoch: 2}, "durability"},
		"a vote in the next":          {1, epaxos.PreAcceptReply{ID: next}, "durability"},
		"a vote of a learner":         {3, epaxos.PreAcceptReply{ID: next}, "commit-votes"},
		"two epochs in one message":   {0, epaxos.Fetch{IDs: []epaxos.InstanceID{next, old}}, "integrity"},
		"no epoch":                    {0, epaxos.Recover{}, "integrity"},
	} {
		t.Run(name, func(t *testing.T) {
			sim := idleSimulatorWithSpare()
			shrunk := sim.firstMembers()
			shrunk.Epoch, shrunk.F, shrunk.E, shrunk.NextReplica = 2, 0, 0, 5
			shrunk.Learners = []wire.Member{{Replica: 4, Incarnation: incarnation(3)}}
			sim.executeReconfigure(reconfigureVertex(old, shrunk), 0)
			sim.checker.diskEpoch[3] = 2
			wantNoViolation(t, sim.err)
			v := sim.checker.checkMessageEpoch(test.host, test.message)
			if test.broken == "" {
				wantNoViolation(t, v)
				return
			}
			wantViolation(t, v, test.broken)
		})
	}
}

// TestDetectsEarlyEndOfProbation checks that a quorum must send hellos before a replica may take part.
func TestDetectsEarlyEndOfProbation(t *testing.T) {
	sim := newSimulator(Options{Seed: 1, Replicas: 3, Epochs: EpochsOne})
	for i := range sim.members.Voters {
		sim.start(i)
	}
	sim.runUntil(sim.now + 10*sim.setup.delayMax + 10*helloInterval)
	wantNoViolation(t, sim.err)
	if !sim.hosts[0].node.ProbationOver() || sim.hosts[0].role() != replica.Voter {
		t.Fatal("r1 is not admitted")
	}
	sim.checker.hellosFrom[0] = map[int]bool{}
	sim.checker.checkProbation(0)
	wantViolation(t, sim.err, "durability", "r1", "probation")
}
