package wire

import (
	"bytes"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var groupCodec = codec[Group]{
	name: "group",
	samples: []sample[Group]{
		{"nothing", Group{}},
		{"a turn", Group{
			Records: []epaxos.Record{
				{
					ID: instanceID(3, 42), Phase: epaxos.PreAccepted, Command: putCommand("x", "payload"),
					Initial: epaxos.Dependencies{41, 0, 7}, Deps: epaxos.Dependencies{41, 2, 7},
				},
				{ID: instanceID(1, 300), Promised: epaxos.Ballot{Number: 1, Replica: 2}},
				{
					ID: instanceID(2, 9), Phase: epaxos.Committed, Promised: epaxos.Ballot{Number: 4, Replica: 2},
					Accepted: epaxos.Ballot{Number: 3, Replica: 1}, NoOp: true, Deps: epaxos.Dependencies{0, 0, 0},
				},
			},
			Executed: []epaxos.InstanceID{instanceID(3, 40), instanceID(3, 41)},
			PeerPositions: []PeerLogPosition{
				{Replica: 1, Incarnation: math.MaxUint64, Group: 17, Signature: 1 << 60},
				{Replica: 2, Group: 300},
			},
		}},
		{"a turn that deletes older ones", Group{
			Executed:  []epaxos.InstanceID{instanceID(3, 44)},
			Truncated: epaxos.Dependencies{290, 0, 40}, ExecutedPrefix: epaxos.Dependencies{300, 9, 42}, Epoch: 2,
		}},
		{"a part of a component", Group{
			Executed: []epaxos.InstanceID{instanceID(1, 7)}, ComponentRest: []epaxos.InstanceID{instanceID(2, 7)},
		}},
		{"a state with a time", Group{NewestRequestMillis: 1_800_000_000_000}},
		{"a state taken over", Group{
			PeerPositions: []PeerLogPosition{{Replica: 1, Incarnation: 5, Group: 17}}, Epoch: 2,
			Origin: &Origin{Replica: 1, Incarnation: 5, Group: 16, OnProbation: true, Executed: sampleExecutedSlots},
		}},
	},
	generate: func(t *rapid.T) Group {
		var origin *Origin
		if rapid.Bool().Draw(t, "taken over") {
			o := drawOrigin(t)
			origin = &o
		}
		return Group{
			Records: drawList(t, 4, drawRecord), Executed: drawInstances(t), ComponentRest: drawInstances(t),
			PeerPositions: drawList(t, 4, func(t *rapid.T) PeerLogPosition {
				return PeerLogPosition{
					Replica: drawReplica(t), Incarnation: drawNumber(t, 0, math.MaxUint64),
					LogPosition: drawPosition(t),
				}
			}),
			Truncated: drawDependencies(t), ExecutedPrefix: drawDependencies(t),
			Epoch: epaxos.Epoch(drawNumber(t, 0, math.MaxUint32)), Origin: origin,
		}
	},
	encode: func(dst []byte, g Group) []byte { return AppendGroup(dst, &g) },
	decode: DecodeGroup,
}

func drawRecord(t *rapid.T) epaxos.Record {
	r := epaxos.Record{
		ID: drawInstance(t), Phase: drawPhase(t), Promised: drawBallot(t), Accepted: drawBallot(t),
		NoOp: rapid.Bool().Draw(t, "no-op"), Initial: drawDependencies(t), Deps: drawDependencies(t),
	}
	if rapid.Bool().Draw(t, "command") {
		r.Command = drawCommand(t)
	}
	return r
}

func TestGroup(t *testing.T)       { groupCodec.test(t) }
func FuzzDecodeGroup(f *testing.F) { groupCodec.fuzz(f) }

// The bytes of a group must be the same, regardless of whether its records have already been encoded.
func TestGroupRecords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := groupCodec.generate(t)
		var records []byte
		for i := range g.Records {
			records = AppendRecord(records, &g.Records[i])
		}
		got := AppendGroupRecords(nil, records, len(g.Records), &g)
		if want := AppendGroup(nil, &g); !bytes.Equal(got, want) {
			t.Fatalf("got %x, want %x", got, want)
		}
	})
}

func TestGroupWithoutRestDecodes(t *testing.T) {
	_, err := DecodeGroup([]byte("\x97\x90\x90\x90\xc0\xc0\x00\xc0"))
	require.NoError(t, err)
}

// Logs and messages of level 1 name the user for whom the service acts.
func TestRequestOnBehalfOfAUser(t *testing.T) {
	want := epaxos.Forward{Epoch: 1, Command: &epaxos.Command{
		Requests: []epaxos.Request{{Payload: []byte("x"), UnixMillis: 77}}, Footprint: epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}},
	}}
	message := string(AppendMessage(nil, want))
	old := strings.NewReplacer("\x91\x97", "\x91\x98", "\x00\x00\x4d", "\x00\x00\x4d\xa3eve").Replace(message)
	require.Len(t, old, len(message)+4)
	_, got, err := DecodeFrame(append(AppendFrameHeader(nil, FrameHeader{}), old...))
	require.NoError(t, err)
	require.Equal(t, []epaxos.Message{want}, got)
}
