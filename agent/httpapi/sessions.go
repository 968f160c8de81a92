package httpapi

import (
	"context"

	"github.com/epaxos/epaxos/clients"
)

type session struct {
	Session string `json:"session"`
}

type checkpointRequest struct {
	Session string `json:"session"`
	Number  uint64 `json:"number" doc:"The first request that the session still remembers."`
}

type settleRequest struct {
	Request string `json:"request" doc:"SESSION/NUMBER"`
}

func (all operations) addSessions() {
	all.add("session/open", "Open a session for idempotency keys", openSession)
	all.add("session/checkpoint", "Forget the earlier requests of a session, and keep it alive", checkpoint)
	all.add("session/close", "End a session", closeSession)
	all.add("session/settle", "Find out whether a write took effect, and make that final", settle)
}

func openSession(ctx context.Context, r *request, in ttlRequest) (out session, _ error) {
	ttl, err := durationFromSeconds("ttl_s", in.TTL, clients.LeaseTTLMax)
	if err != nil {
		return out, err
	}
	id, err := r.user.Client.Raw().OpenSession(ctx, ttl)
	return session{Session: id.String()}, err
}

func checkpoint(ctx context.Context, r *request, in checkpointRequest) (out session, _ error) {
	id, err := clients.ParseSessionID(in.Session)
	if err != nil {
		return out, invalidRequest(err)
	}
	return session{Session: in.Session}, r.user.Client.Raw().CheckpointSession(ctx, id, in.Number)
}

func closeSession(ctx context.Context, r *request, in session) (out session, _ error) {
	id, err := clients.ParseSessionID(in.Session)
	if err != nil {
		return out, invalidRequest(err)
	}
	return session{Session: in.Session}, r.user.Client.Raw().CloseSession(ctx, id)
}

// settled is the outcome of a write. To get its result, repeat it with its idempotency key.
type settled struct {
	Request string `json:"request"`
	Outcome string `json:"outcome" enum:"applied,not applied"`
}

func settle(ctx context.Context, r *request, in settleRequest) (out settled, _ error) {
	id, err := clients.ParseRequestID(in.Request)
	if err != nil {
		return out, invalidRequest(err)
	}
	resolution, err := r.user.Client.Outcome(ctx, id)
	return settled{Request: in.Request, Outcome: resolution.Outcome.String()}, err
}
