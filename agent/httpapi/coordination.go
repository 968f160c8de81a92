package httpapi

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// These are the bodies of requests. Each ID is checked by its parser, so a missing one is an error.
type (
	ttlRequest struct {
		TTL float64 `json:"ttl_s" doc:"The time to live, in seconds."`
	}
	leaseRequest struct {
		Lease string `json:"lease"`
	}
	lockRequest struct {
		Name  string  `json:"name"`
		Lease string  `json:"lease" doc:"The lock is released when this lease ends."`
		Wait  float64 `json:"wait_s,omitempty" doc:"How many seconds to wait in the queue. The default is not to wait."`
	}
	unlockRequest struct {
		Name  string `json:"name"`
		Token uint64 `json:"token"`
	}
	session struct {
		Session string `json:"session"`
	}
	checkpointRequest struct {
		Session string `json:"session"`
		Number  uint64 `json:"number" doc:"The first request that the session still remembers."`
	}
	settleRequest struct {
		Request string `json:"request" doc:"SESSION/NUMBER"`
	}
)

type unlocked struct {
	Succeeded bool `json:"succeeded" doc:"False if the token no longer held the lock."`
}

type snapshot struct {
	Snapshot string `json:"snapshot"`
}

// postBody is post for an operation that has no parameters.
func postBody[In, Out any](api huma.API, name, summary string, serve func(context.Context, *request, In) (Out, error)) {
	post(api, name, summary, func(ctx context.Context, r *request, in *struct{ Body In }) (Out, error) {
		return serve(ctx, r, in.Body)
	})
}

func addCoordinationRoutes(api huma.API) {
	postBody(api, "lease/grant", "Create a lease, which the program must keep alive", grantLease)
	postBody(api, "lease/keep", "Restart the time to live of a lease", keepLease)
	postBody(api, "lease/revoke", "End a lease, and delete its keys and locks", revokeLease)
	postBody(api, "lock", "Acquire a lock, and return its fencing token", lock)
	postBody(api, "unlock", "Release a lock", unlock)
	postBody(api, "session/open", "Open a session for idempotency keys", openSession)
	postBody(api, "session/checkpoint", "Forget the earlier requests of a session, and keep it alive", checkpoint)
	postBody(api, "session/close", "End a session", closeSession)
	postBody(api, "session/settle", "Find out whether a write took effect, and make that final", settle)
	postBody(api, "snapshot/create", "Create a snapshot to read from", createSnapshot)
}

// seconds converts a field that must be between a millisecond and limit.
func seconds(field string, value float64, limit time.Duration) (time.Duration, error) {
	if value < time.Millisecond.Seconds() || value > limit.Seconds() {
		return 0, invalid(fmt.Errorf("%s is %v, but must be between 0.001 and %v", field, value, limit.Seconds()))
	}
	return kvjson.Seconds(value), nil
}

// Leases use the priority client, so that they last while the user's other requests overload the agent.

func grantLease(ctx context.Context, r *request, in ttlRequest) (out kvjson.Lease, _ error) {
	ttl, err := seconds("ttl_s", in.TTL, clients.LeaseTTLMax)
	if err != nil {
		return out, err
	}
	lease, err := r.user.PriorityClient.GrantLease(ctx, ttl)
	if err != nil {
		return out, err
	}
	lease.Close() // the program keeps it alive
	return kvjson.Lease{Lease: lease.ID().String(), State: "granted", TTL: lease.TTL().Seconds()}, nil
}

func keepLease(ctx context.Context, r *request, in leaseRequest) (out kvjson.Lease, _ error) {
	id, err := clients.ParseLeaseID(in.Lease)
	if err != nil {
		return out, invalid(err)
	}
	ttl, err := r.user.PriorityClient.KeepAliveOnce(ctx, id)
	return kvjson.Lease{Lease: in.Lease, State: "alive", TTL: ttl.Seconds()}, err
}

func revokeLease(ctx context.Context, r *request, in leaseRequest) (out kvjson.Lease, _ error) {
	id, err := clients.ParseLeaseID(in.Lease)
	if err != nil {
		return out, invalid(err)
	}
	return kvjson.Lease{Lease: in.Lease, State: "revoked"}, r.user.PriorityClient.RevokeLease(ctx, id)
}

func lock(ctx context.Context, r *request, in lockRequest) (out kvjson.Lock, _ error) {
	lease, err := clients.ParseLeaseID(in.Lease)
	if err != nil {
		return out, invalid(err)
	}
	client, timeout := r.user.Client, r.options.Timeout
	if in.Wait != 0 {
		if timeout, err = seconds("wait_s", in.Wait, clients.LeaseTTLMax); err != nil {
			return out, err
		}
		r.locking.RLock()
		defer r.locking.RUnlock()
		var release func()
		if ctx, client, release, err = r.wait(ctx); err != nil {
			return out, err
		}
		defer release()
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	token, err := recipes.LockFor(ctx, client, lease, in.Name, in.Wait != 0)
	r.user.Client.AdvanceReadToken(client.ReadToken()) // session reads include the writes of the previous holder
	return kvjson.Lock{Name: in.Name, Token: token}, err
}

func unlock(ctx context.Context, r *request, in unlockRequest) (out unlocked, err error) {
	if in.Name == "" || in.Token == 0 {
		return out, invalid(errors.New("unlock requires a name, and the token that lock has returned"))
	}
	out.Succeeded, err = recipes.UnlockToken(ctx, r.user.Client, in.Name, in.Token)
	return out, err
}

func openSession(ctx context.Context, r *request, in ttlRequest) (out session, _ error) {
	ttl, err := seconds("ttl_s", in.TTL, clients.LeaseTTLMax)
	if err != nil {
		return out, err
	}
	id, err := r.user.Client.Raw().OpenSession(ctx, ttl)
	return session{Session: id.String()}, err
}

func checkpoint(ctx context.Context, r *request, in checkpointRequest) (out session, _ error) {
	id, err := clients.ParseSessionID(in.Session)
	if err != nil {
		return out, invalid(err)
	}
	return session{Session: in.Session}, r.user.Client.Raw().CheckpointSession(ctx, id, in.Number)
}

func closeSession(ctx context.Context, r *request, in session) (out session, _ error) {
	id, err := clients.ParseSessionID(in.Session)
	if err != nil {
		return out, invalid(err)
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
		return out, invalid(err)
	}
	resolution, err := r.user.Client.Outcome(ctx, id)
	return settled{Request: in.Request, Outcome: resolution.Outcome.String()}, err
}

func createSnapshot(ctx context.Context, r *request, in ttlRequest) (out snapshot, _ error) {
	ttl, err := seconds("ttl_s", in.TTL, clients.SnapshotTTLMax)
	if err != nil {
		return out, err
	}
	created, err := r.user.Client.CreateSnapshot(ctx, ttl)
	if err != nil {
		return out, err
	}
	return snapshot{created.ID().String()}, nil
}
