package httpapi

import (
	"context"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/kvjson"
)

type ttlRequest struct {
	TTL float64 `json:"ttl_s" minimum:"0.001" doc:"The time to live, in seconds."`
}

type leaseRequest struct {
	Lease string `json:"lease"`
}

// addLeases adds operations that use the priority client, so that leases last while the user's other requests overload
// the agent.
func (all operations) addLeases() {
	all.add("lease/grant", "Create a lease, which the program must keep alive", grantLease)
	all.add("lease/keep", "Restart the time to live of a lease", keepLease)
	all.add("lease/revoke", "End a lease, and delete its keys and locks", revokeLease)
}

// durationFromSeconds converts a field that must be between a millisecond and limit.
func durationFromSeconds(field string, value float64, limit time.Duration) (time.Duration, error) {
	if value < time.Millisecond.Seconds() || value > limit.Seconds() {
		return 0, invalidf("%s is %v, but must be between 0.001 and %.0f", field, value, limit.Seconds())
	}
	return kvjson.DurationFromSeconds(value), nil
}

func grantLease(ctx context.Context, r *request, in ttlRequest) (out kvjson.Lease, _ error) {
	ttl, err := durationFromSeconds("ttl_s", in.TTL, clients.LeaseTTLMax)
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
		return out, invalidRequest(err)
	}
	ttl, err := r.user.PriorityClient.KeepAliveOnce(ctx, id)
	return kvjson.Lease{Lease: in.Lease, State: "alive", TTL: ttl.Seconds()}, err
}

func revokeLease(ctx context.Context, r *request, in leaseRequest) (out kvjson.Lease, _ error) {
	id, err := clients.ParseLeaseID(in.Lease)
	if err != nil {
		return out, invalidRequest(err)
	}
	return kvjson.Lease{Lease: in.Lease, State: "revoked"}, r.user.PriorityClient.RevokeLease(ctx, id)
}
