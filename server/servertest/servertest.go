// Package servertest runs epaxos in the tests of other programs:
//
//	client := servertest.Start(t)
//	_, err := client.Put(t.Context(), "colour", []byte("blue"))
//
// The replicas run in the process of the test and are stopped when the test ends.
package servertest

import (
	"testing"

	"github.com/epaxos/epaxos/clients"
)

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
