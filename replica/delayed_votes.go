package replica

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// voteDelayMax limits the delay of each vote, because a recovery may wait for a command that needs this vote. It is
// below the default of Timing.Resend, after which the leader takes the vote for lost (rule L14).
const voteDelayMax = 500 * time.Millisecond

// delayedVote is a PreAcceptReply whose record has been synced.
type delayedVote struct {
	envelope epaxos.Envelope
	dueAt    time.Duration
}

// delayVotes holds back the PreAcceptReplies of a restarted voter until it has recovered its own instances (rule S9).
// Each would make its command wait for this recovery, although the leader can usually commit it with other votes. This
// is safe, because the network may delay any message. It returns the messages to send now.
func (n *Node) delayVotes(messages []epaxos.Envelope) []epaxos.Envelope {
	recovering := n.core != nil && n.epaxos.RecoversOwnSlots()
	if !recovering && len(n.delayedVotes) == 0 {
		return messages
	}
	var due []epaxos.Envelope
	for _, e := range messages {
		if m, isVote := e.Message.(epaxos.PreAcceptReply); isVote && recovering && !n.epaxos.IsLocalReaderOf(m.ID) {
			n.delayedVotes = append(n.delayedVotes, delayedVote{e, n.now + voteDelayMax})
		} else {
			due = append(due, e)
		}
	}
	n.delayedVotes = slices.DeleteFunc(n.delayedVotes, func(v delayedVote) bool {
		if recovering && n.now < v.dueAt {
			return false
		}
		due = append(due, v.envelope)
		return true
	})
	return due
}
