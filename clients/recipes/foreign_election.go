package recipes

import (
	"context"

	"github.com/epaxos/epaxos/clients"
)

// CampaignFor is like LockFor, for the Election with this name. The term lasts until ResignToken is called, or the
// lease ends.
func CampaignFor(
	ctx context.Context, client *clients.Client, lease clients.LeaseID, name string, value []byte, wait bool,
) (token uint64, err error) {
	return NewElection(foreignSession(client, lease), name).newAcquisition(value).acquireForeign(ctx, "campaign for", wait)
}

// ProclaimToken changes the value of an election if its leader has this token and this lease. Otherwise, it returns
// false.
func ProclaimToken(
	ctx context.Context, client *clients.Client, lease clients.LeaseID, name string, token uint64, value []byte,
) (bool, error) {
	holder := lockName(name).holderKey()
	result, err := client.Txn(ctx).If(clients.Exists(holder), clients.CompareVersion(holder, clients.Equal, token),
		clients.CompareLease(holder, clients.Equal, lease)).
		Then(clients.OpPut(lockName(name).valueKey(), value, clients.WithLease(lease))).Commit()
	return result.Succeeded, err
}

// ResignToken ends the term of the leader if it has this token. Otherwise, it returns false.
func ResignToken(ctx context.Context, client *clients.Client, name string, token uint64) (bool, error) {
	holder := lockName(name).holderKey()
	result, err := client.Txn(ctx).If(clients.Exists(holder), clients.CompareVersion(holder, clients.Equal, token)).
		Then(clients.OpDelete(holder), clients.OpDelete(lockName(name).valueKey())).Commit()
	return result.Succeeded, err
}

// LeaderOf is Election.Leader for a program that is not a candidate.
func LeaderOf(ctx context.Context, client *clients.Client, name string) (Leader, error) {
	leader, _, err := electionObserver{store: clientStore{client}, name: lockName(name)}.readLeader(ctx)
	return leader, err
}
