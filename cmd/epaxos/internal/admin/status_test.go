package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server"
)

// TestStatusTable prints states that are rare in a live cluster.
func TestStatusTable(t *testing.T) {
	peer := clients.PeerStatus{Replica: 2, Addr: "b:1", Up: true, RTTMicros: 70_500}
	status := server.Status{
		Replica: 1, Name: "paris", Cluster: "c0ffee", UptimeMS: 3_600_500, FastQuorum: 2, SlowQuorum: 2,
		Executed: []uint64{10, 4, 0}, HighestSlots: []uint64{12, 4, 1}, Pending: 2, InFlight: 1, Queued: 4,
		Led: 12, Fast: 3, Slow: 1, DiskBytes: 5 << 20, DiskFree: 100 << 30, DiskFull: "disk is full", Admitted: true,
		Warnings: []string{"the certificate expired"},
		Build:    "0a1b2c3d4e5f",
		Peers:    []clients.PeerStatus{peer, {Replica: 3, Suspected: true, Up: true}},
	}
	fresh := server.Status{Replica: 3, Cluster: "c0ffee", Peers: []clients.PeerStatus{{Replica: 1}, {Replica: 2, Up: true}}}
	require.Equal(t, " (1.2 % loss, 8 connections)", formatPacketLoss(&clients.PeerStatus{Connections: 8, LossRatio: 0.012}))
	require.Equal(t, " (0.1 % loss)", formatPacketLoss(&clients.PeerStatus{Connections: 1, LossRatio: 0.001}))
	all := []cli.ReplicaStatus{
		{Replica: 1, Name: "paris", Addr: "a:1", Reachable: true, Status: &status},
		{Replica: 2, Addr: "b:1", Error: "deadline"},
		{Replica: 3, Addr: "c:1", Reachable: true, Status: &fresh},
	}
	var out bytes.Buffer
	require.NoError(t, printStatus(&cli.Env{Stdout: &out}, all))
	for _, line := range []string{
		"cluster c0ffee: 2 of 3 replicas respond",
		"1 paris a:1 disk full 1h0m0s [10 4 0] 3 12 75.0% 0 7 5.0MiB 100GiB",
		"2 - b:1 running, unreachable from here - - - - - - - -",
		"3 - c:1 waiting for a quorum 0s [] 0 0 - 0 0 0B 0B",
		"from 1 - 70.5ms suspected",
		"from 3 down ? -",
		"replica 1: the certificate expired",
		"build: 0a1b2c3d4e5f at replica 1, unknown at replica 3",
	} {
		if !strings.Contains(collapseSpaces(out.String()), line) {
			t.Errorf("the table lacks %q:\n%s", line, out.String())
		}
	}
	err := printStatus(&cli.Env{Stdout: io.Discard}, []cli.ReplicaStatus{{Replica: 1}})
	if failed, ok := errors.AsType[*cli.ExitError](err); !ok || failed.Code != cli.ExitUnavailable {
		t.Errorf("nobody answers: %v", err)
	}
	if _, err := json.Marshal(all); err != nil {
		t.Error(err)
	}
}

func TestStateColumn(t *testing.T) {
	voters := clients.Members{Voters: []clients.Member{{Replica: 1}, {Replica: 2}, {Replica: 3}}}
	up, down := clients.PeerStatus{Replica: 2, Up: true}, clients.PeerStatus{Replica: 3}
	healthy := server.Status{
		Replica: 1, Role: clients.RoleVoter, Members: voters, SlowQuorum: 2, Admitted: true,
		Peers: []clients.PeerStatus{up, down, {Replica: 4, Up: true}}, // 4 is a learner
	}
	with := func(change func(*server.Status)) string {
		s := healthy
		change(&s)
		return formatState(&s)
	}
	require.Equal(t, "ok", formatState(&healthy))
	require.Equal(t, "no quorum", with(func(s *server.Status) { s.Peers = s.Peers[1:] }))
	require.Equal(t, "disk full", with(func(s *server.Status) { s.DiskFull = "full" }))
	require.Equal(t, "disk low", with(func(s *server.Status) { s.DiskFreeMin = 1 }))
	require.Equal(t, "waiting for a quorum", with(func(s *server.Status) { s.Admitted = false }))
	require.Equal(t, "warning", with(func(s *server.Status) { s.Warnings = []string{"renew it"} }))
}

// FuzzStatus checks that any status from a replica is either printed or rejected.
func FuzzStatus(f *testing.F) {
	for _, seed := range []string{
		`{"replica":1,"peers":[{"replica":2,"up":true,"rtt_us":100},{"replica":3}],"executed":[1,2],"tops":[2]}`, `{}`,
		`{"replica":3,"members":{"voters":[{"replica":1,"name":"\u001b[0m"},{"replica":1}],"learners":[{}]},"lags":[{}],"epoch_held":true,"epoch_held_bytes":999999999}`, `null`,
		`{"replica":9,"disk_bytes":18446744073709551615,"uptime_ms":-1,"no_room":"full","name":"\u001b[2J"}`, `{"peers":[{},{}]}`,
		`{"cluster":"\u001b]0;title\u0007","no_room":"\r\n","peers":[{"replica":2,"addr":"\u001b[31m","name":"\u009b"}]}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		status := new(clients.Status)
		if err := json.Unmarshal(body, status); err != nil {
			return
		}
		all := cli.MembersOf(status)
		for i := range all {
			all[i].Reachable, all[i].Status = i%2 == 0, status
		}
		var out bytes.Buffer
		if err := printStatus(&cli.Env{Stdout: &out}, all); err != nil && cli.NewestStatus(all) != nil {
			t.Errorf("%s: %v", body, err)
		}
		if err := printMembers(&cli.ClientFlags{Env: &cli.Env{Stdout: &out}}, all); err != nil && cli.NewestStatus(all) != nil {
			t.Errorf("%s: %v", body, err)
		}
		if bytes.ContainsFunc(out.Bytes(), func(r rune) bool { return unicode.IsControl(r) && r != '\n' }) {
			t.Errorf("violation of integrity: a terminal is told to do something by %q", out.Bytes())
		}
	})
}

func collapseSpaces(s string) string { return strings.Join(strings.Fields(s), " ") }
