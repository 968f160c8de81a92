package admin

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
)

func healthyReplicas() []cli.ReplicaStatus {
	members := clients.Members{Epoch: 2, Format: 1}
	for id := epaxos.ReplicaID(1); id <= 3; id++ {
		members.Voters = append(members.Voters, clients.Member{Replica: id})
	}
	var all []cli.ReplicaStatus
	for id := epaxos.ReplicaID(1); id <= 3; id++ {
		s := &clients.Status{
			Replica: id, Role: clients.RoleVoter, Members: members, Formats: []uint32{1, 1}, Version: "v1", Time: time.Now(),
			Admitted: true, SlowQuorum: 2,
		}
		for peer := epaxos.ReplicaID(1); peer <= 3; peer++ {
			if peer != id {
				s.Peers = append(s.Peers, clients.PeerStatus{Replica: peer, Up: true})
			}
		}
		all = append(all, cli.ReplicaStatus{Replica: id, Reachable: true, Status: s})
	}
	return all
}

func TestCheckCluster(t *testing.T) {
	hide := func(all []cli.ReplicaStatus, i int) { all[i].Reachable, all[i].Status = false, nil }
	stop := func(all []cli.ReplicaStatus, i int) {
		hide(all, i)
		for _, one := range all {
			if one.Reachable {
				one.Status.Peers = slices.DeleteFunc(one.Status.Peers, func(p clients.PeerStatus) bool { return p.Replica == all[i].Replica })
			}
		}
	}
	for _, c := range []struct {
		name   string
		change func(all []cli.ReplicaStatus)
		advice string // advice for the first problem; empty if there must be none
	}{
		{"healthy", func([]cli.ReplicaStatus) {}, ""},
		{"one is down", func(all []cli.ReplicaStatus) { stop(all, 1) }, "repair replica 2"},
		{"two are down", func(all []cli.ReplicaStatus) { stop(all, 0); stop(all, 2) }, "The quorum is lost for good"},
		{"one is down and one is full", func(all []cli.ReplicaStatus) { stop(all, 0); all[1].Status.DiskFull = "full" }, "repair replica 1 and replica 2"},
		{"two are behind a firewall", func(all []cli.ReplicaStatus) { hide(all, 1); hide(all, 2) }, "to examine it, allow UDP"},
		{"one is down and one behind a firewall", func(all []cli.ReplicaStatus) { hide(all, 1); stop(all, 2) }, "repair replica 3"},
		{"all are down", func(all []cli.ReplicaStatus) { stop(all, 0); stop(all, 1); stop(all, 2) }, "start the replicas"},
		{"one catches up", func(all []cli.ReplicaStatus) { all[2].Status.Transfer.Source = 1 }, "wait for replica 3 to catch up"},
		{"one is down and one catches up", func(all []cli.ReplicaStatus) {
			stop(all, 1)
			all[0].Status.Isolated, all[2].Status.Transfer.Source = true, 1
		}, "repair replica 2 and replica 3"},
		{"old epoch", func(all []cli.ReplicaStatus) { all[2].Status.Members.Epoch = 1 }, ""},
		{"old members", func(all []cli.ReplicaStatus) {
			m := &all[2].Status.Members
			m.Epoch, m.Voters = 1, m.Voters[1:]
		}, "does not know the current members"},
		{"clock", func(all []cli.ReplicaStatus) { all[0].Status.Time = time.Now().Add(time.Hour) }, "its clock differs by 1h0m0s"},
		{"link", func(all []cli.ReplicaStatus) {
			all[0].Status.Peers[1] = clients.PeerStatus{Replica: 3, LastError: "timeout"}
		}, "repair the link between replica 1 and replica 3"},
		{"warning", func(all []cli.ReplicaStatus) { all[0].Status.Warnings = []string{"renew it"} }, "renew it"},
		{"different data", func(all []cli.ReplicaStatus) {
			all[0].Status.Comparison = &clients.ComparisonStatus{Equal: []clients.ReplicaID{1, 2}, Majority: true}
			all[1].Status.Comparison = &clients.ComparisonStatus{AgeMS: 9, Different: []clients.ReplicaID{3}}
		}, "different data"},
		{"upgrade", func(all []cli.ReplicaStatus) { all[0].Status.Version = "v2" }, ""}, // each step of an upgrade waits for check
		{"new format", func(all []cli.ReplicaStatus) {
			for i := range all {
				all[i].Status.Formats[1] = 2
			}
		}, "raise-format\", and then upgrade the agents"},
	} {
		all := healthyReplicas()
		c.change(all)
		advice := ""
		for _, f := range checkCluster(all, new(cli.Diagnose(all))) {
			if advice == "" {
				advice = f.advice
			}
			if f.advice != "" && strings.HasPrefix(f.detail, "ok") || strings.Contains(f.advice, "--dir") {
				t.Errorf("%s: %s is %q, but needs %q", c.name, f.subject, f.detail, f.advice)
			}
		}
		if (advice == "") != (c.advice == "") || !strings.Contains(advice, c.advice) {
			t.Errorf("%s: %q, want %q", c.name, advice, c.advice)
		}
	}
}

// An operator must not be told to replace a voter that is catching up or behind a broken link, or to repair the ones
// that wait for it.
func TestCheckBlamesNoHealthyReplicaForALag(t *testing.T) {
	for name, cause := range map[string]func(all []cli.ReplicaStatus){
		"replica 3": func(all []cli.ReplicaStatus) { all[2].Status.Transfer.Source = 1 },
		"link": func(all []cli.ReplicaStatus) {
			all[0].Status.Peers[1].Up = false
			all[2].Status.Peers[0].Up = false
			all[2].Status.HeldBy, all[2].Status.HeldMS = 1, 60_000
		},
	} {
		all := healthyReplicas()
		all[0].Status.HeldBy, all[0].Status.HeldMS = 3, 60_000
		cause(all)
		var toFix []string
		for _, f := range checkCluster(all, new(cli.Diagnose(all))) {
			require.NotContains(t, f.advice, "replace")
			if f.result() == resultFix {
				toFix = append(toFix, f.subject)
			}
		}
		require.Equal(t, []string{"writes", name}, toFix)
	}
}

func TestReplicaThatIsCutOffFromAllIsNoLaggard(t *testing.T) {
	all := healthyReplicas()
	all[0].Status.Peers[1].Up = false
	all[1].Status.Peers[1].Up = false
	all[0].Status.HeldBy, all[0].Status.HeldMS = 3, 60_000
	require.False(t, seesLaggingVoter(all[0].Status, all))
}

// The last step of an upgrade waits for check, and comes before the level is raised.
func TestLowFormatLevelOnlyWarns(t *testing.T) {
	var out strings.Builder
	r := report{findings: []finding{{formatSubject, "level 2", "raise it"}}}
	require.NoError(t, r.print(&cli.ClientFlags{Env: &cli.Env{Stdout: &out}}))
	require.Equal(t, "CHECK RESULT format warning level 2 format: raise it", collapseSpaces(out.String()))
}
