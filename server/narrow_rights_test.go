package server_test

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server/servertest"
)

// The rights to call a command and to save backups (rules U17 and U18).

var (
	errUsedUp = commands.Error("the plan is used up")

	writesKey = func(key string) commands.Keys { return commands.Write(key) }
	consume   = commands.Define("consume", writesKey, func(tx *commands.Tx, key string) (int, error) {
		left, _ := tx.GetJSON[int](key)
		if left == 0 {
			return 0, errUsedUp
		}
		tx.PutJSON(key, left-1)
		return left - 1, nil
	})
	refill = commands.Define("refill", writesKey, func(tx *commands.Tx, key string) (int, error) {
		tx.Put(key, make([]byte, 2000))
		return 0, nil
	})
	readsKey = func(key string) commands.Keys { return commands.Read(key) }
	balance  = commands.Define("balance", readsKey, func(tx *commands.Tx, key string) (int, error) {
		left, _ := tx.GetJSON[int](key)
		return left, nil
	})
	crash = commands.Define("crash", writesKey, func(tx *commands.Tx, key string) (int, error) {
		value, _ := tx.Get(key)
		panic(string(value))
	})
	crashReading = commands.Define("crash-reading", readsKey, func(tx *commands.Tx, key string) (int, error) {
		value, _ := tx.Get(key)
		panic(string(value))
	})
)

// withUser runs a test with the clients of the administrator and of another user.
func withUser(t *testing.T, user clients.User, test func(t *testing.T, admin, client *clients.Client)) {
	servertest.InVirtualTime(t, 3, []time.Duration{70 * time.Millisecond}, func(t *testing.T, c *servertest.Cluster) {
		c.Machine = commands.Machine(consume, refill, balance, crash, crashReading)
		c.StartAll()
		admin := c.DialRegions(t.Context())[0]
		require.NoError(t, admin.Admin().SetUser(t.Context(), user))
		file, _, err := bootstrap.NewUser(c.Dir, user.Name)
		require.NoError(t, err)
		c.Profile = file
		for key, value := range map[string]string{"cust/1": "2", "cust/card": "a secret", "plans/gold": "100"} {
			_, err = admin.Put(t.Context(), key, []byte(value))
			require.NoError(t, err)
		}
		test(t, admin, c.Dial(t.Context()))
	})
}

func mayCall(prefix string, names ...string) (rights []clients.CallRight) {
	for _, name := range names {
		rights = append(rights, clients.CallRight{Command: name, Prefix: prefix})
	}
	return rights
}

func TestCallRightAllowsOneCommandOnOnePrefix(t *testing.T) {
	meter := clients.User{Name: "meter", Calls: mayCall("cust/", "consume", "balance")}
	withUser(t, meter, func(t *testing.T, admin, client *clients.Client) {
		ctx := t.Context()
		users, err := admin.Admin().Users(ctx)
		require.NoError(t, err)
		require.Contains(t, users, meter)

		once := func() (int, error) { return consume.Call(clients.WithIdempotencyKey(ctx, "once"), client, "cust/1") }
		for _, call := range []func() (int, error){once, once, func() (int, error) { return balance.Call(ctx, client, "cust/1") }} {
			left, err := call()
			require.NoError(t, err)
			require.Equal(t, 1, left)
		}
		_, err = consume.Call(ctx, client, "cust/2")
		require.ErrorIs(t, err, errUsedUp)

		snapshot, err := admin.CreateSnapshot(ctx, time.Minute)
		require.NoError(t, err)
		denied := map[string]error{}
		_, denied["another prefix"] = consume.Call(ctx, client, "plans/gold")
		_, denied["reading another prefix"] = balance.Call(ctx, client, "plans/gold")
		_, denied["another command"] = refill.Call(ctx, client, "cust/1")
		_, denied["a call on a snapshot"] = balance.Call(ctx, client, "cust/1", client.OpenSnapshot(snapshot.ID()))
		_, denied["get"] = client.Get(ctx, "cust/1")
		_, denied["put"] = client.Put(ctx, "cust/1", nil)
		_, denied["watch"] = client.Watch(ctx, clients.Prefix("cust/"))
		_, denied["snapshot"] = client.CreateSnapshot(ctx, time.Minute)
		for _, err := range client.History(ctx, clients.Prefix("cust/"), time.Time{}) {
			denied["history"] = err
		}
		require.Contains(t, denied, "history")
		for what, err := range denied {
			require.ErrorIs(t, err, clients.ErrForbidden, "violation of privacy: %s", what)
		}
		require.ErrorContains(t, denied["another prefix"], "plans/gold")
	})
}

func TestCallerDoesNotSeeTheValuesInAPanic(t *testing.T) {
	meter := clients.User{Name: "meter", Calls: mayCall("cust/", "crash", "crash-reading")}
	withUser(t, meter, func(t *testing.T, admin, client *clients.Client) {
		for _, command := range []*commands.Definition[string, int]{crash, crashReading} {
			_, err := command.Call(t.Context(), admin, "cust/card")
			require.ErrorContains(t, err, "a secret")
			_, err = command.Call(t.Context(), client, "cust/card")
			require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
			require.NotContains(t, err.Error(), "a secret", "violation of privacy: the error has a value")
		}
	})
}

func TestQuotaCountsThePrefixesOfCalls(t *testing.T) {
	meter := clients.User{Name: "meter", Calls: mayCall("cust/", "refill"), Quota: 1000}
	withUser(t, meter, func(t *testing.T, _, client *clients.Client) {
		_, err := refill.Call(t.Context(), client, "cust/1")
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = refill.Call(t.Context(), client, "cust/2")
		require.ErrorIs(t, err, clients.ErrQuota, "violation of boundedness: the quota does not apply")
	})
}

func TestLosingANarrowRightEndsLeases(t *testing.T) {
	before := clients.User{Name: "meter", Write: []string{"own/"}, Calls: mayCall("cust/", "consume"), Backup: true}
	for name, test := range map[string]struct {
		change func(*clients.User)
		ends   bool
	}{
		"no call":         {func(u *clients.User) { u.Calls = nil }, true},
		"no backups":      {func(u *clients.User) { u.Backup = false }, true},
		"a general right": {func(u *clients.User) { u.Calls, u.Write = nil, []string{"own/", "cust/"} }, false},
	} {
		withUser(t, before, func(t *testing.T, admin, client *clients.Client) {
			lease, err := client.GrantLease(t.Context(), time.Minute)
			require.NoError(t, err)
			after := before
			test.change(&after)
			require.NoError(t, admin.Admin().SetUser(t.Context(), after))
			_, err = client.KeepAliveOnce(t.Context(), lease.ID())
			require.Equal(t, test.ends, err != nil, "violation of privacy: %s: %v", name, err)
		})
	}
}

func TestBackupRightAllowsOnlyBackups(t *testing.T) {
	withUser(t, clients.User{Name: "nightly", Backup: true}, func(t *testing.T, admin, client *clients.Client) {
		ctx := t.Context()
		own, err := client.CreateSnapshot(ctx, time.Minute)
		require.NoError(t, err)
		var saved, stale bytes.Buffer
		require.NoError(t, own.Save(ctx, &saved))
		require.NoError(t, own.Release(ctx))
		require.NoError(t, client.Admin().RecordBackup(ctx))
		require.NoError(t, client.Admin().SaveStaleBackup(ctx, &stale, 2))
		for _, file := range []io.Reader{&saved, &stale} {
			info, err := backup.CheckRestorable(file, nil)
			require.NoError(t, err)
			require.EqualValues(t, 3, info.KeyCount)
		}

		other, err := admin.CreateSnapshot(ctx, time.Minute)
		require.NoError(t, err)
		denied := map[string]error{
			"the snapshot of another user": client.OpenSnapshot(other.ID()).Save(ctx, io.Discard),
			"changing users":               client.Admin().SetUser(ctx, clients.User{Name: "nightly", Admin: true}),
		}
		_, denied["listing users"] = client.Admin().Users(ctx)
		_, denied["get"] = client.Get(ctx, "cust/1")
		_, denied["put"] = client.Put(ctx, "cust/1", nil)
		for what, err := range denied {
			require.ErrorIs(t, err, clients.ErrForbidden, "violation of privacy: %s", what)
		}
	})
}
