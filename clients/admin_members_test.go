package clients_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestMembersAfterALostResponse checks that Members includes a change of this client whose response was lost, even if
// the next replica has not executed it yet.
func TestMembersAfterALostResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, ms)
		r := w.replicas[1]
		before := clients.Members{Epoch: 1, Format: 1, NextReplica: 2, Voters: []clients.Member{{
			Replica: 1, Addr: "a:1", Incarnation: "1",
		}}}
		report := func(m clients.Members) {
			status, err := json.Marshal(clients.Status{Replica: 1, Role: clients.RoleVoter, Members: m})
			if err != nil {
				t.Error(err)
			}
			r.status.Store(&status)
		}
		report(before)
		after := before.Clone()
		after.Epoch, after.Voters[0].Addr = 2, "lima:1"
		r.proposer.setHandler(func(request gateway.Request, done func(wire.ClientResponse)) {
			report(after)
			refuseWith(wire.CodeInternal, wire.OutcomeUnknown, false)(request, done)
		})
		c := w.dial()
		if got, err := c.Admin().UpdateMember(t.Context(), 1, "lima:1", clients.Force()); err != nil || got.Epoch != 2 {
			t.Fatalf("%+v, %v", got, err)
		}
		report(before) // as a replica that is behind
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if got, err := c.Admin().Members(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("violation of real-time order: epoch %d, %v", got.Epoch, err)
		}
	})
}

func TestVotersThatOnlyTheClientCannotReachCountAsRunning(t *testing.T) {
	for _, crashed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeCluster(t, ms)
			status := clients.Status{Replica: 1, Role: clients.RoleVoter, Members: clients.Members{Epoch: 1, Format: 1, NextReplica: 4}}
			for id := range clients.ReplicaID(3) {
				status.Members.Voters = append(status.Members.Voters, clients.Member{Replica: id + 1, Addr: fmt.Sprint("a:", id+1), Incarnation: "1"})
			}
			report := func(suspected bool) {
				status.Peers = []clients.PeerStatus{{Replica: 2, Up: true, Suspected: suspected}}
				body, _ := json.Marshal(status)
				w.replicas[1].status.Store(&body)
			}
			report(false)
			next := status.Members.Clone()
			next.Remove(3)
			time.AfterFunc(time.Second, func() { report(crashed) })
			w.replicas[1].proposer.setHandler(refuseWith(wire.CodeInvalid, wire.OutcomeNotApplied, false))
			_, err := w.dial().Admin().ChangeMembers(t.Context(), next, next)
			require.ErrorContains(t, err, map[bool]string{false: "from the test", true: "only 1 of the 2 voters"}[crashed])
		})
	}
}

// fakeMembers executes membership changes like a cluster.
type fakeMembers struct {
	mu      sync.Mutex
	current wire.Members
	applied int
}

func (m *fakeMembers) propose(request gateway.Request, done func(wire.ClientResponse)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	control, _ := wire.DecodeControl(request.Payload) // the client has encoded it
	var result wire.ControlResult
	if err := m.current.ValidateNext(control.Members); err != nil {
		result.RefusalReason = err.Error()
	} else {
		m.current = *control.Members
		m.applied++
	}
	result.Members = m.current
	done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: wire.AppendControlResult(nil, &result)})
}

// beginEpoch begins an epoch in which replica 2 has the given name. If it already has this name, the members stay the
// same.
func (m *fakeMembers) beginEpoch(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current = m.current.Clone()
	m.current.Epoch++
	m.current.Voters[1].Name = name
}

// undo begins an epoch in which replica 1 has its old address again.
func (m *fakeMembers) undo(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current = m.current.Clone()
	m.current.Epoch++
	m.current.Voters[0].Addr = addr
}

// TestChangeMembersAmongOtherEpochs lets other epochs begin while replica 1 has a change, and lets that replica crash.
func TestChangeMembersAmongOtherEpochs(t *testing.T) {
	for name, c := range map[string]struct {
		steps   string // what replica 1 does: execute the change, undo it, renew the epoch, change the members, or crash
		adds    bool   // whether the change also uses up a replica ID, so that nothing can undo it
		want    error
		applied int
	}{
		"renewals":                          {"renew renew execute", false, nil, 1},
		"a change between renewals":         {"renew change renew execute", false, clients.ErrSuperseded, 0},
		"a crash before the execution":      {"crash", false, nil, 1},
		"a crash after the execution":       {"execute crash", false, nil, 1},
		"a renewal and a crash":             {"renew execute crash", false, nil, 1},
		"two renewals and a crash":          {"renew renew execute crash", true, nil, 1},
		"a renewal after the lost response": {"execute renew crash", false, nil, 1},
		"a change and a crash":              {"change execute crash", false, clients.ErrSuperseded, 0},
		"a change after the lost response":  {"execute change crash", false, clients.ErrOutcomeUnknown, 1},
		"undone after the lost response":    {"execute undo crash", false, clients.ErrOutcomeUnknown, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, client := dialThreeReplicas(t)
				current := clients.Members{Epoch: 1, F: 1, E: 1, Format: 1, NextReplica: 4}
				m := &fakeMembers{current: wire.Members{Epoch: 1, F: 1, E: 1, Format: 1, NextReplica: 4}}
				for _, r := range []*fakeReplica{w.replicas[1], w.replicas[2], w.replicas[3]} {
					r.proposer.setHandler(m.propose)
					member := wire.Member{Replica: r.id, Addr: r.address.String(), Incarnation: 1}
					m.current.Voters = append(m.current.Voters, member)
					current.Voters = append(current.Voters, clients.Member{
						Replica: r.id, Addr: member.Addr, Incarnation: "1",
					})
				}
				first, other := w.replicas[1], ""
				first.proposer.setHandler(func(request gateway.Request, done func(wire.ClientResponse)) {
					first.proposer.setHandler(m.propose)
					first.socket.setPlugged(!strings.HasSuffix(c.steps, "crash"))
					for step := range strings.FieldsSeq(strings.TrimSuffix(c.steps, "crash")) {
						switch step {
						case "execute":
							m.propose(request, done)
						case "undo":
							m.undo(current.Voters[0].Addr)
						case "change":
							other = "tokyo"
							fallthrough
						default:
							m.beginEpoch(other)
						}
					}
				})
				next := current.Clone()
				next.Update(1, "lima:1")
				if c.adds {
					next.NextReplica++
				}
				_, err := client.Admin().ChangeMembers(t.Context(), current, next, clients.Force())
				require.ErrorIs(t, err, c.want)
				m.mu.Lock()
				defer m.mu.Unlock()
				require.Equal(t, c.applied, m.applied)
				require.Equal(t, strings.Contains(c.steps, "change"), m.current.Voters[1].Name == "tokyo")
			})
		})
	}
}

func TestRevoke(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0).UTC() }
	var m clients.Members
	m.Revoke("paris", at(10).Add(time.Millisecond))
	m.Revoke("paris", at(5)) // a clock that is behind must not bring a certificate back
	m.Voters = []clients.Member{{Replica: 2, Name: "paris"}}
	m.Revoke("paris", at(20)) // it would lock out a member
	paris := clients.Revocation{Name: "paris", NotBefore: at(11)}
	require.Equal(t, []clients.Revocation{paris}, m.Revocations)

	for i := range wire.RevocationsMax {
		m.Revoke(fmt.Sprintf("n%03d", i), at(100+i))
	}
	require.Len(t, m.Revocations, wire.RevocationsMax)
	require.Equal(t, "n001", m.Revocations[0].Name)
	require.Contains(t, m.Revocations, paris, "it protects a member")
}
