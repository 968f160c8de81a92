package server

import (
	"errors"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage"
)

// ErrStopped means that the replica has stopped.
var ErrStopped = errors.New("the replica has stopped")

// These errors mean that the replica must not use the directory. Open returns them, or Err if the replica was already
// running.
var (
	// ErrDataLost means that data in the directory has been lost, because other replicas have seen more of this replica's
	// log than there is on its disk.
	ErrDataLost = replica.ErrDataLost
	// ErrDamaged means that data in the directory is missing or corrupt.
	ErrDamaged = storage.ErrDamaged
	// ErrDiverged means that the state differs from that of a majority of the voters. Either data was lost, or the state
	// machine is not deterministic.
	ErrDiverged = replica.ErrDiverged
	// ErrRetired means that the directory was retired because of one of the three errors above.
	ErrRetired = storage.ErrRetired
	// ErrForeign means that the directory belongs to a different replica, cluster or incarnation.
	ErrForeign = storage.ErrForeign
	// ErrFormat means that this program doesn't support the format of the directory.
	ErrFormat = storage.ErrFormat
	// ErrOtherMembers means that the directory was written with different members.
	ErrOtherMembers = epaxos.ErrOtherMembers
	// ErrEmpty means that there is no replica in the directory.
	ErrEmpty = storage.ErrEmpty
	// ErrRemoved means that the replica was removed from its cluster. It can never return.
	ErrRemoved = errors.New("the replica was removed from its cluster")
	// ErrNoSpace means that there is not enough free disk space.
	ErrNoSpace = storage.ErrNoSpace
)
