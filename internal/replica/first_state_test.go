package replica_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

func TestWhoHasAccessToANewLineage(t *testing.T) {
	type certificate struct {
		user     string
		issuedAt uint64
	}
	all := []certificate{{"admin", 10}, {"admin", 50}, {"ops", 50}, {"shop", 10}, {"shop", 50}}
	backup := []wire.User{{Name: "shop", Write: []string{"shop/"}, NotBefore: 20}}
	for name, test := range map[string]struct {
		access replica.FirstAccess
		backup []wire.User
		want   []certificate
	}{
		"empty":                  {replica.FirstAccess{Admin: "admin", AdminIssuedAt: 50}, nil, all[:2]},
		"empty, another admin":   {replica.FirstAccess{Admin: "ops", AdminIssuedAt: 50}, nil, all[2:3]},
		"restore":                {replica.FirstAccess{Admin: "admin", AdminIssuedAt: 50}, backup, all[1:2]},
		"restore, another admin": {replica.FirstAccess{Admin: "ops", AdminIssuedAt: 50}, backup, all[2:3]},
		"restore, confirmed": {
			replica.FirstAccess{Admin: "ops", AdminIssuedAt: 50, ConfirmUsers: true}, backup, append(all[:3:3], all[4]),
		},
	} {
		store := memstore.New(memstore.Options{})
		first := replica.NewFirstState(store, state.NewMachine(kv.Machine{}), 1<<40, test.access)
		for _, u := range test.backup {
			key := append([]byte{byte(epaxos.SpaceControl)}, wire.UserPrefix+u.Name...)
			require.NoError(t, first.Add(key, wire.AppendUser(nil, &u)))
		}
		require.NoError(t, first.Finish())
		s := state.New(store)
		var got []certificate
		for _, c := range all {
			u, err := s.SenderRights(&epaxos.Request{User: c.user, CertIssuedAt: c.issuedAt})
			require.NoError(t, err)
			if !u.HasNoRights() {
				got = append(got, c)
			}
		}
		require.Equal(t, test.want, got, name)
		if !test.access.ConfirmUsers {
			refused, err := s.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: test.access.Admin})
			require.NoError(t, err)
			require.Contains(t, refused, "no administrator left", name)
		}
	}
}
