package main

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
)

// TestCheck examines a machine and its cluster. There may be real problems on the machine that runs the test, so we
// only look at checks that do not depend on it.
func TestCheck(t *testing.T) {
	profile := startReplicas(t, 3)
	file := filepath.Join(filepath.Dir(profile), "n1", "config.yaml")
	var got commandResult
	for tries := 0; tries < 100 && !strings.Contains(collapseSpaces(got.out), "quorum ok 3"); tries++ { // they are connecting
		got = invoke(t.Context(), "", nil, "check", "--config", file, "--profile", profile)
	}
	for _, line := range []string{
		"certificate ok valid until", "address ok", "so the replica seems to be running", "disk ",
		"replica 2 ok ", "quorum ok 3 voters can serve writes, 2 are required", "version ok",
	} {
		if !strings.Contains(collapseSpaces(got.out), line) {
			t.Errorf("the output lacks %q", line)
		}
	}
	if t.Failed() {
		t.Logf("%+v", got)
	}
}

// TestCheckStoppedMachine examines a machine without a data directory while the cluster is not running.
func TestCheckStoppedMachine(t *testing.T) {
	layout := initCluster(t)
	got := invoke(t.Context(), "", nil, "check", "--config", layout.Configs[0], "--timeout", "1s")
	for _, text := range []string{"certificate ok", "replica 2 FIX", "replica 3 FIX", "allow UDP to 127.0.0.1"} {
		if !strings.Contains(collapseSpaces(got.out), text) || got.code != exitFailed {
			t.Errorf("the output lacks %q: %+v", text, got)
		}
	}
}

func TestCheckCluster(t *testing.T) {
	replicas := func() []replicaStatus {
		members := clients.Members{Epoch: 2, Format: 1}
		for id := epaxos.ReplicaID(1); id <= 3; id++ {
			members.Voters = append(members.Voters, clients.Member{Replica: id})
		}
		var all []replicaStatus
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
			all = append(all, replicaStatus{Replica: id, Reachable: true, Status: s})
		}
		return all
	}
	stop := func(all []replicaStatus, i int) { all[i].Reachable, all[i].Status = false, nil }
	for _, c := range []struct {
		name   string
		change func(all []replicaStatus)
		advice string // of the first problem; empty if there must be none
	}{
		{"healthy", func([]replicaStatus) {}, ""},
		{"one is down", func(all []replicaStatus) { stop(all, 1) }, "the next failure will block writes: start or replace"},
		{"two are down", func(all []replicaStatus) { stop(all, 0); stop(all, 2) }, "writes are blocked"},
		{"all are down", func(all []replicaStatus) { stop(all, 0); stop(all, 1); stop(all, 2) }, "start the replicas"},
		{"old members", func(all []replicaStatus) { all[2].Status.Members.Epoch = 1 }, "does not know the current members"},
		{"clock", func(all []replicaStatus) { all[0].Status.Time = time.Now().Add(time.Hour) }, "its clock differs by 1h0m0s"},
		{"link", func(all []replicaStatus) {
			all[0].Status.Peers[1] = clients.PeerStatus{Replica: 3, LastError: "timeout"}
		}, "it is not connected to replica 3: timeout"},
		{"warning", func(all []replicaStatus) { all[0].Status.Warnings = []string{"renew it"} }, "renew it"},
		{"different data", func(all []replicaStatus) {
			all[0].Status.Comparison = &clients.ComparisonStatus{Equal: []clients.ReplicaID{1, 2}, Majority: true}
			all[1].Status.Comparison = &clients.ComparisonStatus{AgeMS: 9, Different: []clients.ReplicaID{3}}
		}, "different data"},
		{"upgrade", func(all []replicaStatus) { all[0].Status.Version = "v2" }, "finish the upgrade"},
		{"new format", func(all []replicaStatus) {
			for i := range all {
				all[i].Status.Formats[1] = 2
			}
		}, "raise-format"},
	} {
		all := replicas()
		c.change(all)
		advice := ""
		for _, f := range checkCluster(all) {
			if advice == "" {
				advice = f.advice
			}
			if f.advice != "" && strings.HasPrefix(f.detail, "ok") {
				t.Errorf("%s: %s is %q, but needs %q", c.name, f.subject, f.detail, f.advice)
			}
		}
		if (advice == "") != (c.advice == "") || !strings.Contains(advice, c.advice) {
			t.Errorf("%s: %q, want %q", c.name, advice, c.advice)
		}
	}
}
