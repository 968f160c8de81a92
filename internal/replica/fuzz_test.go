package replica_test

import (
	"errors"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/verification/hostile"
)

// echoMachine is a state machine that accepts any payload, because a peer may have proposed it.
type echoMachine struct{}

func (echoMachine) Footprint([]byte) (epaxos.Footprint, error) { return nil, nil }

func (echoMachine) Apply(_ execution.View, payload []byte) ([]byte, error) { return payload, nil }

// checkedStore is a store that checks the saved data: a promise must not decrease, and a decision must not change.
type checkedStore struct {
	*memstore.Store
	t     *testing.T
	saved map[epaxos.InstanceID]epaxos.Record
}

func (s *checkedStore) Save(batch storage.Batch) error {
	group, err := wire.DecodeGroup(batch.Group)
	if err != nil {
		s.t.Fatalf("violation of integrity: a group that does not decode is saved: %v", err)
	}
	for _, r := range group.Records {
		old := s.saved[r.ID]
		switch {
		case r.Promised.Less(old.Promised) || r.Accepted.Less(old.Accepted) || r.Phase < old.Phase:
			s.t.Fatalf("violation of promise: %v goes from %+v back to %+v", r.ID, old, r)
		case old.Phase == epaxos.Committed && (r.NoOp != old.NoOp || !r.Deps.Equal(old.Deps)):
			s.t.Fatalf("violation of agreement: %v was committed as %+v and is now %+v", r.ID, old, r)
		}
		s.saved[r.ID] = r
	}
	return s.Store.Save(batch)
}

// fuzzNode is replica 2 of 3. It receives arbitrary messages.
type fuzzNode struct {
	t            *testing.T
	store        *checkedStore
	node         *replica.Node
	members      epaxos.Membership
	now          time.Duration
	lastProposal epaxos.ProposalID
	sent         []epaxos.Envelope // the last messages, which the script can answer
}

// recentMessagesMax is the number of messages of the node that a script can answer.
const recentMessagesMax = 16

func newFuzzNode(t *testing.T) *fuzzNode {
	v := &fuzzNode{t: t, members: epaxos.NewMembership(1, 1, 2, 3)}
	v.store = &checkedStore{
		Store: memstore.New(memstore.Options{}), t: t, saved: map[epaxos.InstanceID]epaxos.Record{},
	}
	v.boot()
	return v
}

// boot starts a node with the content of the store.
func (v *fuzzNode) boot() {
	config := configOf(2, v.store, 3)
	config.Machine, config.WriteBackDelay = state.NewMachine(echoMachine{}), 100*time.Millisecond
	var err error
	if v.node, err = replica.New(config); err != nil {
		v.t.Fatalf("violation of integrity: the node refuses its own log: %v", err)
	}
	v.node.Tick(v.now)
}

func (v *fuzzNode) pickPeer(h *hostile.FuzzInput) epaxos.ReplicaID {
	return epaxos.ReplicaID(1 + 2*h.IntN(2))
}

// deliver decodes a frame and passes it to the node. Invalid frames are ignored, since they would close the
// connection.
func (v *fuzzNode) deliver(from epaxos.ReplicaID, frame []byte) {
	if header, messages, err := wire.DecodeFrame(frame); err == nil {
		v.node.Deliver(v.now, from, header, messages)
	}
}

// sendHello passes a hello to the node, which is accepted in most cases.
func (v *fuzzNode) sendHello(h *hostile.FuzzInput) {
	hello := wire.Hello{Replica: v.pickPeer(h), Incarnation: 1, FormatMin: wire.FormatMin, FormatMax: wire.Format}
	switch h.IntN(8) {
	case 0:
		hello.Incarnation = h.Slot()
	case 1:
		hello.FormatMin, hello.FormatMax = uint32(h.Slot()), uint32(h.Slot())
	case 2:
		hello.Replica = h.Replica()
	case 3:
		hello.Group = h.Slot()
	case 4:
		hello.ReceiverIncarnation, hello.ReceiverLogPosition = uint64(h.IntN(3)), wire.LogPosition{Group: h.Slot(), Signature: h.Slot()}
	case 5:
		body := h.Take(40)
		var err error
		if hello, err = wire.DecodeHello(body); err != nil {
			return
		}
	}
	_ = v.node.HandleHello(v.now, hello) // an error only closes the connection
}

// propose proposes commands at the node itself, so that its peers can be right about these slots.
func (v *fuzzNode) propose(count int) {
	for i := range count {
		v.lastProposal++
		footprint := epaxos.Footprint{{Mode: epaxos.Write, Key: string(rune('a' + i))}}
		_ = v.node.Propose(v.now, newRequest(v.lastProposal, epaxos.Request{Number: uint64(v.lastProposal)}, footprint))
		v.turn()
	}
}

func (v *fuzzNode) applyInput(h *hostile.FuzzInput) {
	switch h.IntN(14) {
	case 0:
		v.sendHello(h)
	case 1:
		v.now += time.Duration(h.Byte()) * 20 * time.Millisecond
		v.node.Tick(v.now)
	case 2:
		v.node.Suspect(v.now, h.Replica(), h.IntN(3) > 0)
	case 3:
		v.lastProposal++
		_ = v.node.Propose(v.now, newRequest(v.lastProposal, epaxos.Request{Number: uint64(v.lastProposal)}, h.Command().Footprint))
	case 4:
		v.deliver(v.pickPeer(h), h.Take(h.IntN(80)))
	case 5:
		if h.IntN(3) == 0 {
			v.store.Store = v.store.Crash(h.IntN(2) == 0)
			v.boot()
		}
	case 6, 7, 8, 9, 10:
		if len(v.sent) > 0 {
			e := v.sent[h.IntN(len(v.sent))]
			v.deliver(e.To, wire.AppendMessage(wire.AppendFrameHeader(nil, wire.FrameHeader{}), h.ReplyTo(e.Message)))
		}
	default:
		frame := wire.AppendFrameHeader(nil, wire.FrameHeader{Group: uint64(h.Byte())})
		for range 1 + h.IntN(4) {
			if h.IntN(8) == 0 {
				frame = wire.AppendMessage(frame, crossEpochMessage(h))
			} else {
				frame = wire.AppendMessage(frame, h.Message())
			}
		}
		v.deliver(v.pickPeer(h), frame)
	}
}

// crossEpochMessage creates a message that doesn't belong to the protocol of a single epoch.
func crossEpochMessage(h *hostile.FuzzInput) epaxos.Message {
	switch h.IntN(3) {
	case 0:
		return epaxos.Ended{Epoch: epaxos.Epoch(1 + h.IntN(3)), ServesFetch: h.IntN(2) == 0}
	case 1:
		return epaxos.StateRequest{
			Epoch: epaxos.Epoch(h.IntN(3)), SinceGroup: uint64(h.IntN(4)), AtGroup: uint64(h.IntN(4)),
			AfterKey: h.Take(h.IntN(3)), Repeat: h.IntN(2) == 0, AnyBase: h.IntN(2) == 0,
		}
	default:
		return epaxos.StateChunk{
			SinceGroup: uint64(h.IntN(2)), AtGroup: uint64(h.IntN(3)), Epoch: epaxos.Epoch(h.IntN(4)),
			EpochStart: h.IntN(2) == 0, Writes: []epaxos.StateWrite{{Key: h.Take(2), Value: h.Take(3)}},
			Checksum: h.Slot(), Last: h.IntN(2) == 0, Unavailable: h.IntN(4) == 0,
		}
	}
}

// turn saves and executes. It returns false if the node has stopped. The only valid reason is that its disk has lost
// data, which any peer can report (rule S8).
func (v *fuzzNode) turn() bool {
	v.t.Helper()
	messages, err := v.node.Save(v.now)
	v.sent = append(v.sent, messages...)
	v.sent = v.sent[max(0, len(v.sent)-recentMessagesMax):]
	if err == nil {
		_, err = v.node.Execute(v.now)
	}
	if err != nil && !errors.Is(err, replica.ErrDataLost) {
		v.t.Fatalf("violation of progress: what a peer sent stops the node: %v", err)
	}
	return err == nil
}

// Messages of peers must never cause the node to panic or stop, to break a promise, or to change a decision. It must
// always be able to restart from what was saved.
func FuzzDeliver(f *testing.F) {
	for _, script := range hostile.SeedCorpus(20) {
		f.Add(script)
	}
	f.Fuzz(func(t *testing.T, script []byte) {
		v := newFuzzNode(t)
		if len(script) > 0 && script[0]%4 > 0 { // in most scripts, probation is over
			endProbation(t, v.node)
		}
		h := &hostile.FuzzInput{Bytes: script, Members: v.members}
		v.propose(6 - h.IntN(3)*h.IntN(3))
		for !h.Empty() {
			v.applyInput(h)
			if !v.turn() {
				return
			}
		}
	})
}
