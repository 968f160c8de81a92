package admin

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

// TestExplanation combines what three replicas report about one key.
func TestExplanation(t *testing.T) {
	voting := func(id string, leader epaxos.ReplicaID, silent ...epaxos.ReplicaID) clients.CommandInfo {
		return clients.CommandInfo{ID: id, Leader: leader, Keys: []string{"k"}, Phase: clients.PhaseVotes, MissingVotes: silent, Micros: 2e6}
	}
	waiting := clients.CommandInfo{
		ID: "1.7", Leader: 1, Keys: []string{"k"}, Phase: clients.PhaseExecution, WaitsFor: "3.4", Micros: 1e6,
	}
	elsewhere := waiting
	elsewhere.WaitsFor = "2.9"
	elsewhere.WaitedFor = []clients.WaitInfo{{ID: "2.9", Leader: 2, Keys: []string{"other"}}}
	recovered := voting("3.4", 3, 3)
	recovered.RecoveredBy = 1
	queued := clients.CommandInfo{
		Leader: 2, Keys: []string{"k"}, Phase: clients.PhaseQueue, Requests: 40, Limit: "limits.in_flight_per_key", Micros: 3e6,
	}
	for _, c := range []struct {
		name   string
		lists  [3][]clients.CommandInfo
		silent []epaxos.ReplicaID
		want   string // the output, with single spaces
	}{
		{name: "nothing", want: `No write to k is in flight. "epaxos slow" lists earlier ones.`},
		{
			name: "nothing, but a replica is silent", silent: []epaxos.ReplicaID{3},
			want: "The replicas that respond know of no write to k in flight, but there is no response from replica 3.",
		},
		{
			name: "one write", lists: [3][]clients.CommandInfo{{voting("1.7", 1, 3)}, {voting("1.7", 1)}},
			want: "1.7 1 k 2s waits for votes; none yet from replica 3 Nothing else delays this write.",
		},
		{
			name: "finished, but not everywhere", lists: [3][]clients.CommandInfo{1: {voting("1.7", 1)}},
			want: "All writes to k are finished, but replica 2 has not executed some of them yet.",
		},
		{
			name: "crashed leader", silent: []epaxos.ReplicaID{3},
			lists: [3][]clients.CommandInfo{{waiting, voting("3.4", 3)}, {waiting, voting("3.4", 3)}},
			want: "3.4 3 k 2s replica 3 does not respond; another one must finish it " +
				"1.7 1 k 1s committed; waits for 3.4 Wait: the others finish the writes of replica 3",
		},
		{
			name: "recovery", silent: []epaxos.ReplicaID{3}, lists: [3][]clients.CommandInfo{{recovered}, {voting("3.4", 3)}},
			want: "3.4 3 k 2s replica 3 does not respond; replica 1 tries to finish it Wait:",
		},
		{
			name: "no quorum", silent: []epaxos.ReplicaID{2, 3}, lists: [3][]clients.CommandInfo{{voting("1.7", 1, 2, 3)}},
			want: "1.7 1 k 2s waits for votes; none yet from replicas 2, 3 Only 1 of 3 replicas respond, but a write needs 2: " +
				"start replicas 2, 3, or repair the network.",
		},
		{
			name: "hot key", lists: [3][]clients.CommandInfo{{voting("1.7", 1)}, {queued}},
			want: "- 2 k 3s 40 queued: limits.in_flight_per_key 1.7 1 k 2s waits for votes This key gets more writes",
		},
		{
			name: "another key", lists: [3][]clients.CommandInfo{{elsewhere}},
			want: "1.7 1 k 1s committed; waits for 2.9 on other Nothing else",
		},
	} {
		status := &server.Status{SlowQuorum: 2}
		var all []commandList
		for i, commands := range c.lists {
			all = append(all, commandList{Replica: epaxos.ReplicaID(i + 1), Reachable: true, Commands: commands})
		}
		for _, id := range c.silent {
			all[id-1].Reachable = false
		}
		var out bytes.Buffer
		require.NoError(t, newExplanation(all, status).print(&cli.Env{Stdout: &out}, "k"))
		if got := collapseSpaces(out.String()); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestExplainDoesNotTakeHiddenReplicasForDown(t *testing.T) {
	status := &server.Status{SlowQuorum: 2, Peers: []clients.PeerStatus{{Replica: 2, Up: true}, {Replica: 3, Up: true}}}
	write := clients.CommandInfo{ID: "2.1", Leader: 2, Keys: []string{"k"}, Phase: clients.PhaseVotes}
	all := []commandList{{Replica: 1, Reachable: true, Commands: []clients.CommandInfo{write}}, {Replica: 2}, {Replica: 3}}
	var out bytes.Buffer
	require.NoError(t, newExplanation(all, status).print(&cli.Env{Stdout: &out}, "k"))
	require.Contains(t, collapseSpaces(out.String()), "waits for votes Nothing else delays this write.")
}

// TestSlowReason checks the explanation of each phase.
func TestSlowReason(t *testing.T) {
	spent := func(phase clients.Phase, c clients.CommandInfo) clients.CommandInfo {
		c.Micros, c.Phases = 1000, map[clients.Phase]int64{clients.PhaseSync: 10, phase: 900}
		return c
	}
	wait := clients.WaitInfo{ID: "3.4", Leader: 3, Keys: []string{"other"}, RecoveredBy: 1, Micros: 400}
	for _, c := range []struct {
		command clients.CommandInfo
		want    string
	}{
		{spent(clients.PhaseQueue, clients.CommandInfo{}), "earlier writes came first"},
		{spent(clients.PhaseQueue, clients.CommandInfo{Limit: "limits.in_flight_per_key"}), "too many writes to this key"},
		{spent(clients.PhaseQueue, clients.CommandInfo{Limit: "limits.in_flight"}), "too many writes at this replica"},
		{spent(clients.PhaseSync, clients.CommandInfo{}), "the disk of this replica"},
		{spent(clients.PhaseVotes, clients.CommandInfo{Phase: clients.PhaseVotes, MissingVotes: []epaxos.ReplicaID{2, 3}}), "no vote yet from replicas 2, 3"},
		{spent(clients.PhaseVotes, clients.CommandInfo{RecoveredBy: 2}), "replica 2 recovered it"},
		{spent(clients.PhaseVotes, clients.CommandInfo{Phase: clients.PhaseVotes, RecoveredBy: 2}), "is not committed yet"},
		{spent(clients.PhaseVotes, clients.CommandInfo{Home: 2, LastVote: 2}), "replica 2, the home of its key"},
		{
			spent(clients.PhaseExecution, clients.CommandInfo{WaitedFor: []clients.WaitInfo{wait}, WaitsFor: wait.ID, MoreWaits: 9}),
			"waits for a write of replica 3 to other (0.4ms)",
		},
		{spent(clients.PhaseVotes, clients.CommandInfo{Disputed: true, LastVote: 2}), "a voter knew other commands"},
		{spent(clients.PhaseVotes, clients.CommandInfo{LastVote: 2}), "the vote of replica 2, in a second round"},
		{spent(clients.PhaseVotes, clients.CommandInfo{LastVote: 2, Fast: true}), "waited for the vote of replica 2"},
		{spent(clients.PhaseVotes, clients.CommandInfo{StalledMicros: 800}), "the replica was stopped"},
		{spent(clients.PhaseExecution, clients.CommandInfo{}), "saving its commit"},
		{
			spent(clients.PhaseExecution, clients.CommandInfo{WaitedFor: []clients.WaitInfo{wait}, MoreWaits: 9}),
			"waited for a write of replica 3 to other, which replica 1 had to finish (0.4ms), and for 9 others",
		},
		{
			spent(clients.PhaseVotes, clients.CommandInfo{AwaitedReader: 3, ReaderWaitMicros: 700}),
			"had a quorum, and waited 0.7ms for replica 3, a local reader",
		},
		{
			spent(clients.PhaseVotes, clients.CommandInfo{
				Phase: clients.PhaseVotes, AwaitedReader: 3, MissingVotes: []clients.ReplicaID{3},
			}),
			"has a quorum; waits for replica 3, a local reader",
		},
		{spent(clients.PhaseReply, clients.CommandInfo{}), "preparing the response"},
	} {
		if got := slowReason(&c.command); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q, want %q", c.command, got, c.want)
		}
	}
}
