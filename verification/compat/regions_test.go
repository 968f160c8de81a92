package compat

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/poll"
)

// roundTrip is the distance between any two regions of startRegions.
const roundTrip = 70 * time.Millisecond

// startRegions starts a replica in each of three regions.
func startRegions(t *testing.T) *loopback.Cluster {
	world := wan.Uniform(3, float64(roundTrip.Milliseconds()))
	return startClusterWith(t, loopback.Options{ReplicaCount: 3, Profile: &world})
}

// regionalUsers are the users of an agent in one region. The agent must run in this process, because its packets must
// pass through the emulator.
type regionalUsers struct {
	*agent.Users
	site int // in the emulator

	mu         sync.Mutex
	roundTrips int // length of the longest chain of requests to the cluster, each sent after the previous one has ended
}

func connectInRegion(t *testing.T, cluster *loopback.Cluster, region int, profileFile string) *regionalUsers {
	u := &regionalUsers{site: len(cluster.Replicas) + region}
	var err error
	u.Users, err = agent.Connect(t.Context(), profile.Source{File: profileFile}, nil, clients.WithObserver(u.observe),
		clients.WithPacketConn(func() (net.PacketConn, error) { return cluster.Emulator.Listen(u.site, "udp", "127.0.0.1:0") }))
	check(t, err)
	t.Cleanup(func() { u.Close() })
	poll.Until(t, "the agent to use the replica of its region", func() (any, bool) {
		replicas := u.Default().Client.Replicas()
		return replicas, slices.ContainsFunc(replicas, func(r clients.ReplicaInfo) bool { return r.Current && int(r.Replica) == region+1 })
	})
	return u
}

func (u *regionalUsers) observe(_ context.Context, kind clients.Kind) func(clients.Report) {
	if kind == clients.KindWatch {
		return nil
	}
	position := u.chainLength() + 1
	return func(clients.Report) {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.roundTrips = max(u.roundTrips, position)
	}
}

func (u *regionalUsers) chainLength() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.roundTrips
}
