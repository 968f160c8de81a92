package admin

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

func TestFindVoter(t *testing.T) {
	members := clients.Members{
		Voters:   []clients.Member{{Replica: 1, Name: "2"}, {Replica: 2, Name: "va"}, {Replica: 3}},
		Learners: []clients.Member{{Replica: 4, Name: "jp"}, {Replica: 5, Name: "va"}},
	}
	for _, text := range []string{"2", "va"} {
		id, err := findVoter(&members, text)
		require.NoError(t, err)
		require.EqualValues(t, 2, id)
	}
	for text, says := range map[string]string{"4": "is a learner", "jp": "is a learner", "6": "are 1 (2), 2 (va), 3"} {
		_, err := findVoter(&members, text)
		require.ErrorContains(t, err, says)
	}
}

func TestGrantsOfAnEarlierEpochAreNotShown(t *testing.T) {
	members := clients.Members{Epoch: 2, LocalReads: []clients.LocalPrefix{{Readers: []clients.ReplicaID{1, 2, 3}}}}
	all := []cli.ReplicaStatus{
		{Replica: 1, Reachable: true, Status: &clients.Status{HasGrants: true, Members: members}},
		{Replica: 2, Reachable: true, Status: &clients.Status{HasGrants: true, Members: clients.Members{Epoch: 1}}},
		{Replica: 3},
	}
	var out bytes.Buffer
	require.NoError(t, printLocalReads(&cli.Env{Stdout: &out}, newLocalReadsJSON(&members, all)))
	require.Contains(t, collapseSpaces(out.String()), `"" 1 - yes "" 2 - no "" 3 - unreachable`)
}
