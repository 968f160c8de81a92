package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

// StatusTimeout limits the wait for the status of one replica. It is shorter than the timeout of operations, because
// there is no point in waiting for a crashed replica.
const StatusTimeout = 3 * time.Second

// ReplicaStatus is the JSON output of "epaxos status" for one replica.
type ReplicaStatus struct {
	Replica   epaxos.ReplicaID `json:"replica"`
	Name      string           `json:"name,omitempty"`
	Addr      string           `json:"addr,omitempty"`
	Reachable bool             `json:"reachable"`
	Error     string           `json:"error,omitempty"`
	Status    *server.Status   `json:"status,omitempty"`
}

// FetchStatus fetches the status of one replica within StatusTimeout. Replica 0 is the nearest one.
func FetchStatus(ctx context.Context, client *clients.Client, replica epaxos.ReplicaID) (*server.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, StatusTimeout)
	defer cancel()
	return client.Admin().Status(ctx, replica)
}

// FetchAllStatuses fetches the status of all members, sorted by replica ID. If one of them knows newer members, it
// starts again with these. It does not start again for a newer epoch with the same members, or it might never end.
// While a voter is absent, each round takes StatusTimeout, and a renewal may begin a new epoch during every round.
func FetchAllStatuses(ctx context.Context, client *clients.Client) ([]ReplicaStatus, error) {
	known, err := FetchStatus(ctx, client, 0)
	if err != nil {
		return nil, err
	}
	for {
		all := MembersOf(known)
		fetchStatuses(ctx, client, all)
		newest := NewestStatus(all)
		if newest == nil || newest.Members.Epoch <= known.Members.Epoch || newest.Members.SameAs(&known.Members) ||
			ctx.Err() != nil {
			return all, nil
		}
		known = newest
	}
}

// fetchStatuses sets the status or the error of each replica. While it waits for some, it keeps asking the others,
// because these may not have noticed a crash yet.
func fetchStatuses(ctx context.Context, client *clients.Client, all []ReplicaStatus) {
	const refreshInterval = 500 * time.Millisecond
	waiting, stopWaiting := context.WithCancel(ctx)
	var firstRound, refreshes sync.WaitGroup
	for i := range all {
		one := &all[i]
		firstRound.Go(func() {
			status, err := FetchStatus(ctx, client, one.Replica)
			if err != nil {
				one.Error = err.Error()
				return
			}
			one.Reachable, one.Status = true, status
			refreshes.Go(func() {
				for {
					select {
					case <-waiting.Done():
						return
					case <-time.After(refreshInterval):
					}
					if status, err := FetchStatus(waiting, client, one.Replica); err == nil {
						one.Status = status
					}
				}
			})
		})
	}
	firstRound.Wait()
	stopWaiting()
	refreshes.Wait()
}

// ErrNoState is the error of a command that needs the members, if NewestStatus returns nil.
var ErrNoState error = &ExitError{
	Code: ExitUnavailable, Err: errors.New("no replica that responds has a state yet: start the others, or wait"),
}

// FetchStatusesAndNewest fetches the status of all members. The one with the newest epoch is also returned separately.
func FetchStatusesAndNewest(ctx context.Context, client *clients.Client) ([]ReplicaStatus, *server.Status, error) {
	all, err := FetchAllStatuses(ctx, client)
	if err != nil {
		return nil, nil, err
	}
	newest := NewestStatus(all)
	if newest == nil {
		return nil, nil, ErrNoState
	}
	return all, newest, nil
}

// NewestStatus returns the status with the newest epoch, or nil if no replica responded.
func NewestStatus(all []ReplicaStatus) *server.Status {
	var newest *server.Status
	for i := range all {
		if s := all[i].Status; all[i].Reachable && s.Role != clients.RoleJoining &&
			(newest == nil || s.Members.Epoch > newest.Members.Epoch) {
			newest = s
		}
	}
	return newest
}

// MembersOf returns the members that are known to a replica and the replica itself, sorted by ID.
func MembersOf(s *server.Status) []ReplicaStatus {
	var all []ReplicaStatus
	self := false
	for _, m := range slices.Concat(s.Members.Voters, s.Members.Learners) {
		all = append(all, ReplicaStatus{Replica: m.Replica, Name: m.Name, Addr: m.Addr})
		self = self || m.Replica == s.Replica
	}
	if !self {
		all = append(all, ReplicaStatus{Replica: s.Replica, Name: s.Name})
	}
	slices.SortFunc(all, func(a, b ReplicaStatus) int { return cmp.Compare(a.Replica, b.Replica) })
	return all
}

// CheckMember returns an error if a replica is not a member. A request to it would only fail after its timeout.
func CheckMember(ctx context.Context, client *clients.Client, replica uint32) error {
	id := epaxos.ReplicaID(replica)
	is := func(one ReplicaStatus) bool { return one.Replica == id }
	connected := func(one clients.ReplicaInfo) bool { return one.Replica == id }
	if id == 0 || slices.ContainsFunc(client.Replicas(), connected) {
		return nil
	}
	status, err := FetchStatus(ctx, client, 0)
	if err != nil {
		return err
	}
	members := MembersOf(status)
	if slices.ContainsFunc(members, is) {
		return nil
	}
	var known []string
	for _, m := range members {
		known = append(known, fmt.Sprint(m.Replica))
	}
	return fmt.Errorf("replica %d is not a member: the members are %s", id, strings.Join(known, ", "))
}
