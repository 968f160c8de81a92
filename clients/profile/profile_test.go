package profile_test

import (
	"context"
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestDial checks that a profile is sufficient to connect to a replica.
func TestDial(t *testing.T) {
	file := servertest.StartCluster(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	client, err := profile.Dial(ctx, file, clients.WithName("test"))
	require.NoError(t, err)
	defer client.Close()
	if result, err := client.Increment(ctx, "n", 2); err != nil || string(result.Value) != "2" {
		t.Errorf("%+v, %v", result, err)
	}
	if _, err := profile.Dial(ctx, file+".none"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no profile: %v", err)
	}
}
