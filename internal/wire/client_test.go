package wire

import (
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var clientHelloCodec = codec[ClientHello]{
	name: "client_hello",
	samples: []sample[ClientHello]{
		{"any cluster", ClientHello{FormatMin: 1, FormatMax: 1}},
		{"named", ClientHello{Cluster: clusterID, FormatMin: 1, FormatMax: 3, Name: strings.Repeat("n", NameBytesMax)}},
	},
	generate: func(t *rapid.T) ClientHello {
		minimum := uint32(drawNumber(t, 1, math.MaxUint32))
		return ClientHello{
			Cluster: drawCluster(t), FormatMin: minimum,
			FormatMax: uint32(drawNumber(t, uint64(minimum), math.MaxUint32)), Name: drawString(t),
		}
	},
	encode: func(dst []byte, h ClientHello) []byte { return AppendClientHello(dst, &h) },
	decode: DecodeClientHello,
}

var serverHelloCodec = codec[ServerHello]{
	name: "server_hello", omitsLastField: func(h ServerHello) bool { return h.UnixMillis == 0 },
	samples: []sample[ServerHello]{
		{"alone", ServerHello{Cluster: clusterID, Format: 1, Replica: 1, Draining: true}},
		{"three members", ServerHello{Cluster: clusterID, Format: 1, Replica: 2, Members: []MemberInfo{
			{Replica: 1, Endpoint: "10.0.0.1:7100", Name: "oregon"},
			{Replica: 2, Endpoint: "10.0.0.2:7100", Name: "virginia"},
			{Replica: 300, Endpoint: "[::1]:7100"},
		}}},
		{"a learner in a later epoch", ServerHello{
			Cluster: clusterID, Format: 1, Replica: 1, Epoch: 300, LineageID: 0x694427c1a1b2c3d4, Members: []MemberInfo{
				{Replica: 1, Endpoint: "10.0.0.1:7100"},
				{Replica: 4, Endpoint: "10.0.0.4:7100", Name: "virginia", Role: RoleLearner},
			},
		}},
		{"catching up", ServerHello{Cluster: clusterID, Format: 1, Replica: 1, CatchingUp: true}},
		{"level of the cluster", ServerHello{Cluster: clusterID, Format: 4, Replica: 1, ClusterFormat: 3}},
		{"with the time", ServerHello{Cluster: clusterID, Format: 4, Replica: 1, UnixMillis: 1_800_000_000_000}},
		{"revocations", ServerHello{
			Cluster: clusterID, Format: 1, Replica: 1, Revocations: []Revocation{{Name: "lim", NotBefore: 1_700_000_000}},
		}},
	},
	generate: func(t *rapid.T) ServerHello {
		return ServerHello{
			Cluster: drawCluster(t), Format: uint32(drawNumber(t, 1, math.MaxUint32)), Replica: drawReplica(t),
			Draining: rapid.Bool().Draw(t, "draining"), CatchingUp: rapid.Bool().Draw(t, "catching up"),
			Slowness: time.Duration(drawNumber(t, 0, 1e9)) * time.Microsecond,
			Members: drawList(t, 8, func(t *rapid.T) MemberInfo {
				return MemberInfo{
					Replica: drawReplica(t), Endpoint: drawString(t), Name: drawString(t),
					Role: MemberRole(drawNumber(t, 0, math.MaxUint8)),
				}
			}),
			Epoch: epaxos.Epoch(drawNumber(t, 0, math.MaxUint32)), LineageID: drawLineage(t),
			ClusterFormat: uint32(drawNumber(t, 0, math.MaxUint32)), UnixMillis: drawUint64(t),
		}
	},
	encode: func(dst []byte, h ServerHello) []byte { return AppendServerHello(dst, &h) },
	decode: DecodeServerHello,
}

func TestClientHello(t *testing.T)       { clientHelloCodec.test(t) }
func TestServerHello(t *testing.T)       { serverHelloCodec.test(t) }
func FuzzDecodeClientHello(f *testing.F) { clientHelloCodec.fuzz(f) }

func FuzzDecodeServerHello(f *testing.F) { serverHelloCodec.fuzz(f) }

func TestMemberInfos(t *testing.T) {
	members := Members{
		Voters:   []Member{{Replica: 1, Addr: "a:1", Name: "oregon"}, {Replica: 5, Addr: "b:1"}},
		Learners: []Member{{Replica: 3, Addr: "c:1"}},
	}
	want := []MemberInfo{
		{Replica: 1, Endpoint: "a:1", Name: "oregon"}, {Replica: 5, Endpoint: "b:1"},
		{Replica: 3, Endpoint: "c:1", Role: RoleLearner},
	}
	if got := members.Infos(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

var clientRequestCodec = codec[ClientRequest]{
	name: "client_request",
	samples: []sample[ClientRequest]{
		{"ping", ClientRequest{ID: 1, Kind: RequestPing}},
		{"command", ClientRequest{
			ID: math.MaxUint64, Kind: RequestCommand, TimeoutMicros: 5_000_000, Session: sampleSessionID(3), Number: 300,
			Payload: []byte("payload"),
		}},
		{"read", ClientRequest{
			ID: 2, Kind: RequestRead, TimeoutMicros: 1, Payload: []byte("payload"), Consistency: SessionConsistency,
			Token: AppendReadToken(nil, &readTokenCodec.samples[1].value),
		}},
		{"of a later version", ClientRequest{ID: 1, Kind: 200, Payload: []byte{}}},
		{"with the time", ClientRequest{ID: 6, Kind: RequestCommand, UnixMillis: 1_800_000_000_000}},
		{"of a backup", ClientRequest{ID: 7, Kind: RequestSnapshotPart, Payload: []byte("key"), BackupChecksum: 1 << 60}},
	},
	omitsLastField: func(r ClientRequest) bool { return r.BackupChecksum == 0 },
	generate: func(t *rapid.T) ClientRequest {
		return ClientRequest{
			UnixMillis: rapid.Uint64().Draw(t, "time"), BackupChecksum: rapid.Uint64().Draw(t, "checksum"),
			ID: drawNumber(t, 0, math.MaxUint64), Kind: RequestKind(drawNumber(t, 1, math.MaxUint8)),
			TimeoutMicros: drawNumber(t, 0, math.MaxUint64), Session: drawSession(t),
			Number: drawNumber(t, 0, math.MaxUint64), Payload: drawBytes(t),
			Consistency: Consistency(drawNumber(t, 0, math.MaxUint8)), Token: drawBytes(t),
		}
	},
	encode: func(dst []byte, r ClientRequest) []byte { return AppendClientRequest(dst, &r) },
	decode: DecodeClientRequest,
}

func TestClientRequest(t *testing.T) { clientRequestCodec.test(t) }

func FuzzDecodeClientRequest(f *testing.F) {
	f.Add([]byte(oldestClientRequest))
	clientRequestCodec.fuzz(f)
}

// oldestClientRequest is a request in the format of the first versions.
const oldestClientRequest = "\x97\x42\x07\x01\x05\xc0\x00\xc4\x01x"

func TestClientMessageType(t *testing.T) {
	for _, c := range []struct {
		body []byte
		want MessageType
	}{
		{AppendClientHello(nil, &clientHelloCodec.samples[1].value), TypeClientHello},
		{AppendServerHello(nil, &serverHelloCodec.samples[1].value), TypeServerHello},
		{AppendClientRequest(nil, &clientRequestCodec.samples[1].value), TypeClientRequest},
		{AppendClientResponse(nil, &clientResponseCodec.samples[1].value), TypeClientResponse},
	} {
		if got, err := ClientMessageType(c.body); err != nil || got != c.want {
			t.Errorf("got type %d, %v, want %d", got, err, c.want)
		}
	}
	for _, body := range [][]byte{nil, {0x90}, {0xc0}, {0x91, 0xc0}, {0x91, 0x01}, {0x91, 0x7f}, {0x01}} {
		if got, err := ClientMessageType(body); !errors.Is(err, ErrMalformed) {
			t.Errorf("%x: got type %d, %v", body, got, err)
		}
	}
}

var clientResponseCodec = codec[ClientResponse]{
	name: "client_response",
	samples: []sample[ClientResponse]{
		{"applied", ClientResponse{
			ID: 1, Code: CodeOK, Outcome: OutcomeApplied, Replica: 2, FastPath: true, Result: []byte("result"),
		}},
		{"refused", ClientResponse{
			ID: math.MaxUint64, Code: CodeOverloaded, Outcome: OutcomeNotApplied, Retryable: true, Replica: 300,
			Detail: "the queue is full",
		}},
		{"read", ClientResponse{
			ID: 3, Code: CodeOK, Outcome: OutcomeApplied, Replica: 2, AgeMicros: 70_000,
			Token: AppendReadToken(nil, &readTokenCodec.samples[1].value),
		}},
		{"with the time", ClientResponse{ID: 6, Code: CodeOK, Outcome: OutcomeApplied, Replica: 2, UnixMillis: 1_800_000_000_000}},
		{"part of a backup", ClientResponse{ID: 7, Code: CodeOK, Outcome: OutcomeApplied, Replica: 2, OmittedChecksum: 1 << 60}},
		{"local read", ClientResponse{ID: 5, Code: CodeOK, Outcome: OutcomeApplied, Replica: 2, Local: true}},
		{"of an expired session", ClientResponse{
			ID: 4, Code: CodeSessionGone, Outcome: OutcomeUnknown, Replica: 2, Detail: "the session is gone",
		}},
	},
	omitsLastField: func(r ClientResponse) bool { return r.OmittedChecksum == 0 },
	generate: func(t *rapid.T) ClientResponse {
		return ClientResponse{
			OmittedChecksum: rapid.Uint64().Draw(t, "checksum"),
			UnixMillis:      rapid.Uint64().Draw(t, "time"),
			ID:              drawNumber(t, 0, math.MaxUint64), Code: Code(drawNumber(t, 1, math.MaxUint8)),
			Outcome:   Outcome(drawNumber(t, uint64(OutcomeApplied), uint64(OutcomeUnknown))),
			Retryable: rapid.Bool().Draw(t, "retry"), Replica: drawReplica(t), FastPath: rapid.Bool().Draw(t, "fast"),
			Home: drawReplica(t), Local: rapid.Bool().Draw(t, "local"),
			Result: drawBytes(t), Detail: drawString(t), Token: drawBytes(t), AgeMicros: drawNumber(t, 0, math.MaxUint64),
		}
	},
	encode: func(dst []byte, r ClientResponse) []byte { return AppendClientResponse(dst, &r) },
	decode: DecodeClientResponse,
}

func TestClientResponse(t *testing.T) { clientResponseCodec.test(t) }

func FuzzDecodeClientResponse(f *testing.F) {
	f.Add([]byte(oldestClientResponse))
	clientResponseCodec.fuzz(f)
}

// oldestClientResponse is a response in the format of the first versions.
const oldestClientResponse = "\x99\x43\x07\x01\x01\xc2\x02\xc3\xc4\x01x\xa0"

var readTokenCodec = codec[ReadToken]{
	name: "token", rejectsUnknownFields: true,
	samples: []sample[ReadToken]{
		{"nothing", ReadToken{}},
		{"some", ReadToken{LineageID: 0x694427c1a1b2c3d4, Epoch: 3, Deps: epaxos.Dependencies{0, 300, 70000}}},
	},
	generate: func(t *rapid.T) ReadToken {
		return ReadToken{
			LineageID: drawLineage(t), Epoch: epaxos.Epoch(drawNumber(t, 0, math.MaxUint32)), Deps: drawDependencies(t),
		}
	},
	encode: func(dst []byte, token ReadToken) []byte { return AppendReadToken(dst, &token) }, decode: DecodeReadToken,
}

func TestReadToken(t *testing.T)   { readTokenCodec.test(t) }
func FuzzDecodeToken(f *testing.F) { readTokenCodec.fuzz(f) }

var snapshotIDCodec = codec[SnapshotID]{
	name: "snapshot_id", rejectsUnknownFields: true,
	samples: []sample[SnapshotID]{{"some", SnapshotID{LineageID: 0x694427c1a1b2c3d4, Instance: instanceID(2, 300)}}},
	generate: func(t *rapid.T) SnapshotID {
		return SnapshotID{LineageID: drawLineage(t), Instance: drawInstance(t)}
	},
	encode: AppendSnapshotID, decode: DecodeSnapshotID,
}

func TestSnapshotID(t *testing.T)       { snapshotIDCodec.test(t) }
func FuzzDecodeSnapshotID(f *testing.F) { snapshotIDCodec.fuzz(f) }

func TestTheLargestTokenFits(t *testing.T) {
	token := ReadToken{LineageID: math.MaxUint64, Epoch: math.MaxUint32, Deps: make(epaxos.Dependencies, epaxos.VotersMax)}
	for i := range token.Deps {
		token.Deps[i] = math.MaxUint64
	}
	if size := len(AppendReadToken(nil, &token)); size > ReadTokenBytesMax {
		t.Errorf("%d bytes, but at most %d are read", size, ReadTokenBytesMax)
	}
}

func TestMergeReadTokens(t *testing.T) {
	token := func(epoch epaxos.Epoch, slots ...epaxos.Slot) ReadToken { return ReadToken{Epoch: epoch, Deps: slots} }
	for _, c := range []struct{ a, b, want ReadToken }{
		{ReadToken{}, token(1, 2, 3), token(1, 2, 3)},
		{token(1, 2, 3), ReadToken{}, token(1, 2, 3)},
		{token(1, 5, 3), token(1, 2, 7), token(1, 5, 7)},
		{token(1, 5, 3), token(2, 1, 1, 1), token(2, 1, 1, 1)},
		{token(2, 1, 1, 1), token(1, 5, 3), token(2, 1, 1, 1)},
		{token(9, 5, 3), ReadToken{LineageID: 1, Epoch: 1}, ReadToken{LineageID: 1, Epoch: 1}},
		{ReadToken{LineageID: 1, Epoch: 1}, token(9, 5, 3), ReadToken{LineageID: 1, Epoch: 1}},
		{token(1, 5, 3), token(1, 9), token(1, 5, 3)}, // an invalid token from a replica is ignored
	} {
		c.a.Merge(c.b)
		if !reflect.DeepEqual(c.a, c.want) {
			t.Errorf("got %v, want %v", c.a, c.want)
		}
	}
}
