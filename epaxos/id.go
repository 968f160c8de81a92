package epaxos

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// ReplicaID identifies a replica. An ID must never be reused, even after the replica was removed. Zero is not a valid
// ID.
type ReplicaID uint32

// Epoch numbers the memberships of a cluster, starting with 1.
type Epoch uint32

// Slot numbers the instances of a replica within an epoch, without gaps and starting with 1. Zero is not a valid
// slot.
type Slot uint64

// InstanceID identifies an instance: the command number Slot that Replica leads in Epoch.
type InstanceID struct {
	Epoch   Epoch
	Replica ReplicaID
	Slot    Slot
}

// String returns the form used in traces: "3.42", or "e2:3.42" from the second epoch on.
func (id InstanceID) String() string {
	if id.Epoch > 1 {
		return fmt.Sprintf("e%d:%d.%d", id.Epoch, id.Replica, id.Slot)
	}
	return fmt.Sprintf("%d.%d", id.Replica, id.Slot)
}

// ParseInstanceID parses the result of String.
func ParseInstanceID(text string) (InstanceID, error) {
	id := InstanceID{Epoch: 1}
	rest := text
	if after, ok := strings.CutPrefix(text, "e"); ok {
		epoch, slot, _ := strings.Cut(after, ":")
		n, err := strconv.ParseUint(epoch, 10, 32)
		if err != nil {
			return InstanceID{}, fmt.Errorf("instance %q: want REPLICA.SLOT or eEPOCH:REPLICA.SLOT", text)
		}
		id.Epoch, rest = Epoch(n), slot
	}
	replica, slot, _ := strings.Cut(rest, ".")
	r, errReplica := strconv.ParseUint(replica, 10, 32)
	n, errSlot := strconv.ParseUint(slot, 10, 64)
	hasZero := r == 0 || n == 0 || id.Epoch == 0
	if errReplica != nil || errSlot != nil || hasZero {
		return InstanceID{}, fmt.Errorf("instance %q: want REPLICA.SLOT or eEPOCH:REPLICA.SLOT", text)
	}
	id.Replica, id.Slot = ReplicaID(r), Slot(n)
	return id, nil
}

// IsZero reports whether id is unset.
func (id InstanceID) IsZero() bool { return id == InstanceID{} }

// Compare orders instances by epoch, slot and replica. It must never be changed, because it determines the execution
// order within a strongly connected component.
func (id InstanceID) Compare(other InstanceID) int {
	return cmp.Or(
		cmp.Compare(id.Epoch, other.Epoch),
		cmp.Compare(id.Slot, other.Slot),
		cmp.Compare(id.Replica, other.Replica),
	)
}
