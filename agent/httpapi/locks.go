package httpapi

import (
	"context"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// These are the bodies of requests. An election is a lock whose holder publishes a value.
type (
	nameRequest struct {
		Name string `json:"name"`
	}
	lockRequest struct {
		Name  string  `json:"name"`
		Lease string  `json:"lease" doc:"The lock is released when this lease ends."`
		Wait  float64 `json:"wait_s,omitempty" doc:"How many seconds to wait in the queue. The default is not to wait."`
	}
	campaignRequest struct {
		Name  string  `json:"name"`
		Lease string  `json:"lease" doc:"The term ends with this lease."`
		Wait  float64 `json:"wait_s,omitempty" doc:"How many seconds to wait in the queue. The default is not to wait."`
		kvjson.Value
	}
	fencingTokenRequest struct {
		Name  string `json:"name"`
		Token uint64 `json:"token"`
	}
	proclaimRequest struct {
		Name  string `json:"name"`
		Token uint64 `json:"token"`
		Lease string `json:"lease" doc:"The lease of the campaign."`
		kvjson.Value
	}
)

// fenced is the result of an operation that only the holder of a token can do.
type fenced struct {
	Succeeded bool `json:"succeeded" doc:"False if the token or the receipt was no longer valid."`
}

func (all operations) addLocks() {
	all.add("lock", "Acquire a lock, and return its fencing token", lock)
	all.add("unlock", "Release a lock", unlock)
	all.add("election/campaign", "Become the leader, publish a value, and return the fencing token", campaign)
	all.add("election/proclaim", "Change the value of the leader", proclaim)
	all.add("election/resign", "End the term of the leader", resign)
	all.add("election/leader", "Return the token and the value of the leader; the token is 0 if there is none",
		readElectionLeader)
}

func lock(ctx context.Context, r *request, in lockRequest) (out kvjson.Lock, err error) {
	out.Name = in.Name
	out.Token, err = r.acquire(ctx, in.Lease, in.Wait,
		func(ctx context.Context, client *clients.Client, lease clients.LeaseID) (uint64, error) {
			return recipes.LockFor(ctx, client, lease, in.Name, in.Wait != 0)
		})
	return out, err
}

func campaign(ctx context.Context, r *request, in campaignRequest) (out kvjson.Lock, err error) {
	if in.CountSetFields() != 1 {
		return out, errNeedsValue
	}
	out.Name = in.Name
	out.Token, err = r.acquire(ctx, in.Lease, in.Wait,
		func(ctx context.Context, client *clients.Client, lease clients.LeaseID) (uint64, error) {
			return recipes.CampaignFor(ctx, client, lease, in.Name, in.Data(), in.Wait != 0)
		})
	return out, err
}

var errNeedsValue = invalidf("the leader requires either value or value_base64")

// acquire runs an attempt to get a lock or to win an election, with the client and the deadline for its wait_s.
func (r *request) acquire(
	ctx context.Context, leaseText string, wait float64,
	attempt func(context.Context, *clients.Client, clients.LeaseID) (token uint64, err error),
) (token uint64, _ error) {
	lease, err := clients.ParseLeaseID(leaseText)
	if err != nil {
		return 0, invalidRequest(err)
	}
	client, timeout := r.user.Client, r.options.Timeout
	if wait != 0 {
		if timeout, err = durationFromSeconds("wait_s", wait, clients.LeaseTTLMax); err != nil {
			return 0, err
		}
		r.lockWaitersMu.RLock()
		defer r.lockWaitersMu.RUnlock()
		var release func()
		if ctx, client, release, err = r.clientForWaiting(ctx); err != nil {
			return 0, err
		}
		defer release()
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	token, err = attempt(ctx, client, lease)
	r.user.Client.AdvanceReadToken(client.ReadToken()) // session reads include the writes of the previous holder
	return token, err
}

func unlock(ctx context.Context, r *request, in fencingTokenRequest) (out fenced, err error) {
	out.Succeeded, err = recipes.UnlockToken(ctx, r.user.Client, in.Name, in.Token)
	return out, err
}

func resign(ctx context.Context, r *request, in fencingTokenRequest) (out fenced, err error) {
	out.Succeeded, err = recipes.ResignToken(ctx, r.user.Client, in.Name, in.Token)
	return out, err
}

func proclaim(ctx context.Context, r *request, in proclaimRequest) (out fenced, _ error) {
	lease, err := clients.ParseLeaseID(in.Lease)
	if err != nil {
		return out, invalidRequest(err)
	}
	if in.CountSetFields() != 1 {
		return out, errNeedsValue
	}
	out.Succeeded, err = recipes.ProclaimToken(ctx, r.user.Client, lease, in.Name, in.Token, in.Data())
	return out, err
}

func readElectionLeader(ctx context.Context, r *request, in nameRequest) (kvjson.Lock, error) {
	r.mayWrite = false
	ctx, cancel := context.WithTimeout(ctx, r.options.Timeout)
	defer cancel()
	current, err := recipes.LeaderOf(ctx, r.user.Client, in.Name)
	out := kvjson.Lock{Name: in.Name, Token: current.Token}
	if current.Token != 0 {
		out.Value = kvjson.NewValue(current.Value)
	}
	return out, err
}
