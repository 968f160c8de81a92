package replica

import "github.com/epaxos/epaxos/epaxos"

// nextEpochBuffer keeps messages of the next epoch from peers that have already begun it (rule M15).
type nextEpochBuffer struct {
	epoch    epaxos.Epoch // the epoch of all messages
	messages []epaxos.Envelope
	bytes    int
}

const (
	// bufferedMessagesMax limits the number of messages.
	bufferedMessagesMax = 4096
	// bufferedBytesMax limits the size of their commands.
	bufferedBytesMax = 4 << 20
)

// add keeps a message until this replica begins the next epoch. Messages of later epochs are dropped, because a replica
// that is so far behind needs a new state anyway.
func (b *nextEpochBuffer) add(current epaxos.Epoch, envelope epaxos.Envelope) {
	e := epaxos.EpochOf(envelope.Message)
	if e != current+1 {
		return
	}
	if b.epoch != e {
		*b = nextEpochBuffer{epoch: e}
	}
	size, ok := bufferedSize(envelope.Message)
	if !ok || len(b.messages) == bufferedMessagesMax || b.bytes+size > bufferedBytesMax {
		return
	}
	b.bytes += size
	b.messages = append(b.messages, envelope)
}

// deliverBuffered processes the messages that were received before this replica began the epoch.
func (n *Node) deliverBuffered() {
	waiting := n.nextEpochBuffer
	n.nextEpochBuffer = nextEpochBuffer{}
	if waiting.epoch != n.members.Epoch {
		return
	}
	for _, e := range waiting.messages {
		if p := n.peers.find(e.From); p != nil && p.isMember() {
			n.step(p, e.Message)
		}
	}
}

// bufferedSize returns the size of the command in a message, and whether the message is worth buffering.
func bufferedSize(m epaxos.Message) (bytes int, ok bool) {
	switch m := m.(type) {
	case epaxos.Announcement:
		return m.Footprint.Size(), true
	case epaxos.PreAccept, epaxos.Accept, epaxos.Commit, epaxos.ReadQuery, epaxos.GrantRequest:
	default:
		return 0, false
	}
	command := epaxos.CommandOf(m)
	if command == nil {
		return 0, true
	}
	return command.Size(), true
}
