package wire

import "math"

// ClientMessageType returns the type of a message on a client's connection.
func ClientMessageType(body []byte) (MessageType, error) {
	return decode("client message", body, func(d *decoder) MessageType {
		d.minFields("array", 1)
		t := d.uint("type", uint64(TypeClientHello), uint64(TypeClientResponse))
		d.in.offset = len(d.in.body) // the decoder of that type reads the rest
		return MessageType(t)
	})
}

// ClientRequestID returns the ID of a request from the beginning of its encoding.
func ClientRequestID(start []byte) (uint64, error) {
	return decode("ClientRequest", start, func(d *decoder) uint64 {
		d.message(TypeClientRequest, 1)
		id := d.uint64("id")
		d.in.offset = len(d.in.body)
		return id
	})
}

// AppendClientRequest appends one request of a client.
func AppendClientRequest(dst []byte, r *ClientRequest) []byte {
	e := newEncoder(dst)
	e.message(TypeClientRequest, 8)
	e.uint(r.ID)
	e.uint(uint64(r.Kind))
	e.uint(r.Timeout)
	e.sessionID(&r.Session)
	e.uint(r.Number)
	e.bytes(r.Payload)
	e.uint(uint64(r.Consistency))
	e.bytes(r.Token)
	return e.finish()
}

// DecodeClientRequest decodes the output of AppendClientRequest. This version might not support the kind. In this
// case, the server should respond with CodeInvalid, and the connection stays open.
func DecodeClientRequest(body []byte) (ClientRequest, error) {
	return decode("ClientRequest", body, (*decoder).clientRequest)
}

func (d *decoder) clientRequest() ClientRequest {
	extra := d.message(TypeClientRequest, 6)
	r := ClientRequest{
		ID:      d.uint64("id"),
		Kind:    RequestKind(d.uint("kind", 1, math.MaxUint8)),
		Timeout: d.uint64("timeout"),
		Session: d.sessionIDOrNone("session"),
		Number:  d.uint64("number"),
		Payload: d.bytes("payload", ClientFrameMax),
	}
	if extra >= 2 { // early versions of format 1 have no reads
		r.Consistency = Consistency(d.uint("consistency", 0, math.MaxUint8))
		r.Token = d.bytes("token", ReadTokenMax)
		extra -= 2
	}
	d.skip(extra)
	return r
}
