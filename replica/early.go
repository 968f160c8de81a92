package replica

import "github.com/epaxos/epaxos/epaxos"

// early keeps messages of the next epoch from peers that have already begun it (rule M15).
type early struct {
	epoch    epaxos.Epoch // of all messages
	messages []epaxos.Envelope
	bytes    int
}

const (
	// earlyMax limits the number of messages.
	earlyMax = 4096
	// earlyBytesMax limits the size of their commands.
	earlyBytesMax = 4 << 20
)

// add keeps a message until this replica begins the next epoch. Messages of later epochs are dropped, because a
// replica that is so far behind will need a new state anyway.
func (b *early) add(current epaxos.Epoch, envelope epaxos.Envelope) {
	e := epaxos.EpochOf(envelope.Message)
	if e != current+1 {
		return
	}
	if b.epoch != e {
		*b = early{epoch: e}
	}
	size, asks := earlySize(envelope.Message)
	if !asks || len(b.messages) == earlyMax || b.bytes+size > earlyBytesMax {
		return
	}
	b.bytes += size
	b.messages = append(b.messages, envelope)
}

// deliverEarly processes the messages that were received before this replica began the epoch.
func (n *Node) deliverEarly() {
	waiting := n.early
	n.early = early{}
	if waiting.epoch != n.members.Epoch {
		return
	}
	for _, e := range waiting.messages {
		if p := n.peers.find(e.From); p != nil && p.member {
			n.step(p, e.Message)
		}
	}
}

// earlySize returns the size of the command in a message, and whether the message should be kept.
func earlySize(m epaxos.Message) (bytes int, asks bool) {
	var command *epaxos.Command
	switch m := m.(type) {
	case epaxos.PreAccept:
		command = m.Command
	case epaxos.Accept:
		command = m.Value.Command
	case epaxos.Commit:
		command = m.Value.Command
	case epaxos.ReadQuery:
	default:
		return 0, false
	}
	if command == nil {
		return 0, true
	}
	return command.Size(), true
}
