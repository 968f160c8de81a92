package replica

import (
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A vote must not leave before it is on disk, or a crash could erase what a peer has counted. So the messages and
// decisions of the core wait in the node until their records are saved. This file takes them from the core, and
// releases them: the messages to the caller, and the decisions to Execute.

// takeReady adds the output of the core to what the next save covers.
func (n *Node) takeReady() {
	if !n.isVoter() {
		return
	}
	n.checkNoInstanceIsLost()
	if !n.core.HasReady() {
		return
	}
	ready := n.core.Ready()
	for i := range ready.Records {
		if n.config.Trace != nil {
			n.config.Trace(n.membership.FormatRecord(n.config.ID, ready.Records[i]))
		}
		n.unsaved.encodedRecords = wire.AppendRecord(n.unsaved.encodedRecords, &ready.Records[i])
		n.unsaved.recordCount++
		n.compactor.addRecord(ready.Records[i].ID)
		n.unsaved.markDirty(n.now)
	}
	appendOutputs(&n.pendingReady, &ready)
	n.setReadPoints(ready.Reads)
}

// checkNoInstanceIsLost stops a replica whose peers know more of its instances than its log (rule S8).
func (n *Node) checkNoInstanceIsLost() {
	if id, forgot := n.epaxos.LostInstance(); forgot && n.fatalErr == nil {
		n.fatalErr = fmt.Errorf("peers know instance %v of this replica: %w", id, ErrDataLost)
	}
}

// appendOutputs copies the messages and decisions of a later Ready.
func appendOutputs(to, later *epaxos.Ready) {
	to.MustSync, to.Turn = to.MustSync || later.MustSync, max(to.Turn, later.Turn)
	to.Messages, to.Proposed = append(to.Messages, later.Messages...), append(to.Proposed, later.Proposed...)
	appendDecisions(to, later)
}

func appendDecisions(to, later *epaxos.Ready) {
	to.Learned, to.Committed = append(to.Learned, later.Learned...), append(to.Committed, later.Committed...)
	to.Led = append(to.Led, later.Led...)
}

// send adds a message of the node itself.
func (n *Node) send(to epaxos.ReplicaID, m epaxos.Message) {
	if to != n.config.ID {
		n.pendingReady.Messages = append(n.pendingReady.Messages, epaxos.Envelope{From: n.config.ID, To: to, Message: m})
	}
}

// releaseOutputs empties outputs whose records are saved. It leaves the decisions for Execute, and returns the
// messages.
func (n *Node) releaseOutputs(ready *epaxos.Ready) []epaxos.Envelope {
	n.releaseDecisions(ready)
	n.proposedInstances, n.saved.Turn = ready.Proposed, max(n.saved.Turn, ready.Turn)
	if len(ready.Proposed) > 0 {
		n.saved.Slot = ready.Proposed[len(ready.Proposed)-1].ID.Slot
	}
	messages := ready.Messages
	*ready = epaxos.Ready{}
	return n.dropUnsendable(messages)
}

func (n *Node) releaseDecisions(ready *epaxos.Ready) {
	appendDecisions(&n.releasedDecisions, ready)
	ready.Learned = nil
	ready.Committed = nil
	ready.Led = nil
}

// releaseEarly releases the outputs of the core that need not wait for a save, such as the queries of reads. It returns
// their messages (rules S1, S9 and S12).
func (n *Node) releaseEarly() []epaxos.Envelope {
	if !n.isVoter() {
		return nil
	}
	n.saved.Saving = n.Saving()
	ready := n.core.ReadyEarly(n.saved)
	n.checkNoInstanceIsLost()
	if n.fatalErr != nil {
		return nil
	}
	n.releaseDecisions(&ready)
	n.setReadPoints(ready.Reads)
	return n.dropUnsendable(ready.Messages)
}

// dropUnsendable removes the messages that are of no use, or that must not leave any more.
func (n *Node) dropUnsendable(messages []epaxos.Envelope) []epaxos.Envelope {
	messages = n.peers.DropMessagesToLatePeers(messages, n.now-n.startedAt)
	if n.isEpochEnding() { // messages of an epoch must not be sent after its end, even if they are saved now (rule M7)
		messages = slices.DeleteFunc(messages, func(e epaxos.Envelope) bool {
			return epaxos.EpochOf(e.Message) == n.members.Epoch
		})
	}
	if n.config.Trace != nil {
		for _, e := range messages {
			n.config.Trace(n.membership.FormatEnvelope(e))
		}
	}
	return messages
}
