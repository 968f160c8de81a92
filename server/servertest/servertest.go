// Package servertest runs epaxos in the tests of other programs:
//
//	client := servertest.Start(t)
//	_, err := client.Put(t.Context(), "colour", []byte("blue"))
//
// The replicas run in the process of the test and are stopped when the test ends.
//
// # Regions
//
// [NewRegions] puts real round trips between the replicas, so that a test sees what an application will see:
//
//	cluster := servertest.NewRegions(t, 3, 70*time.Millisecond)
//	cluster.StartAll()
//	regions := cluster.DialRegions(t.Context()) // a client in each region
//
//	cluster.CutOff(2) // regions[2] only reaches its own replica, until cluster.Reconnect(2)
//	cluster.Crash(0)  // regions[0] moves to another replica, until cluster.Start(0)
//
// [InVirtualTime] runs such a test without waiting for the real clock.
package servertest

import (
	"testing"

	"github.com/epaxos/epaxos/clients"
)

// The short ways to start a cluster, for tests that only need a client. Cluster is for those that also control
// replicas.

// Start starts a key-value cluster with one replica and returns a connected client.
func Start(t testing.TB, options ...clients.Option) *clients.Client {
	t.Helper()
	c := NewCluster(t, 1)
	c.StartAll()
	return c.Dial(t.Context(), options...)
}

// StartCluster starts a key-value cluster with several replicas. It returns the path of a client profile, for
// profile.Dial or EPAXOS_PROFILE.
func StartCluster(t testing.TB, replicas int) (file string) {
	t.Helper()
	c := NewCluster(t, replicas)
	c.StartAll()
	return c.Profile
}
