package paxos

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

func samples() []any {
	ballot := Ballot{Number: 5, Replica: 2}
	round := Round{Ballot: ballot, Classic: true}
	value := Value{ID: CommandID{Replica: 1, StartNumber: 1, Number: 9}, Command: &epaxos.Command{
		Requests: []epaxos.Request{
			{Payload: []byte("put")}, {Session: epaxos.NewSessionID(1, [12]byte{2, 3}), Number: 7},
		},
		Footprint: epaxos.Footprint{
			{Mode: epaxos.Write, Key: "k"}, {Mode: epaxos.Read, Space: epaxos.SpaceSession, Key: "a", Range: true, End: "b"},
		},
	}}
	return []any{
		Forward{Values: []Value{value, {}}}, Prepare{Ballot: ballot, From: 300, SingleSlot: true},
		Promise{Ballot: ballot, From: 1, Reports: []Report{{Slot: 1, Round: round, Entry: Entry{value}, Decided: true}}},
		Accept{Round: round, Slot: 4, Entry: Entry{value}}, Accepted{Round: round, Slot: 1 << 40},
		Decide{Slot: 4, Round: round, HasEntry: true, Entry: Entry{value}}, Refusal{Slot: 4, Promised: ballot},
		Heartbeat{Ballot: ballot, Decided: 4, Fast: 5}, Fetch{From: 4, To: 6}, Propose{Value: value},
		Vote{Ballot: ballot, Slot: 4, ID: value.ID}, Fill{Ballot: ballot, Slot: 4}, FetchCommand{ID: value.ID},
		Record{Slot: 7, Promised: ballot, Voted: true, Round: round, Entry: Entry{value}}, startNumber(300),
		ReadIndex{ID: QueryID{1, 2}}, ReadIndexReply{ID: QueryID{1, 2}, Slot: 4}, Confirm{Ballot: ballot, Number: 3},
		Confirmed{Ballot: ballot, Number: 3},
	}
}

func TestEncoding(t *testing.T) {
	for i, want := range samples() {
		body := encode(want)
		if got, err := decode(body); err != nil || !reflect.DeepEqual(got, want) || int(body[0]) != i {
			t.Errorf("%T %+v was decoded as %+v, %v", want, want, got, err)
		}
	}
}

func TestDeepNestingDoesNotOverflowTheStack(t *testing.T) {
	for _, start := range []string{"\x02", "\x02\x81\xa1z"} { // arrays alone, and in the unknown field of a map
		if _, err := decode(append([]byte(start), bytes.Repeat([]byte{0x91}, 5<<20)...)); err == nil {
			t.Errorf("%q and five million nested arrays were decoded", start)
		}
	}
}

// FuzzDecode checks that decoding does not panic, and that we get the same value if we encode the result and decode
// it again.
func FuzzDecode(f *testing.F) {
	for _, s := range samples() {
		f.Add(encode(s))
	}
	f.Add([]byte("\x02\x93\x92\x05\x02\x01\xdd\xdd\xdd\xdd\x92")) // an array with billions of elements
	f.Fuzz(func(t *testing.T, body []byte) {
		got, err := decode(body)
		if err != nil {
			return
		}
		if duplicate, err := decode(encode(got)); err != nil || !reflect.DeepEqual(duplicate, got) {
			t.Fatalf("%+v was decoded as %+v, %v", got, duplicate, err)
		}
	})
}
