package wire

import (
	"github.com/epaxos/epaxos/epaxos"
)

// AppendMembers appends the members of an epoch.
func AppendMembers(dst []byte, v *Members) []byte { return write(dst, v, (*coder).members) }

// DecodeMembers decodes the output of AppendMembers. It does not validate them.
func DecodeMembers(body []byte) (Members, error) {
	return read("Members", body, (*coder).members)
}

func (c *coder) members(m *Members) {
	defer c.end(c.begin("members"))
	c.positive("epoch", &m.Epoch)
	c.boundedNumber("f", &m.F, 0, epaxos.VotersMax)
	c.boundedNumber("e", &m.E, 0, epaxos.VotersMax)
	c.uint("format", &m.Format)
	c.list("voters", &m.Voters, epaxos.VotersMax, (*coder).member)
	c.list("learners", &m.Learners, LearnersMax, (*coder).member)
	c.positive("next replica", &m.NextReplica)
	c.uint("history", &m.LineageID)
	c.list("revocations", &m.Revocations, RevocationsMax, (*coder).revocation)
	if !c.hasOptional(1, len(m.LocalReads) > 0 || m.PreferredAnchor != "") {
		return
	}
	c.list("local reads", &m.LocalReads, LocalPrefixesMax, (*coder).localPrefix)
	if c.hasOptional(1, m.PreferredAnchor != "") {
		c.text("preferred anchor", &m.PreferredAnchor, NameBytesMax)
		c.require(m.PreferredAnchor != "", "preferred anchor", "the name is empty")
	} else {
		c.require(len(m.LocalReads) > 0, "local reads", "the list is empty")
	}
}

func (c *coder) member(m *Member) {
	defer c.end(c.begin("member"))
	c.replica(&m.Replica)
	c.uint("incarnation", &m.Incarnation)
	c.text("address", &m.Addr, EndpointBytesMax)
	c.text("name", &m.Name, NameBytesMax)
}
