package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestWorkOfTheClusterIsNotDescribedAsAWrite(t *testing.T) {
	describe := func(user string, control wire.Control) (string, []string) {
		request := epaxos.Request{User: user, Payload: wire.AppendControl(nil, &control)}
		keys, _ := (&viewingUser{isAdmin: true}).visibleKeys(control.Footprint())
		return nonWriteTaskOf(&request, control.Footprint()), keys
	}
	snapshot := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 1}
	task, keys := describe("", snapshot)
	require.Equal(t, "the comparison of the replicas' checksums", task)
	require.Empty(t, keys)
	task, _ = describe("admin", snapshot)
	require.Equal(t, "a snapshot", task)
	task, keys = describe("", wire.Control{Kind: wire.ControlExpire, Timers: []wire.Timer{{Key: "k", Stamp: 1, TTLMillis: 1}}})
	require.Equal(t, "the expiry of keys", task)
	require.Equal(t, []string{"k"}, keys)
	require.Empty(t, nonWriteTaskOf(&epaxos.Request{}, epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}}))
}
