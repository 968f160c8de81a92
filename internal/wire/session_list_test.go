package wire

import (
	"testing"

	"pgregory.net/rapid"
)

var sessionsRequestCodec = codec[SessionsRequest]{
	name: "sessions_request", fixed: true,
	samples: []sample[SessionsRequest]{
		{"first sessions", SessionsRequest{}}, {"next leases", SessionsRequest{Leases: true, After: session(7)}},
	},
	generate: func(t *rapid.T) SessionsRequest {
		return SessionsRequest{Leases: rapid.Bool().Draw(t, "leases"), After: drawSession(t)}
	},
	encode: func(dst []byte, r SessionsRequest) []byte { return AppendSessionsRequest(dst, &r) },
	decode: DecodeSessionsRequest,
}

var sessionsPageCodec = codec[SessionsPage]{
	name: "sessions_page", fixed: true,
	samples: []sample[SessionsPage]{
		{"none", SessionsPage{}},
		{"some", SessionsPage{More: true, Sessions: []SessionInfo{
			{ID: session(1), Holder: "workers 10.0.0.7", TTL: 30000, Idle: 200, Keys: 3}, {ID: session(2), TTL: 1},
		}}},
	},
	generate: func(t *rapid.T) SessionsPage {
		return SessionsPage{More: rapid.Bool().Draw(t, "more"), Sessions: drawList(t, 9, func(t *rapid.T) SessionInfo {
			return SessionInfo{
				ID: session(rapid.Byte().Draw(t, "id")), Holder: drawString(t), TTL: drawUint64(t), Idle: drawUint64(t),
				Keys: drawUint64(t),
			}
		})}
	},
	encode: func(dst []byte, p SessionsPage) []byte { return AppendSessionsPage(dst, &p) }, decode: DecodeSessionsPage,
}

func TestSessionsRequest(t *testing.T)       { sessionsRequestCodec.test(t) }
func TestSessionsPage(t *testing.T)          { sessionsPageCodec.test(t) }
func FuzzDecodeSessionsRequest(f *testing.F) { sessionsRequestCodec.fuzz(f) }
func FuzzDecodeSessionsPage(f *testing.F)    { sessionsPageCodec.fuzz(f) }
