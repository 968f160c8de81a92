package wire

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

func drawEpoch(t *rapid.T) epaxos.Epoch { return epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)) }
func drawTime(t *rapid.T) time.Duration { return time.Duration(drawNumber(t, 0, math.MaxInt64)) }

func drawRunningGrant(t *rapid.T) epaxos.RunningGrant {
	return epaxos.RunningGrant{Reader: drawReplica(t), TimeLeft: drawTime(t)}
}

var sampleGrants = []epaxos.RunningGrant{{Reader: 2, TimeLeft: 1700 * time.Millisecond}}

// One codec covers all messages of local reads, because the decoder of a message accepts every type.
var grantCodec = messageCodec("grant",
	func(t *rapid.T) epaxos.Message {
		boot, grants := drawNumber(t, 0, math.MaxUint64), drawList(t, 3, drawRunningGrant)
		return rapid.SampledFrom([]epaxos.Message{
			epaxos.GrantRequest{Epoch: drawEpoch(t), BootID: boot, SentAt: drawTime(t)},
			epaxos.Grant{Epoch: drawEpoch(t), BootID: boot, RequestedAt: drawTime(t), Deps: drawDependencies(t)},
			epaxos.LateReader{Epoch: drawEpoch(t), Reader: drawReplica(t)},
			epaxos.PreAcceptReply{ID: drawInstance(t), Deps: drawDependencies(t), Grants: grants},
			epaxos.AcceptReply{ID: drawInstance(t), Ballot: drawBallot(t), Grants: grants},
			epaxos.ReadReply{Epoch: drawEpoch(t), Number: boot | 1, Deps: drawDependencies(t), Final: true},
		}).Draw(t, "message")
	},
	messageSample{"request", epaxos.GrantRequest{Epoch: 2, BootID: 1 << 60, SentAt: time.Second}},
	messageSample{"grant", epaxos.Grant{Epoch: 2, BootID: 1 << 60, RequestedAt: time.Second, Deps: epaxos.Dependencies{4, 3, 7}}},
	messageSample{"late reader", epaxos.LateReader{Epoch: 2, Reader: 3}},
	messageSample{"pre-accept reply", epaxos.PreAcceptReply{ID: instanceID(3, 42), Deps: epaxos.Dependencies{4, 3, 7}, Grants: sampleGrants}},
	messageSample{"accept reply", epaxos.AcceptReply{ID: instanceID(3, 42), Grants: sampleGrants}},
	messageSample{"final read reply", epaxos.ReadReply{Epoch: 2, Number: 300, Deps: epaxos.Dependencies{4, 3, 7}, Final: true}},
)

func TestGrant(t *testing.T)       { grantCodec.test(t) }
func FuzzDecodeGrant(f *testing.F) { grantCodec.fuzz(f) }

func TestPruneLocalReadsKeepsOnlyVoters(t *testing.T) {
	m := Members{Voters: []Member{{Replica: 1}, {Replica: 3}}, LocalReads: []LocalPrefix{
		{"a", []epaxos.ReplicaID{1, 2, 3}}, {"b", []epaxos.ReplicaID{2}},
	}}
	m.PruneLocalReads()
	assert.Equal(t, []LocalPrefix{{"a", []epaxos.ReplicaID{1, 3}}}, m.LocalReads)
}
