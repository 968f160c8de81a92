package paxos

import (
	"cmp"

	"github.com/epaxos/epaxos/epaxos"
)

// Slot is a position in the log, starting with 1.
type Slot uint64

// Ballot identifies an attempt of a leader or proposer. The zero ballot is lower than all others.
type Ballot = epaxos.Ballot

// Round is one half of a ballot: fast or classic. The two rounds of one ballot are adjacent in the order of rounds.
// Since there can't be a round of another leader between them, the votes of the fast round can be used as promises
// for the classic one.
type Round struct {
	Ballot  Ballot
	Classic bool
}

// Compare orders rounds by ballot. The fast round of a ballot precedes the classic one.
func (r Round) Compare(other Round) int {
	half := func(r Round) int {
		if r.Classic {
			return 1
		}
		return 0
	}
	return cmp.Or(r.Ballot.Compare(other.Ballot), cmp.Compare(half(r), half(other)))
}

// CommandID identifies a command. It must never be used again. The zero ID stands for a no-op.
type CommandID struct {
	Replica     epaxos.ReplicaID // the proposer
	StartNumber uint32           // the proposer's start number
	Number      uint64
}

// Value is a command with its ID. It contains the requests that one replica proposed in one turn.
type Value struct {
	ID      CommandID
	Command *epaxos.Command
}

// Entry is the value of one slot. It contains commands to be executed in order. An empty entry is a no-op.
type Entry []Value

// equal reports whether two entries have the same command IDs in the same order.
func (e Entry) equal(other Entry) bool {
	if len(e) != len(other) {
		return false
	}
	for i := range e {
		if e[i].ID != other[i].ID {
			return false
		}
	}
	return true
}

// contains reports whether the entry contains a command.
func (e Entry) contains(id CommandID) bool {
	for i := range e {
		if e[i].ID == id {
			return true
		}
	}
	return false
}

// id returns the ID of the only command in an entry of a fast round, or zero for a no-op.
func (e Entry) id() CommandID {
	if len(e) == 0 {
		return CommandID{}
	}
	return e[0].ID
}

// columnSet is a set of replicas, identified by their column.
type columnSet uint64

func (c columnSet) has(column int) bool { return c>>column&1 == 1 }

func (c *columnSet) add(column int) { *c |= 1 << column }

func (c columnSet) count() int {
	count := 0
	for ; c != 0; c &= c - 1 {
		count++
	}
	return count
}
