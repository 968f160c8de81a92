package replica

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The last resort if most voters are lost for good: "epaxos force-new-cluster" turns the directory of one replica into
// a new cluster. This file first finds out which commands that would lose, so that the operator can choose the best
// directory. It then makes the replica the only member of a new lineage.

// Survivor is a replica that continues alone after its cluster has permanently lost the quorum. It does not
// communicate.
type Survivor struct {
	node *Node
	Role Role
	// Members are the members that are known to the replica. NewestEpoch is the newest epoch that it has seen. If that is
	// later than the epoch of Members, the state does not include the changes since.
	Members      wire.Members
	NewestEpoch  epaxos.Epoch
	LostCommands []ColumnLoss // what it cannot execute alone; one entry for each column
	// ExecutedCommands is the sum of the executed prefixes in the epoch of Members.
	ExecutedCommands uint64
	// LastAgreedTime is the latest time that the voters have agreed on, as far as the log shows, as a time since 1970.
	LastAgreedTime time.Duration
}

// ColumnLoss describes the commands of one column that the replica has seen but cannot execute alone.
type ColumnLoss struct {
	Replica epaxos.ReplicaID // the column
	From    epaxos.Slot      // the first slot that is not executed
	To      epaxos.Slot      // the last known slot; below From if nothing is missing
	Missing int              // how many slots in this range are not executed
}

// ErrNoSurvivor means that this directory cannot be used to continue a cluster.
var ErrNoSurvivor = errors.New("the cluster cannot continue from this directory")

// ErrForceInterrupted means that the state is neither that of the old lineage nor that of a new one.
var ErrForceInterrupted = errors.New("force-new-cluster was interrupted: run it again")

// forcingKey is in the state while ForceNewEpoch raises the versions.
const forcingKey = "forcing"

// OpenSurvivor replays the store of a stopped replica, without writing to it.
func OpenSurvivor(config Config) (*Survivor, error) {
	// Raise the limits, so that the replay need not stop for a save. ForceNewEpoch later saves all its results in one
	// batch.
	config.UnsavedBytesMax, config.UnsavedWritesMax = storage.SaveBytesMax/2, math.MaxInt
	n, err := open(config)
	if err != nil {
		return nil, err
	}
	s := &Survivor{node: n, Role: n.role, Members: n.members.Clone()}
	if n.isEpochEnding() { // executed by the replay and not saved yet
		s.Members = n.nextMembers.Clone()
	}
	s.NewestEpoch = max(n.peers.NewestEpoch(), s.Members.Epoch)
	if n.role != Voter && n.role != Learner {
		return nil, fmt.Errorf("%w: it belongs to a %v replica; use the directory of a voter", ErrNoSurvivor, n.role)
	}
	if s.LastAgreedTime, err = lastAgreedTime(config.Store); err != nil {
		return nil, err
	}
	if !n.isVoter() {
		return s, nil
	}
	executed := n.executedPrefix()
	above := n.executedAbovePrefix()
	highestSlots := n.core.HighestSlots()
	for column, replica := range n.membership.Voters {
		if !n.isEpochEnding() {
			s.ExecutedCommands += uint64(executed[column])
		}
		l := ColumnLoss{Replica: replica, From: executed[column] + 1, To: highestSlots[column]}
		if l.To >= l.From {
			l.Missing = int(l.To - executed[column])
		}
		for _, id := range above {
			if id.Replica == replica && id.Slot >= l.From {
				l.Missing--
			}
		}
		s.LostCommands = append(s.LostCommands, l)
	}
	return s, nil
}

// lastAgreedTime returns the latest time of a request in the log, or 0.
func lastAgreedTime(store storage.Store) (time.Duration, error) {
	var millis uint64
	err := scanGroups(store, func(_ uint64, _ int, g *wire.Group) error {
		for i := range g.Records {
			if c := g.Records[i].Command; c != nil {
				for j := range c.Requests {
					millis = max(millis, c.Requests[j].UnixMillis)
				}
			}
		}
		return nil
	})
	return time.Duration(millis) * time.Millisecond, err
}

// Users returns the users that have rights in the survivor's state.
func (s *Survivor) Users() ([]wire.User, error) { return s.node.state.Users() }

// ForceNewEpoch ends the epoch of the lost cluster and begins one with this replica as the only member. Commands that
// have not been executed are lost. The new epoch has a new lineage, because clients may have seen results that no
// longer exist. It writes every key again (rule J9). If it is interrupted, New returns ErrForceInterrupted.
func (s *Survivor) ForceNewEpoch(lineage epaxos.LineageID) (wire.Members, error) {
	n := s.node
	self, _, found := s.Members.Find(n.config.ID)
	if !found {
		return wire.Members{}, fmt.Errorf("%w: replica %d is not a member of epoch %d", ErrNoSurvivor, n.config.ID,
			s.Members.Epoch)
	}
	next := wire.Members{
		Epoch: s.NewestEpoch + 1, Format: s.Members.Format, Voters: []wire.Member{self}, NextReplica: s.Members.NextReplica,
		LineageID: lineage, Revocations: s.Members.Revocations,
	}
	if err := next.Validate(); err != nil {
		return next, err
	}
	if err := s.save(&next); err != nil {
		return next, fmt.Errorf("begin epoch %d alone: %w", next.Epoch, err)
	}
	return next, nil
}

func (s *Survivor) save(next *wire.Members) error {
	n := s.node
	n.state.Put(epaxos.SpaceControl, forcingKey, []byte{1})
	n.unsaved.holdAction = storage.HoldThis
	n.takeReady()
	if err := n.flush(true); err != nil {
		return err
	}
	r := newVersionRaiser(n.config.Store, n.config.Machine, next.LineageID)
	if err := r.raiseStored(); err != nil {
		return err
	}
	r.writes = []storage.Write{
		{Key: controlKey(forcingKey), Delete: true}, {Key: epochs.StoredMembersKey(), Value: wire.AppendMembers(nil, next)},
	}
	return r.finish(storage.HoldThis)
}
