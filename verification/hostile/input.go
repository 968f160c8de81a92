package hostile

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// FuzzInput creates messages, records and other inputs from the bytes of a fuzzer. Most values are small and nearly
// valid, so that messages refer to the same instances. Some are at the limits of their range. After the last byte, all
// values are zero.
type FuzzInput struct {
	Bytes   []byte
	Members epaxos.Membership
}

// SeedCorpus returns random seeds for a fuzzer, of increasing length. The short ones can be changed quickly, whereas
// the long ones reach more states.
func SeedCorpus(count int) [][]byte {
	scripts := make([][]byte, count)
	for i := range scripts {
		scripts[i] = make([]byte, 100*(i+1))
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(scripts[i]) // always returns a nil error
	}
	return scripts
}

// Empty reports whether all bytes are used.
func (in *FuzzInput) Empty() bool { return len(in.Bytes) == 0 }

// Byte returns the next byte.
func (in *FuzzInput) Byte() byte {
	if len(in.Bytes) == 0 {
		return 0
	}
	b := in.Bytes[0]
	in.Bytes = in.Bytes[1:]
	return b
}

// IntN returns a number below n, which is at most 256.
func (in *FuzzInput) IntN(n int) int { return int(in.Byte()) % n }

// Take returns up to n bytes.
func (in *FuzzInput) Take(n int) []byte {
	n = min(n, len(in.Bytes))
	b := in.Bytes[:n:n]
	in.Bytes = in.Bytes[n:]
	return b
}

// Replica returns a voter or the next higher ID.
func (in *FuzzInput) Replica() epaxos.ReplicaID {
	return epaxos.ReplicaID(1 + in.IntN(in.Members.N()+1))
}

// Slot usually returns a small slot, and sometimes one at the end of the range.
func (in *FuzzInput) Slot() uint64 {
	switch b := in.Byte(); {
	case b >= 253:
		return math.MaxUint64 - uint64(b-253)
	case b >= 250:
		return binary.LittleEndian.Uint64(append(in.Take(8), make([]byte, 8)...))
	default:
		return uint64(b % 5)
	}
}

// ID returns an instance, rarely of another epoch.
func (in *FuzzInput) ID() epaxos.InstanceID {
	id := epaxos.InstanceID{Epoch: 1, Replica: in.Replica(), Slot: epaxos.Slot(in.Slot())}
	if in.Byte() > 250 {
		id.Epoch = 2
	}
	return id
}

// IDs returns up to five instances.
func (in *FuzzInput) IDs() []epaxos.InstanceID {
	ids := make([]epaxos.InstanceID, in.IntN(6))
	for i := range ids {
		ids[i] = in.ID()
	}
	return ids
}

// Ballot returns ballot 0, a low one, or one of the two highest.
func (in *FuzzInput) Ballot() epaxos.Ballot {
	b := in.Byte()
	switch {
	case b < 80:
		return epaxos.Ballot{}
	case b > 245:
		return epaxos.Ballot{Number: math.MaxUint64 - uint64(b&1), Replica: epaxos.ReplicaID(1 + in.IntN(in.Members.N()))}
	default:
		return epaxos.Ballot{Number: uint64(b % 4), Replica: epaxos.ReplicaID(1 + in.IntN(in.Members.N()))}
	}
}

// Vector returns a dependency vector, or rarely nil or one of the wrong length.
func (in *FuzzInput) Vector() epaxos.Dependencies {
	switch in.IntN(12) {
	case 0:
		return nil
	case 1:
		return make(epaxos.Dependencies, in.IntN(in.Members.N()+2))
	}
	d := make(epaxos.Dependencies, in.Members.N())
	for i := range d {
		d[i] = epaxos.Slot(in.Slot())
	}
	return d
}

// Command returns a command with up to two accesses of any mode. There are only two keys, so most commands interfere.
func (in *FuzzInput) Command() *epaxos.Command {
	c := &epaxos.Command{Requests: []epaxos.Request{{Number: uint64(in.Byte())}}}
	for range in.IntN(3) {
		c.Footprint = append(c.Footprint, epaxos.Access{
			Mode: epaxos.Mode(1 + in.IntN(4)), Key: string(rune('a' + in.IntN(2))), Range: in.IntN(5) == 0,
		})
	}
	return c
}

// Value returns a value of any kind.
func (in *FuzzInput) Value() epaxos.Value {
	switch in.IntN(3) {
	case 0:
		return epaxos.Value{Kind: epaxos.NoOp}
	case 1:
		return epaxos.Value{Kind: epaxos.Known}
	default:
		return epaxos.Value{Kind: epaxos.Full, Command: in.Command()}
	}
}

// Message returns a message of any type.
func (in *FuzzInput) Message() epaxos.Message {
	switch in.IntN(16) {
	case 0:
		return epaxos.PreAccept{ID: in.ID(), Command: in.Command(), Initial: in.Vector()}
	case 1:
		return epaxos.PreAcceptReply{ID: in.ID(), Deps: in.Vector(), Grants: in.runningGrants()}
	case 2:
		return epaxos.Accept{ID: in.ID(), Ballot: in.Ballot(), Value: in.Value(), Deps: in.Vector()}
	case 3:
		return epaxos.AcceptReply{ID: in.ID(), Ballot: in.Ballot(), Grants: in.runningGrants()}
	case 4:
		return epaxos.Commit{ID: in.ID(), Ballot: in.Ballot(), Value: in.Value(), Deps: in.Vector()}
	case 5:
		return epaxos.Recover{ID: in.ID(), Ballot: in.Ballot()}
	case 6:
		return epaxos.RecoverReply{
			ID: in.ID(), Ballot: in.Ballot(), Phase: epaxos.Phase(in.IntN(4)), Accepted: in.Ballot(),
			Value: in.Value(), Deps: in.Vector(), Initial: in.Vector(),
		}
	case 7:
		return epaxos.Validate{ID: in.ID(), Ballot: in.Ballot(), Command: in.Command(), Initial: in.Vector()}
	case 8:
		return in.validateReply()
	case 9:
		return epaxos.PreAcceptReply{ID: in.ID(), Deps: in.Vector()}
	case 10:
		return epaxos.Refusal{ID: in.ID(), Promised: in.Ballot()}
	case 11:
		return epaxos.TryRecover{IDs: in.IDs()}
	case 12:
		if ids := in.IDs(); len(ids)%3 != 2 {
			return epaxos.Fetch{IDs: ids, OmitCommands: len(ids)%2 == 0}
		}
		return epaxos.Pending{IDs: in.IDs()}
	case 13:
		return epaxos.Truncated{ID: in.ID()}
	case 14:
		return in.gossip()
	default:
		return in.grantMessage()
	}
}

// grantMessage returns one of the messages of local reads.
func (in *FuzzInput) grantMessage() epaxos.Message {
	switch epoch := in.ID().Epoch; in.IntN(3) {
	case 0:
		return epaxos.GrantRequest{Epoch: epoch, BootID: in.Slot(), SentAt: in.duration()}
	case 1:
		return epaxos.Grant{Epoch: epoch, BootID: in.Slot(), RequestedAt: in.duration(), Deps: in.Vector()}
	default:
		return epaxos.LateReader{Epoch: epoch, Reader: in.Replica()}
	}
}

// duration usually returns up to two seconds, and sometimes a negative or a very long time.
func (in *FuzzInput) duration() time.Duration { return time.Duration(in.Slot()) * time.Second / 2 }

// runningGrants returns the grants of a vote. Most votes have none.
func (in *FuzzInput) runningGrants() (all []epaxos.RunningGrant) {
	for range in.IntN(8) - 5 {
		all = append(all, epaxos.RunningGrant{Reader: in.Replica(), TimeLeft: in.duration()})
	}
	return all
}

// gossip returns a Gossip message. Usually Stable <= Executed <= HighestSlots, because almost all messages would
// otherwise be rejected.
func (in *FuzzInput) gossip() epaxos.Message {
	g := epaxos.Gossip{Epoch: 1, Executed: in.Vector(), HighestSlots: in.Vector(), Stable: in.Vector()}
	if in.IntN(3) > 0 && len(g.Stable) == len(g.Executed) && len(g.Executed) == len(g.HighestSlots) {
		g.Executed.Raise(g.Stable)
		g.HighestSlots.Raise(g.Executed)
	}
	return g
}

func (in *FuzzInput) validateReply() epaxos.Message {
	reply := epaxos.ValidateReply{ID: in.ID(), Ballot: in.Ballot()}
	for _, id := range in.IDs() {
		reply.Conflicts = append(reply.Conflicts, epaxos.Conflict{ID: id, Committed: in.IntN(2) == 0})
	}
	return reply
}

// ReplyTo returns a reply to a message of the replica at its ballot, so that its attempts make progress. The reply may
// be wrong.
func (in *FuzzInput) ReplyTo(to epaxos.Message) epaxos.Message {
	switch m := to.(type) {
	case epaxos.PreAccept:
		deps := m.Initial
		if in.IntN(3) == 0 {
			deps = in.Vector()
		}
		return epaxos.PreAcceptReply{ID: m.ID, Deps: deps, Grants: in.runningGrants()}
	case epaxos.Accept:
		return epaxos.AcceptReply{ID: m.ID, Ballot: m.Ballot, Grants: in.runningGrants()}
	case epaxos.GrantRequest:
		return epaxos.Grant{Epoch: m.Epoch, BootID: m.BootID, RequestedAt: m.SentAt + in.duration(), Deps: in.Vector()}
	case epaxos.Recover:
		return in.recoverReply(m)
	case epaxos.Validate:
		reply := in.validateReply().(epaxos.ValidateReply)
		reply.ID, reply.Ballot = m.ID, m.Ballot
		return reply
	case epaxos.Fetch:
		if len(m.IDs) > 0 {
			id := m.IDs[in.IntN(min(256, len(m.IDs)))]
			return epaxos.Commit{ID: id, Ballot: in.Ballot(), Value: in.Value(), Deps: in.Vector()}
		}
	}
	return in.Message()
}

// recoverReply returns a reply to a Recover. It is usually consistent.
func (in *FuzzInput) recoverReply(m epaxos.Recover) epaxos.RecoverReply {
	reply := epaxos.RecoverReply{ID: m.ID, Ballot: m.Ballot, Phase: epaxos.Phase(in.IntN(4))}
	if reply.Phase == epaxos.Initial {
		return reply
	}
	reply.Deps, reply.Initial = in.Vector(), in.Vector()
	if reply.Phase == epaxos.PreAccepted {
		reply.Value = epaxos.Value{Kind: epaxos.Full, Command: in.Command()}
		if in.IntN(2) == 0 {
			reply.Deps = reply.Initial
		}
		return reply
	}
	reply.Accepted, reply.Value = in.Ballot(), in.Value()
	return reply
}

// Record returns a record in any phase.
func (in *FuzzInput) Record() epaxos.Record {
	r := epaxos.Record{
		ID: in.ID(), Phase: epaxos.Phase(in.IntN(4)), Promised: in.Ballot(), Accepted: in.Ballot(),
		NoOp: in.IntN(4) == 0, Initial: in.Vector(), Deps: in.Vector(),
	}
	if in.IntN(3) > 0 {
		r.Command = in.Command()
	}
	return r
}
