package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/journal"
	"github.com/epaxos/epaxos/internal/wire"
)

// History must include all acknowledged writes, but only reads the files of the journal. So a request names the
// instances that its client knows of, and waits here until they are saved. The caller then reads the files in another
// goroutine. The confirmation of a purge waits in the same way, also at a learner, and deletes the files if the purge
// was one of all keys (rules H13 and H18 of docs/internals/protocol).

// HistoryRequest is a request for a page of history, or to confirm a purge.
type HistoryRequest struct {
	Proposal       epaxos.ProposalID
	Request        wire.HistoryRequest
	User           string
	ConfirmsPurge  bool
	DeletesJournal bool // only with ConfirmsPurge
}

// historyQueue contains the requests whose instances are not saved yet.
type historyQueue struct {
	waiting    []*waitingHistory // oldest first
	needsCheck bool              // whether one of them may be ready
}

type waitingHistory struct {
	HistoryRequest
	awaitedInstances wire.InstanceSet // what must be saved
	token            *wire.WatchToken // where the previous page has ended; nil for the first one
}

// History requests a page of history, or confirms a purge. Execute returns the answer, perhaps many turns
// later. For a page, it has a Read, whose result is a wire.HistoryResult. Like a poll, the request ends with ExpirePoll
// or AbortWatches.
func (n *Node) History(now time.Duration, request HistoryRequest) error {
	n.advanceClock(now)
	r := &request.Request
	if err := n.checkMayServeHistory(&request); err != nil {
		return err
	}
	token, err := n.decodeWatchToken(r.Token, r.From, r.End)
	if err != nil {
		return err
	}
	if token != nil && token.LineageID != n.members.LineageID {
		return ErrOtherLineage
	}
	through, err := n.instancesOf(&r.Through)
	if err != nil {
		return err
	}
	q := &n.histories
	if len(q.waiting) >= waitingHistoriesMax {
		return ErrTooManyPolls
	}
	q.waiting = append(q.waiting, &waitingHistory{HistoryRequest: request, awaitedInstances: through, token: token})
	q.needsCheck = true
	return nil
}

func (n *Node) checkMayServeHistory(request *HistoryRequest) error {
	if !request.ConfirmsPurge {
		return n.checkMayWatch(request.User, request.Request.From, request.Request.End)
	}
	if n.role != Learner {
		if err := n.checkMayPropose(); err != nil {
			return err
		}
	}
	return n.CheckAdmin(request.User)
}

// instancesOf returns the instances that a token covers, or more.
func (n *Node) instancesOf(t *wire.ReadToken) (wire.InstanceSet, error) {
	switch {
	case n.fromOtherLineage(t):
		return wire.InstanceSet{}, ErrOtherLineage
	case n.fromEarlierEpoch(*t):
		return wire.InstanceSet{Epoch: t.Epoch + 1}, nil
	case t.Epoch > n.members.Epoch || len(t.Deps) != n.membership.N():
		return wire.InstanceSet{}, ErrBehind
	}
	return n.instancesUpTo(t.Deps), nil
}

// instancesUpTo returns the instances of this epoch up to a slot in each column.
func (n *Node) instancesUpTo(slots epaxos.Dependencies) wire.InstanceSet {
	set := wire.InstanceSet{Epoch: n.members.Epoch}
	for column, slot := range slots {
		if slot > 0 {
			set.AddRange(n.membership.Voters[column], 1, slot)
		}
	}
	return set
}

// serveHistories answers the requests whose instances are saved.
func (n *Node) serveHistories(answers []Answer) []Answer {
	q := &n.histories
	if !q.needsCheck || !n.knowsEarlierPurges() {
		return answers
	}
	q.needsCheck = false
	q.waiting = slices.DeleteFunc(q.waiting, func(h *waitingHistory) bool {
		files := n.journalReader(h.User)
		if files == nil || !h.isSavedIn(files) {
			return false
		}
		if h.ConfirmsPurge {
			answers = append(answers, n.confirmPurge(h))
		} else {
			read := func() ([]byte, error) { return h.readPage(files), nil }
			answers = append(answers, Answer{Proposal: h.Proposal, Read: read})
		}
		return true
	})
	return answers
}

// serveLearnerConfirmations confirms the purges that the state of a learner includes. That state is always saved.
func (n *Node) serveLearnerConfirmations(answers []Answer) []Answer {
	q := &n.histories
	if len(q.waiting) == 0 || n.role != Learner {
		return answers
	}
	copied := wire.InstanceSet{Epoch: n.members.Epoch}
	if origin := n.stateReceiver.Origin(); origin != nil {
		copied = n.instancesUpTo(origin.Executed.Prefix)
	}
	q.waiting = slices.DeleteFunc(q.waiting, func(h *waitingHistory) bool {
		if !h.ConfirmsPurge || !copied.Covers(&h.awaitedInstances) {
			return false
		}
		answers = append(answers, n.confirmPurge(h))
		return true
	})
	return answers
}

func (n *Node) confirmPurge(h *waitingHistory) Answer {
	if !h.DeletesJournal {
		return Answer{Proposal: h.Proposal}
	}
	n.watches.DropChanges()
	return Answer{Proposal: h.Proposal, Read: n.config.Journal.deleteFiles}
}

func (h *waitingHistory) isSavedIn(files *journal.Reader) bool {
	return files.End.Executed.Covers(&h.awaitedInstances) && (h.token == nil || files.CanContinue(h.token))
}

func (h *waitingHistory) readPage(files *journal.Reader) []byte {
	page := files.History(&h.Request, h.token, &h.awaitedInstances)
	return wire.AppendHistoryResult(nil, &page)
}

// deleteFiles is the Answer.Read of a purge.
func (c JournalConfig) deleteFiles() ([]byte, error) {
	if c.Files == nil {
		return nil, nil
	}
	if err := c.Files.Clear(); err != nil {
		return nil, fmt.Errorf("delete the journal: %w", err)
	}
	return nil, nil
}

func (q *historyQueue) remove(id epaxos.ProposalID) {
	q.waiting = slices.DeleteFunc(q.waiting, func(h *waitingHistory) bool { return h.Proposal == id })
}

// abortAll appends an aborted answer for each request.
func (q *historyQueue) abortAll(answers []Answer) []Answer {
	for _, h := range q.waiting {
		answers = append(answers, Answer{Proposal: h.Proposal, Aborted: true})
	}
	q.waiting = nil
	return answers
}
