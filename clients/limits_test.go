package clients_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
)

func errOf[T any](_ T, err error) error { return err }

// TestErrorsNameTheLimit checks that each error says what was too large, and what the limit is.
func TestErrorsNameTheLimit(t *testing.T) {
	c, ctx := servertest.Start(t), t.Context()
	key, value := strings.Repeat("k", wire.KeyBytesMax+1), make([]byte, wire.ValueBytesMax+1)
	name, get, put := key[:wire.NameBytesMax+1], clients.OpGet("a"), clients.OpPut("a", value[1:])
	txn := func(ops ...clients.Op) *clients.Txn { return c.Txn(ctx).Then(ops...) }
	manyOps := txn(slices.Repeat([]clients.Op{get}, wire.OpsMax+1)...)
	manyConditions := txn().If(slices.Repeat([]clients.Compare{clients.Exists("a")}, wire.OpsMax+1)...)
	setUser := func(name string, read ...string) error {
		return c.Admin().SetUser(ctx, clients.User{Name: name, Read: read})
	}
	lease, err := c.GrantLease(ctx, clients.LeaseTTLMax)
	require.NoError(t, err)
	var leased []clients.Op
	for i := range wire.LeaseKeysMax {
		leased = append(leased, clients.OpPut(fmt.Sprint(i), nil, clients.WithLease(lease.ID())))
	}
	require.NoError(t, errOf(txn(append(leased, put)...).Commit()))

	for i, tc := range []struct {
		err   error
		what  string
		limit any
	}{
		{errOf(c.Get(ctx, key)), `the key "kkk`, wire.KeyBytesMax},
		{errOf(c.Begin(ctx, clients.OpDelete(key)).Wait()), `the key "kkk`, wire.KeyBytesMax},
		{errOf(c.Batch(ctx).Add(clients.OpDelete(key)).Do()), `the key "kkk`, wire.KeyBytesMax},
		{errOf(txn().If(clients.Exists(key)).Commit()), `the key "kkk`, wire.KeyBytesMax},
		{errOf(c.Put(ctx, "a", make([]byte, 2*clients.PayloadMax))), `the value for the key "a"`, wire.ValueBytesMax},
		{errOf(c.CompareAndSet(ctx, "a", value, nil)), `the value for the key "a"`, wire.ValueBytesMax},
		{errOf(txn(get).Else(clients.OpPut("b", value)).Commit()), `the value for the key "b"`, wire.ValueBytesMax},
		{errOf(c.Range(ctx, clients.Prefix(key))), "the prefix", wire.KeyBytesMax},
		{errOf(c.DeleteRange(ctx, clients.Span{End: key})), "the end of the range", wire.KeyBytesMax},
		{errOf(c.Range(ctx, clients.Span{}, clients.FirstKeyPerFolder("", key))), "the separator", wire.KeyBytesMax},
		{errOf(c.Range(ctx, clients.Span{}, clients.FirstKeyPerFolder(key, "/"))), "the prefix", wire.KeyBytesMax},
		{errOf(c.Watch(ctx, clients.Prefix(key))), "prefix or start of the watch", wire.KeyBytesMax},
		{errOf(manyOps.Commit()), "operations", wire.OpsMax},
		{errOf(manyConditions.Commit()), "conditions", wire.OpsMax},
		{errOf(txn(put, put, put, put, put, put).Commit()), "the request", server.PayloadBytesMax},
		{errOf(c.Append(ctx, "a", []byte("x"))), "exceeded: after its appends", wire.GrowthBytesMax},
		{errOf(c.Expire(ctx, "a", 1)), "exceeded: the values whose TTL", wire.GrowthBytesMax},
		{errOf(c.Put(ctx, "b", nil, clients.WithLease(lease.ID()))), "exceeded: a lease", wire.LeaseKeysMax},
		{errOf(c.GrantLease(ctx, 2*clients.LeaseTTLMax)), "lease with a TTL", clients.LeaseTTLMax},
		{errOf(c.Raw().OpenSession(ctx, 2*clients.LeaseTTLMax)), "session with a TTL", clients.LeaseTTLMax},
		{errOf(c.CreateSnapshot(ctx, 2*clients.SnapshotTTLMax)), "snapshot with a TTL", clients.SnapshotTTLMax},
		{setUser(name, "a"), "the name of the user", wire.NameBytesMax},
		{setUser("u", key), "a prefix of the user", wire.KeyBytesMax},
		{setUser("u", make([]string, wire.UserPrefixesMax+1)...), "prefixes", wire.UserPrefixesMax},
		{errOf(c.Admin().AddMember(ctx, name, nil)), "the name of the replica", wire.NameBytesMax},
		// Only the replica sees what these contain.
		{errOf(c.Raw().Do(ctx, txn(clients.OpDelete(key)).Payload())), `the key "kkk`, wire.KeyBytesMax},
		{errOf(c.Raw().Do(ctx, txn(clients.OpPut("a", value)).Payload())), `the value for the key "a"`, wire.ValueBytesMax},
		{errOf(c.Raw().Do(ctx, manyOps.Payload())), "operations", wire.OpsMax},
		{errOf(c.Raw().Do(ctx, manyConditions.Payload())), "conditions", wire.OpsMax},
	} {
		require.ErrorIs(t, tc.err, clients.ErrInvalid, i)
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(tc.err), i)
		require.ErrorContains(t, tc.err, tc.what, i)
		require.ErrorContains(t, tc.err, fmt.Sprint(tc.limit), i)
		require.NotContains(t, tc.err.Error(), "malformed", i)
	}
}
