package epochs

import (
	"github.com/epaxos/epaxos/epaxos"
)

// Replicas begin an epoch at slightly different times, so the first messages of the new one can arrive too early.
// Dropping them would be safe, but clients would then wait for a repetition after each change of the members. So we
// keep them, up to a limit.

// NextBuffer keeps messages of the next epoch from peers that have already begun it (rule M15).
type NextBuffer struct {
	epoch    epaxos.Epoch // the epoch of all messages
	messages []epaxos.Envelope
	bytes    int
}

// Add keeps a message until this replica begins the next epoch. Messages of later epochs are dropped, because a replica
// that is so far behind needs a new state anyway.
func (b *NextBuffer) Add(current epaxos.Epoch, envelope epaxos.Envelope) {
	e := epaxos.EpochOf(envelope.Message)
	if e != current+1 {
		return
	}
	if b.epoch != e {
		*b = NextBuffer{epoch: e}
	}
	if size, ok := bufferedSize(envelope.Message); ok && b.bytes < bufferedBytesMax {
		b.messages, b.bytes = append(b.messages, envelope), b.bytes+bufferedMessageBytes+size
	}
}

// Take empties the buffer, and returns its messages if they belong to the epoch that this replica has begun.
func (b *NextBuffer) Take(begun epaxos.Epoch) []epaxos.Envelope {
	taken := *b
	*b = NextBuffer{}
	if taken.epoch != begun {
		return nil
	}
	return taken.messages
}

// bufferedSize returns the size of the command or the footprint in a message. ok is false if the message is not worth
// buffering.
func bufferedSize(m epaxos.Message) (bytes int, ok bool) {
	switch m := m.(type) {
	case epaxos.ReadQuery:
		return m.Footprint.Size(), true
	case epaxos.PreAccept, epaxos.Accept, epaxos.Commit, epaxos.GrantRequest:
		if command := epaxos.CommandOf(m); command != nil {
			return command.Size(), true
		}
		return 0, true
	default:
		return 0, false
	}
}
