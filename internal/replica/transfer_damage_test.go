package replica_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// forgetfulStore leaves out one key when it is copied, and returns no error.
type forgetfulStore struct {
	*memstore.Store
	lostKey []byte
}

func (s forgetfulStore) Changes(since, at uint64, after []byte, visit func(storage.Write) error) error {
	return s.Store.Changes(since, at, after, func(w storage.Write) error {
		if bytes.Equal(w.Key, s.lostKey) {
			return nil
		}
		return visit(w)
	})
}

// If a source has lost a key, the receiver must tell this source and no other, and copy another one (rule S13).
func TestSourceOfAWrongCopyIsTold(t *testing.T) {
	for name, test := range map[string]struct {
		lostKey []byte
		add     func(*wire.Members, wire.Member)
	}{
		"a voter lacks a key":       {append([]byte{byte(epaxos.SpaceState)}, "lost"...), addVoter},
		"a learner lacks a key":     {append([]byte{byte(epaxos.SpaceState)}, "lost"...), addLearner},
		"a voter lacks the members": {epochs.StoredMembersKey(), addVoter},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, 3).withoutHomes()
			c.configs[0].Store = forgetfulStore{c.stores[0], test.lostKey}
			var told []epaxos.ReplicaID
			for i := range 3 {
				c.transfer.OnWrongCopy = func(receiver epaxos.ReplicaID) {
					require.EqualValues(t, 4, receiver)
					told = append(told, epaxos.ReplicaID(i+1))
				}
				c.start(i)
			}
			c.exchangeHellos()
			c.put(0, "lost", "value")
			c.runFor(time.Second)
			member := c.addReplica()
			c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { test.add(m, member) }))
			for range 5 {
				c.exchangeHellos()
				c.runFor(2 * time.Second)
			}
			if !slices.Equal(told, []epaxos.ReplicaID{1}) {
				t.Fatalf("violation of integrity: replica 1 has sent a wrong copy, and replicas %d were told", told)
			}
			c.checkSameState(0, 1, 2, 3)
		})
	}
}
