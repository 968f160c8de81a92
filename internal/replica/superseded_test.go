package replica_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

func TestOnlyAMemberEndsALineage(t *testing.T) {
	config := configOf(1, nil, 3)
	members := &config.Members
	members.LineageID, members.Revocations = 5, []wire.Revocation{{Name: "c", NotBefore: 100}}
	for i, name := range []string{"a", "b", "c"} {
		members.Voters[i].Name, members.Voters[i].Incarnation = name, uint64(1+i)
	}
	withoutC := members.Clone()
	withoutC.Epoch, withoutC.Voters = 2, withoutC.Voters[:2]
	restoredC := replica.LineageReport{Name: "c", IssuedAt: 100, Lineage: 6}
	for name, test := range map[string]struct {
		reports []replica.LineageReport
		stops   bool
	}{
		"a restore":           {[]replica.LineageReport{{Name: "b", Lineage: 6}}, true},
		"an earlier lineage":  {[]replica.LineageReport{{Name: "b", Lineage: 4}}, false},
		"an empty replica":    {[]replica.LineageReport{{Name: "b"}}, false},
		"no member":           {[]replica.LineageReport{{Name: "d", Lineage: 6}}, false},
		"a revoked key":       {[]replica.LineageReport{{Name: "c", IssuedAt: 99, Lineage: 6}}, false},
		"a missed removal":    {[]replica.LineageReport{restoredC, {Name: "b", Lineage: 5, Members: &withoutC}}, false},
		"a stranger's claims": {[]replica.LineageReport{restoredC, {Name: "d", Lineage: 5, Members: &withoutC}}, true},
	} {
		config.Store = memstore.New(memstore.Options{})
		n, err := replica.New(config)
		require.NoError(t, err)
		n.NoteLineages(0, test.reports)
		_, err = n.Save(0)
		require.Equal(t, test.stops, errors.Is(err, replica.ErrSuperseded), name)
	}
}

// The machines of a superseded quorum boot. They must not acknowledge a write before they have asked the third one.
func TestQuorumAsksAnAbsentMemberBeforeItServes(t *testing.T) {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].AsksForLineages = true
		c.crash(i)
	}
	c.nodes[2] = nil
	c.exchangeHellos()
	require.False(t, c.nodes[0].ProbationOver())
	c.nodes[0].NoteLineages(c.now, nil)
	require.True(t, c.nodes[0].ProbationOver())

	c.start(2)
	c.exchangeHellos()
	require.True(t, c.nodes[1].ProbationOver(), "if all voters are there, nobody waits")
}

// A majority whose clocks were wrong must not keep a replica from accepting their certificates when they return.
func TestAgreedTimeEndsWithItsReadings(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	_, ok := c.nodes[0].AgreedTime(c.now)
	require.True(t, ok)
	c.drop = func(epaxos.Envelope) bool { return true }
	c.runFor(6 * time.Second)
	_, ok = c.nodes[0].AgreedTime(c.now)
	require.False(t, ok)
}
