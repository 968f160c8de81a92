package httpapi

import (
	"bytes"
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// checkRoomForResult refuses a write whose result may be large, unless the user has room for it. After the effect, the
// result is sent in any case.
func (r *request) checkRoomForResult() error {
	if !r.reservation.Fits(responseCopies * wire.ResultBytesMax) {
		return httpgate.ErrOutOfMemory
	}
	return nil
}

// respond sends a result. If the user has no room for it, a read fails. But the result of a write may be the only copy
// of a value. It waits for its turn instead, without its JSON, which can be six times as large.
func (r *request) respond(ctx context.Context, result any) error {
	var response bytes.Buffer
	if err := encode(&response, result); err != nil {
		return &clients.Error{Code: clients.CodeProtocol, Outcome: clients.Applied, Detail: "the result has no JSON"}
	}
	switch size := response.Len(); {
	case r.reservation.TryGrow(responseCopies * size):
		httpgate.Send(r.w, http.StatusOK, "application/json", response.Bytes())
		return nil
	case !r.mayWrite:
		return httpgate.ErrOutOfMemory
	default:
		response = bytes.Buffer{}
		r.reservation.Set(r.reservation.Bytes() + min(size, wire.ResultBytesMax))
	}
	turns := r.userStates[r.user].unreservedResultSlots
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
		httpgate.Send(r.w, http.StatusOK, "application/json", appendJSON(nil, result))
	case <-ctx.Done(): // the program has gone away
	}
	return nil
}

// encode writes one line of JSON, with the encoder of the command line.
var encode = huma.DefaultJSONFormat.Marshal

// appendJSON appends one line of JSON. The value must have an encoding, as strings and whole numbers always do.
func appendJSON(to []byte, value any) []byte {
	out := bytes.NewBuffer(to)
	_ = encode(out, value)
	return out.Bytes()
}
