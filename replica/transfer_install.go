package replica

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica/snapshots"
	"github.com/epaxos/epaxos/storage"
)

// Errors that wrap errUnfit explain why a received state cannot be used.
var errUnfit = errors.New("the received state cannot be installed")

// install installs a state that has been received completely, using a single transaction (rule M10). It first checks
// the state, and whether this replica still needs it. It returns the answers to proposals that end because of this.
func (n *Node) install(answers []Answer) ([]Answer, error) {
	r := &n.receiver
	members, err := n.receiver.verifyReceived()
	if err == nil {
		err = n.receiver.fits(&members)
	}
	switch {
	case errors.Is(err, errEnough):
		return answers, nil
	case errors.Is(err, errUnfit):
		n.receiver.startOver(n.now, err.Error())
		return answers, nil
	}
	if err != nil {
		n.fault = err
		return answers, err
	}
	_, votes, _ := members.Find(n.config.ID)
	whole, changed := r.since == 0, r.since == 0 || members.Epoch != n.members.Epoch
	if whole || len(r.writes) > 0 {
		if err := n.saveReceived(votes); err != nil {
			return answers, n.handleSaveError(err)
		}
	}
	n.receiver.finishTransfer(n.now)
	if changed {
		return n.enterEpoch(members, votes, answers)
	}
	n.openState()
	return answers, nil
}

// checked is the part of a staged state that has been verified. Since the state might be large, each turn verifies
// only a part of it.
type checked struct {
	after   []byte
	sum     uint64
	members []byte
}

// checkChunks is the part of a staged state to be verified in one turn, in chunks. By default, this is 8 MiB.
const checkChunks = 32

// verifyReceived verifies the received state and returns the members that it contains. It returns errEnough if it has
// to be continued in the next turn.
func (r *receiver) verifyReceived() (wire.Members, error) {
	for _, w := range r.writes {
		r.checked.see(w)
	}
	if r.since > 0 && r.checked.members == nil {
		return r.epoch.members, nil
	}
	if r.since == 0 {
		if err := r.readBack(); err != nil {
			return wire.Members{}, err
		}
	}
	members, err := wire.DecodeMembers(r.checked.members)
	if err == nil {
		err = members.Validate()
	}
	if err != nil {
		return members, fmt.Errorf("%w: its members: %w", errUnfit, err)
	}
	return members, nil
}

func (c *checked) see(w storage.Write) {
	if len(w.Key) == 1+len(membersKey) && w.Key[0] == byte(epaxos.SpaceControl) && string(w.Key[1:]) == membersKey {
		c.members = bytes.Clone(w.Value)
	}
}

// readBack reads the next part of the staged state. At the end, the checksum is compared with that of the source.
func (r *receiver) readBack() error {
	note, c, size := &r.note, &r.checked, 0
	if c.after == nil {
		c.sum = chainStart(0, note.Origin.Group, note.Epoch, note.Boundary)
	}
	err := r.store.ScanStaged(c.after, func(key, value []byte) error {
		if size >= checkChunks*r.chunkBytes {
			return errEnough
		}
		w := storage.Write{Key: key, Value: value}
		c.sum, c.after = chain(c.sum, epaxos.StateWrite(w)), append(c.after[:0], key...)
		c.see(w)
		size += len(key) + len(value)
		return nil
	})
	switch {
	case errors.Is(err, errEnough):
		return errEnough
	case err != nil:
		return fmt.Errorf("read the staged state: %w", err)
	case chainEnd(c.sum) != note.Sum:
		return fmt.Errorf("%w: the staged state differs from the one that replica %d has sent", errUnfit, note.Origin.Replica)
	default:
		return nil
	}
}

// fits returns an error if this replica does not need the received state, or if the replica isn't the member that the
// state describes.
func (r *receiver) fits(members *wire.Members) error {
	self, votes, found := members.Find(r.self)
	learns := r.epoch.role == Learner && r.admitted() && !votes
	switch {
	case members.Epoch != r.note.Epoch:
		return fmt.Errorf("%w: it should belong to epoch %d, but belongs to epoch %d", errUnfit, r.note.Epoch, members.Epoch)
	case members.Epoch < r.epoch.stateEpoch(), members.Epoch == r.epoch.stateEpoch() && !learns:
		return fmt.Errorf("%w: its epoch is %d, and this replica is in epoch %d", errUnfit, members.Epoch, r.epoch.stateEpoch())
	case !r.admitted() && r.provisional:
		return fmt.Errorf("%w: this replica is still on probation and has already installed one", errUnfit)
	case !found && r.epoch.role == Joining:
		return fmt.Errorf("%w: replica %d is not a member of epoch %d", errUnfit, r.self, members.Epoch)
	case found && self.Incarnation != r.incarnation:
		return fmt.Errorf("%w: epoch %d contains incarnation %x of replica %d, but this directory has %x", errUnfit,
			members.Epoch, self.Incarnation, r.self, r.incarnation)
	case votes && !r.note.Boundary:
		return fmt.Errorf("%w: this replica votes in epoch %d, so it needs the state at the beginning of the epoch",
			errUnfit, members.Epoch)
	default:
		return nil
	}
}

// saveReceived saves the received state together with its origin.
func (n *Node) saveReceived(votes bool) error {
	r := &n.receiver
	origin := r.note.Origin
	origin.Probation = !n.admitted
	group := wire.Group{Origin: &origin}
	for _, p := range n.peers.all {
		if p.heard.Group > 0 { // we drop unsaved positions with the old epoch, so save them here
			group.Heard = append(group.Heard, wire.Heard{Replica: p.Replica, Incarnation: p.Incarnation, Position: p.heard})
		}
	}
	batch := storage.Batch{Group: wire.AppendGroup(nil, &group), Writes: r.writes, Adopt: r.since == 0}
	switch {
	case votes:
		batch.Hold = storage.HoldThis
	case n.held:
		batch.Hold = storage.HoldNone // this replica no longer votes
	}
	if batch.Adopt {
		n.sender.releaseRecipients(n.now, true)
		n.snapshots.DropAll(snapshots.ErrStateReplaced)
	}
	if err := n.config.Store.Save(batch); err != nil {
		return fmt.Errorf("install the state of replica %d: %w", origin.Replica, err)
	}
	n.held = votes
	for _, p := range n.peers.all {
		p.unsaved = false
	}
	n.compactor.add(n.config.Store.LastGroup(), len(batch.Group), 0)
	r.provisional = origin.Probation
	origin.Probation = false
	r.position = &origin
	return nil
}

// finishTransfer resets the receiver after a successful transfer.
func (r *receiver) finishTransfer(now time.Duration) {
	r.asOf, r.ended = r.started, now
	r.next = now + min(max(roundInterval, roundRest*(now-r.started)), roundIntervalMax)
	if r.since == 0 || r.note.Boundary || r.peers.ahead() > r.note.Epoch { // there are more changes already
		r.next = now
	}
	r.source, r.since, r.note, r.begun, r.waiting = 0, 0, wire.Note{}, false, false
	r.writes, r.pending, r.staged, r.full, r.avoid, r.failed, r.checked = nil, 0, false, false, 0, "", checked{}
	r.rounds++
}

// enterEpoch begins the epoch of an installed state. The proposals of the earlier epoch might have been executed in
// it. Only a replica that executed its end can determine this (rule M6).
func (n *Node) enterEpoch(members wire.Members, votes bool, answers []Answer) ([]Answer, error) {
	if n.core != nil {
		for _, u := range n.epaxos.End(n.now, n.ended) {
			for _, proposal := range u.Proposals {
				n.deferred.remove(proposal)
				if proposal&ownProposal == 0 {
					answers = append(answers, Answer{Proposal: proposal, Unknown: true})
				}
			}
		}
	}
	n.openState()
	n.pending, n.former = epaxos.Ready{}, former{}
	n.unsaved = unsaved{}
	n.hasState, n.held, n.receiver.moved = true, votes, n.now
	if err := n.begin(members); err != nil {
		n.fault = fmt.Errorf("begin epoch %d: %w", members.Epoch, err)
		return answers, n.fault
	}
	answers = n.deferred.beginEpoch(n.core != nil, answers)
	if n.role != Learner {
		n.receiver.position = nil
	}
	if err := n.sessions.Load(n.config.Store); err != nil {
		n.fault = fmt.Errorf("read the sessions: %w", err)
		return answers, n.fault
	}
	answers = append(answers, n.moveReads()...)
	answers = n.restartWatches(answers)
	n.checkProbation()
	if n.admitted {
		for _, p := range n.peers.all {
			n.sendEnded(p, false)
		}
		n.deliverEarly()
	}
	return answers, nil
}
