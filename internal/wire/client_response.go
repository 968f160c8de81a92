package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// AppendClientResponse appends a response. Its detail must not exceed DetailMax bytes.
func AppendClientResponse(dst []byte, r *ClientResponse) []byte {
	e := newEncoder(dst)
	e.message(TypeClientResponse, 11)
	e.uint(r.ID)
	e.uint(uint64(r.Code))
	e.uint(uint64(r.Outcome))
	e.bool(r.Retry)
	e.uint(uint64(r.Replica))
	e.bool(r.Fast)
	e.bytes(r.Result)
	e.text(r.Detail)
	e.bytes(r.Token)
	e.uint(r.Age)
	e.uint(uint64(r.Home))
	return e.finish()
}

// DecodeClientResponse decodes the output of AppendClientResponse. This version might not support the code, but the
// outcome is valid anyway.
func DecodeClientResponse(body []byte) (ClientResponse, error) {
	return decode("ClientResponse", body, (*decoder).clientResponse)
}

func (d *decoder) clientResponse() ClientResponse {
	extra := d.message(TypeClientResponse, 8)
	r := ClientResponse{
		ID:      d.uint64("id"),
		Code:    Code(d.uint("code", uint64(CodeOK), math.MaxUint8)),
		Outcome: Outcome(d.uint("outcome", uint64(OutcomeApplied), uint64(OutcomeUnknown))),
		Retry:   d.bool("retry"),
		Replica: d.replica("replica"),
		Fast:    d.bool("fast"),
		Result:  d.bytes("result", ClientFrameMax),
		Detail:  d.text("detail", DetailMax),
	}
	if extra >= 2 { // early versions of format 1 have no tokens
		r.Token = d.bytes("token", ReadTokenMax)
		r.Age = d.uint64("age")
		extra -= 2
		if extra > 0 {
			r.Home = epaxos.ReplicaID(d.uint("home", 0, math.MaxUint32))
			extra--
		}
	}
	d.skip(extra)
	return r
}
