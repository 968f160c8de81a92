package epaxos_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/hostile"
	"github.com/epaxos/epaxos/verification/longtest"
)

// fuzzedReplica is a replica that receives arbitrary inputs. After each input, it checks that peers are unable to
// cause a panic, to decrease promises or phases, to change decisions or initial dependencies, or to have a message
// sent before its records are durable.
type fuzzedReplica struct {
	t            *testing.T
	members      epaxos.Membership
	replica      *epaxos.Replica
	disk         *disk
	now          time.Duration
	lastProposal epaxos.ProposalID
	decided      map[epaxos.InstanceID]epaxos.Decision
	sent         []epaxos.Envelope // the last messages, for replies
	invalidLog   bool              // whether the disk has impossible records; if so, we only check for panics
}

func newFuzzedReplica(t *testing.T, m epaxos.Membership) *fuzzedReplica {
	g := newUnstartedReplica(t, m)
	require.NoError(t, g.boot())
	return g
}

// newUnstartedReplica returns a replica that has not been started yet.
func newUnstartedReplica(t *testing.T, m epaxos.Membership) *fuzzedReplica {
	return &fuzzedReplica{t: t, members: m, disk: newDisk(), decided: map[epaxos.InstanceID]epaxos.Decision{}}
}

// boot starts the replica with the data on its disk. If the replica rejects a record, an error is returned.
func (g *fuzzedReplica) boot() error {
	limits := epaxos.DefaultLimits()
	limits.InFlightPerKey, limits.InFlight = 2, 8
	r, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: g.members, Index: deps.New(g.members.N()), Limits: limits,
		Rand: rand.New(rand.NewPCG(1, 1)), Timing: epaxos.DefaultTiming(),
	})
	if err != nil {
		return err
	}
	for _, record := range g.disk.synced {
		if err := r.Restore(record); err != nil {
			return fmt.Errorf("violation of integrity: the replica refuses its own record %+v: %w", record, err)
		}
	}
	r.Restored(g.now)
	g.replica = r
	g.processReady()
	return nil
}

// recentMessagesMax is the number of recent messages that a script can respond to.
const recentMessagesMax = 16

func (g *fuzzedReplica) processReady() {
	g.t.Helper()
	if _, lost := g.replica.LostInstance(); lost {
		return
	}
	ready := g.replica.Ready()
	if g.invalidLog {
		return
	}
	g.failOn(g.disk.save(ready.Records, ready.MustSync))
	for _, e := range ready.Messages {
		if e.From != 1 || e.To == 1 {
			g.t.Fatalf("violation of integrity: sends %+v", e)
		}
		g.failOn(g.disk.checkSend(e.Message))
		g.sent = append(g.sent, e)
	}
	g.sent = g.sent[max(0, len(g.sent)-recentMessagesMax):]
	var executed []epaxos.InstanceID
	for _, d := range ready.Committed {
		before, seen := g.decided[d.ID]
		if seen && (!before.Deps.Equal(d.Deps) || (before.Command == nil) != (d.Command == nil)) {
			g.t.Fatalf("violation of agreement: %v was decided as %+v and is now %+v", d.ID, before, d)
		}
		g.decided[d.ID] = d
		if d.ID.Slot%2 == 0 {
			executed = append(executed, d.ID)
		}
	}
	g.replica.NoteExecuted(g.now, executed)
}

func (g *fuzzedReplica) failOn(failure string) {
	g.t.Helper()
	if failure != "" {
		g.t.Fatal(failure)
	}
}

// crash discards what was not synced. Decisions that were not durable must be removed from the checks as well, because
// they can now only be learned from malicious peers.
func (g *fuzzedReplica) crash() {
	g.failOn(g.disk.crash(0))
	for id := range g.decided {
		if g.disk.mergedRecords[id].Phase != epaxos.Committed {
			delete(g.decided, id)
		}
	}
	require.NoError(g.t, g.boot())
}

// deliver decodes messages in the same way as the transport. It ignores those that the decoder rejects.
func (g *fuzzedReplica) deliver(from epaxos.ReplicaID, body []byte) {
	_, messages, err := wire.DecodeFrame(body)
	if err != nil {
		return
	}
	for _, m := range messages {
		g.replica.Step(g.now, epaxos.Envelope{From: from, To: 1, Message: m})
		g.processReady()
	}
}

// applyInput performs one random action.
func (g *fuzzedReplica) applyInput(h *hostile.FuzzInput) {
	switch h.IntN(14) {
	case 0:
		g.lastProposal++
		_ = g.replica.Propose(g.now, g.lastProposal, epaxos.Request{Number: uint64(g.lastProposal)}, h.Command().Footprint)
	case 1:
		g.now += time.Duration(h.Byte()) * 40 * time.Millisecond
		g.replica.Tick(g.now)
	case 2:
		g.replica.Suspect(g.now, epaxos.ReplicaID(1+h.IntN(g.members.N())), h.IntN(3) > 0)
	case 3:
		g.replica.ReportBlockers(g.now, h.IDs())
	case 4:
		if h.IntN(4) == 0 {
			g.crash()
		} else {
			g.replica.Cancel(epaxos.ProposalID(h.Byte()))
		}
	case 6, 7, 8, 9, 10:
		if len(g.sent) > 0 {
			e := g.sent[h.IntN(len(g.sent))]
			g.replica.Step(g.now, epaxos.Envelope{From: e.To, To: 1, Message: h.ReplyTo(e.Message)})
		}
	case 5: // arbitrary bytes
		g.deliver(epaxos.ReplicaID(2+h.IntN(g.members.N()-1)), h.Take(h.IntN(64)))
	default:
		m := h.Message()
		g.replica.Step(g.now, epaxos.Envelope{From: epaxos.ReplicaID(1 + h.IntN(g.members.N()+1)), To: 1, Message: m})
	}
	g.processReady()
}

// applyAllInputs performs all actions of a script, unless the replica finds out that data has been lost by its disk
// (rule S8). It starts with some proposals, so that the first slots of the replica exist. Otherwise, any message that
// mentions one of them would look like a loss of data.
func (g *fuzzedReplica) applyAllInputs(h *hostile.FuzzInput) {
	for i := range 6 - h.IntN(3)*h.IntN(3) {
		g.lastProposal++
		_ = g.replica.Propose(g.now, g.lastProposal, epaxos.Request{Number: uint64(g.lastProposal)}, writeFootprint(string(rune('a'+i))))
		g.processReady()
	}
	for !h.Empty() {
		g.applyInput(h)
		if _, lost := g.replica.LostInstance(); lost {
			return
		}
	}
}

// FuzzStep checks that arbitrary inputs neither cause a panic nor break an invariant.
func FuzzStep(f *testing.F) {
	for _, script := range hostile.SeedCorpus(20) {
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script []byte) {
		for _, s := range []quorumConfig{{3, 1, 1}, {4, 1, 1}} {
			members := s.membership()
			if members.N() == 4 {
				members.LocalReads = []epaxos.LocalRange{{Key: "a", End: "b", Readers: []epaxos.ReplicaID{1, 2}}}
			}
			g := newFuzzedReplica(t, members)
			g.applyAllInputs(&hostile.FuzzInput{Bytes: script, Members: g.members})
		}
	})
}

// FuzzRestore checks that an arbitrary log is either rejected or does not cause a panic. If a replica could have
// written the log, the promises in it must be kept as well.
func FuzzRestore(f *testing.F) {
	for _, script := range hostile.SeedCorpus(20) {
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script []byte) {
		g := newUnstartedReplica(t, quorumConfig{3, 1, 1}.membership())
		h := &hostile.FuzzInput{Bytes: script, Members: g.members}
		g.invalidLog = h.IntN(4) == 0
		for range h.IntN(12) {
			record := h.Record()
			if old := g.disk.mergedRecords[record.ID]; old.Command != nil {
				record.Command = old.Command
			}
			if g.invalidLog || isValidRecord(record, g.members) && cloneDisk(g.disk).mergeRecord(record) == "" {
				g.disk.save([]epaxos.Record{record}, true)
			}
		}
		if err := g.boot(); err != nil && !g.invalidLog {
			t.Fatal(err)
		} else if err != nil {
			return // the replica has rejected the log
		}
		if _, lost := g.replica.LostInstance(); !lost {
			g.applyAllInputs(h)
		}
	})
}

// isValidRecord reports whether a replica could have saved this record, ignoring earlier ones.
func isValidRecord(r epaxos.Record, m epaxos.Membership) bool {
	const numberMax = 1 << 62
	_, votes := m.Column(r.ID.Replica)
	fits := func(d epaxos.Dependencies) bool { return d == nil || len(d) == m.N() }
	if !votes || r.ID.Epoch != m.Epoch || r.ID.Slot == 0 || r.ID.Slot > numberMax || r.Promised.Number > numberMax ||
		!fits(r.Initial) || !fits(r.Deps) || r.Phase > epaxos.Initial && r.Deps == nil {
		return false
	}
	switch r.Phase {
	case epaxos.Initial: // initial dependencies without a vote come from a Validate, which requires a promise
		return !r.NoOp && r.Deps == nil && r.Accepted.IsZero() && (r.Initial == nil || !r.Promised.IsZero())
	case epaxos.PreAccepted:
		return !r.NoOp && r.Command != nil && r.Initial != nil && r.Accepted.IsZero()
	default:
		return r.NoOp || r.Command != nil
	}
}

// cloneDisk returns a copy of a disk on which to try a record.
func cloneDisk(d *disk) *disk {
	return &disk{mergedRecords: maps.Clone(d.mergedRecords), highestSlots: maps.Clone(d.highestSlots)}
}

// unknownInstanceMessages returns a function for each message type. It creates a message about the i-th unknown
// instance.
func unknownInstanceMessages() map[string]func(i int) epaxos.Message {
	vector := make(epaxos.Dependencies, 3)
	id := func(i int) epaxos.InstanceID {
		return epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: epaxos.Slot(1 + i*7)}
	}
	ids := func(i int) []epaxos.InstanceID {
		list := make([]epaxos.InstanceID, 100)
		for j := range list {
			list[j] = id(i*100 + j)
		}
		return list
	}
	command := func(i int) *epaxos.Command { return &epaxos.Command{Footprint: writeFootprint(fmt.Sprint(i))} }
	noOp := epaxos.Value{Kind: epaxos.NoOp}
	ballot := epaxos.Ballot{Number: 1, Replica: 2}
	return map[string]func(i int) epaxos.Message{
		"PreAccept": func(i int) epaxos.Message {
			return epaxos.PreAccept{ID: id(i), Command: command(i), Initial: vector}
		},
		"PreAcceptReply": func(i int) epaxos.Message { return epaxos.PreAcceptReply{ID: id(i), Deps: vector} },
		"Accept": func(i int) epaxos.Message {
			return epaxos.Accept{ID: id(i), Ballot: ballot, Value: noOp,
				Deps: vector}
		},
		"AcceptReply": func(i int) epaxos.Message { return epaxos.AcceptReply{ID: id(i), Ballot: ballot} },
		"Commit": func(i int) epaxos.Message {
			return epaxos.Commit{ID: id(i), Ballot: ballot, Value: noOp,
				Deps: vector}
		},
		"Recover": func(i int) epaxos.Message { return epaxos.Recover{ID: id(i), Ballot: ballot} },
		"RecoverReply": func(i int) epaxos.Message {
			return epaxos.RecoverReply{ID: id(i), Ballot: ballot, Phase: epaxos.PreAccepted, Deps: vector, Initial: vector}
		},
		"Validate": func(i int) epaxos.Message {
			return epaxos.Validate{ID: id(i), Ballot: ballot, Command: command(i), Initial: vector}
		},
		"ValidateReply": func(i int) epaxos.Message {
			reply := epaxos.ValidateReply{ID: id(i), Ballot: ballot}
			for _, other := range ids(i) {
				reply.Conflicts = append(reply.Conflicts, epaxos.Conflict{ID: other})
			}
			return reply
		},
		"Refusal":    func(i int) epaxos.Message { return epaxos.Refusal{ID: id(i), Promised: ballot} },
		"TryRecover": func(i int) epaxos.Message { return epaxos.TryRecover{IDs: ids(i)} },
		"Fetch":      func(i int) epaxos.Message { return epaxos.Fetch{IDs: ids(i)} },
		"Pending":    func(i int) epaxos.Message { return epaxos.Pending{IDs: ids(i)} },
		"Gossip": func(i int) epaxos.Message {
			return epaxos.Gossip{
				Epoch: 1, Executed: vector, Stable: vector, HighestSlots: epaxos.Dependencies{0, 0, epaxos.Slot(i * 1000)},
			}
		},
		"Truncated": func(i int) epaxos.Message { return epaxos.Truncated{ID: id(i)} },
	}
}

// TestPeerCannotExhaustMemory checks that a peer cannot use up memory. What is kept for its messages, and the size of
// the replies, must be proportional to what was sent.
func TestPeerCannotExhaustMemory(t *testing.T) {
	longtest.Slow(t)
	kinds := unknownInstanceMessages()
	// The range includes Hello and Waiting, which the core never gets, and lacks Pending.
	if all := int(wire.TypeTruncated - wire.TypePreAccept); len(kinds) != all {
		t.Errorf("%d types are tried, the protocol has %d", len(kinds), all)
	}
	for name, message := range kinds {
		t.Run(name, func(t *testing.T) {
			const count = 2000
			g := newFuzzedReplica(t, quorumConfig{3, 1, 1}.membership())
			before, sent, answered := hostile.LiveHeapBytes(), 0, 0
			for i := range count {
				body := wire.AppendMessage(wire.AppendFrameHeader(nil, wire.FrameHeader{}), message(i))
				sent += len(body)
				_, messages, err := wire.DecodeFrame(body)
				require.NoError(t, err)
				g.replica.Step(g.now, epaxos.Envelope{From: 2, To: 1, Message: messages[0]})
				for _, e := range g.replica.Ready().Messages {
					answered += len(wire.AppendMessage(nil, e.Message))
				}
			}
			retained := hostile.LiveHeapBytes() - before
			runtime.KeepAlive(g)
			t.Logf("for each byte %.1f stay and %.1f are answered",
				float64(retained)/float64(sent), float64(answered)/float64(sent))
			if limit := hostile.AllocFactor*sent + hostile.AllocSlack; retained > limit {
				t.Errorf("violation of boundedness: %d bytes stay of %d sent, at most %d may", retained, sent, limit)
			}
			if limit := 4 * sent; answered > limit {
				t.Errorf("violation of boundedness: %d bytes sent are answered by %d", sent, answered)
			}
		})
	}
}
