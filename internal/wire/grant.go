package wire

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Local reads (docs/internals/protocol.md, B). A vote that names grants has a message type of its own, because its
// receiver must not ignore them.

const (
	// LocalPrefixesMax is the maximum number of prefixes with local readers. Each vote compares its command with all.
	LocalPrefixesMax = 32
	// LocalPrefixBytesMax is the maximum length of such a prefix. The members must fit into a hello.
	LocalPrefixBytesMax = 256
)

// LocalPrefix names the voters that serve linearizable reads of the keys with a prefix by themselves.
type LocalPrefix struct {
	Prefix  string
	Readers []epaxos.ReplicaID // ascending; not empty
}

// validateLocalReads returns an error unless the prefixes are in order and within the limits, and their readers vote.
func (m *Members) validateLocalReads() error {
	if len(m.LocalReads) > LocalPrefixesMax {
		return fmt.Errorf("membership: %d prefixes have local readers: the limit is %d", len(m.LocalReads), LocalPrefixesMax)
	}
	for i, l := range m.LocalReads {
		switch {
		case len(l.Prefix) > LocalPrefixBytesMax:
			return fmt.Errorf("membership: a prefix with local readers has %d bytes: the limit is %d", len(l.Prefix),
				LocalPrefixBytesMax)
		case i > 0 && m.LocalReads[i-1].Prefix >= l.Prefix:
			return errors.New("membership: the prefixes with local readers must be ascending and distinct")
		case len(l.Readers) == 0:
			return fmt.Errorf("membership: prefix %q needs at least one local reader", l.Prefix)
		}
		for j, id := range l.Readers {
			if memberIndex(m.Voters, id) < 0 {
				return fmt.Errorf("membership: replica %d cannot be a local reader of %q: it is not a voter", id, l.Prefix)
			}
			if j > 0 && l.Readers[j-1] >= id {
				return fmt.Errorf("membership: the local readers of %q must be ascending and distinct", l.Prefix)
			}
		}
	}
	return nil
}

// PruneLocalReads removes the local readers that are no longer voters, and the prefixes that have no reader left.
func (m *Members) PruneLocalReads() {
	var kept []LocalPrefix
	for _, l := range m.LocalReads {
		l.Readers = slices.DeleteFunc(slices.Clone(l.Readers), func(id epaxos.ReplicaID) bool {
			return memberIndex(m.Voters, id) < 0
		})
		if len(l.Readers) > 0 {
			kept = append(kept, l)
		}
	}
	m.LocalReads = kept
}

func (e *encoder) encodeLocalReads(all []LocalPrefix) {
	e.array(len(all))
	for _, l := range all {
		e.array(2)
		e.blob(l.Prefix)
		e.array(len(l.Readers))
		for _, id := range l.Readers {
			e.uint(uint64(id))
		}
	}
}

func (d *decoder) decodeLocalReads() (all []LocalPrefix) {
	for range d.array("local reads", 3, LocalPrefixesMax) {
		d.exactFields("local reads", 2)
		l := LocalPrefix{Prefix: d.text("prefix", LocalPrefixBytesMax)}
		for range d.array("readers", 1, epaxos.VotersMax) {
			l.Readers = append(l.Readers, d.decodeReplica("readers"))
		}
		all = append(all, l)
	}
	return all
}

func (e *encoder) encodeGrantRequest(m *epaxos.GrantRequest) {
	e.encodeMessageHeader(TypeGrantRequest, 3)
	e.uint(uint64(m.Epoch))
	e.uint(m.BootID)
	e.uint(uint64(m.SentAt))
}

func (d *decoder) decodeGrantRequest() epaxos.Message {
	return epaxos.GrantRequest{
		Epoch: d.decodeEpoch("epoch"), BootID: d.uint64("boot"), SentAt: time.Duration(d.uint("sent", 0, math.MaxInt64)),
	}
}

func (e *encoder) encodeGrant(m *epaxos.Grant) {
	e.encodeMessageHeader(TypeGrant, 4)
	e.uint(uint64(m.Epoch))
	e.uint(m.BootID)
	e.uint(uint64(m.RequestedAt))
	e.encodeDependencies(m.Deps)
}

func (d *decoder) decodeGrant() epaxos.Message {
	return epaxos.Grant{
		Epoch: d.decodeEpoch("epoch"), BootID: d.uint64("boot"),
		RequestedAt: time.Duration(d.uint("requested", 0, math.MaxInt64)), Deps: d.decodeDependencies("deps"),
	}
}

func (e *encoder) encodeLateReader(m *epaxos.LateReader) {
	e.encodeMessageHeader(TypeLateReader, 2)
	e.uint(uint64(m.Epoch))
	e.uint(uint64(m.Reader))
}

func (d *decoder) decodeLateReader() epaxos.Message {
	return epaxos.LateReader{Epoch: d.decodeEpoch("epoch"), Reader: d.decodeReplica("reader")}
}

func (e *encoder) encodePreAcceptReplyWithGrants(m *epaxos.PreAcceptReply) {
	e.encodeMessageHeader(TypePreAcceptReplyWithGrants, 3)
	e.encodeInstance(m.ID)
	e.encodeDependencies(m.Deps)
	e.encodeRunningGrants(m.Grants)
}

func (d *decoder) decodePreAcceptReplyWithGrants() epaxos.Message {
	return epaxos.PreAcceptReply{
		ID: d.decodeInstance("id"), Deps: d.decodeDependencies("deps"), Grants: d.decodeRunningGrants(),
	}
}

func (e *encoder) encodeAcceptReplyWithGrants(m *epaxos.AcceptReply) {
	e.encodeMessageHeader(TypeAcceptReplyWithGrants, 3)
	e.encodeInstance(m.ID)
	e.encodeBallot(m.Ballot)
	e.encodeRunningGrants(m.Grants)
}

func (d *decoder) decodeAcceptReplyWithGrants() epaxos.Message {
	return epaxos.AcceptReply{
		ID: d.decodeInstance("id"), Ballot: d.decodeBallot("ballot"), Grants: d.decodeRunningGrants(),
	}
}

// encodeRunningGrants encodes [[reader, nanoseconds]...]. The time left must not be rounded down.
func (e *encoder) encodeRunningGrants(running []epaxos.RunningGrant) {
	e.array(len(running))
	for _, g := range running {
		e.array(2)
		e.uint(uint64(g.Reader))
		e.uint(uint64(g.TimeLeft))
	}
}

func (d *decoder) decodeRunningGrants() (running []epaxos.RunningGrant) {
	for range d.array("grants", 3, epaxos.VotersMax) {
		d.exactFields("grant", 2)
		running = append(running, epaxos.RunningGrant{
			Reader: d.decodeReplica("reader"), TimeLeft: time.Duration(d.uint("time left", 0, math.MaxInt64)),
		})
	}
	return running
}
