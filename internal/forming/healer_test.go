package forming

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// newHealer returns the view of a, in a cluster of a, b and c. c has been silent for a time, and a candidate with its
// name waits at an address. a and b have the same view, and respond in the survey.
func newHealer(silence time.Duration, addr string) (*Healer, Survey) {
	voters := []wire.Member{
		{Replica: 1, Incarnation: 11, Name: "a", Addr: "a:1"},
		{Replica: 2, Incarnation: 12, Name: "b", Addr: "b:1"},
		{Replica: 3, Incarnation: 13, Name: "c", Addr: "c:1"},
	}
	h := &Healer{
		Members: FirstMembers(voters, AutoFaultTolerance, AutoFaultTolerance, 1, 7).Members, SuspectAfter: time.Second, AutoReplace: true,
		SilentFor:  map[epaxos.ReplicaID]time.Duration{3: silence},
		Candidates: []Candidate{{Name: "c", Incarnation: 14, Addr: addr, AutoReplace: true, FormatMax: 1}},
	}
	return h, Survey{
		"a:1": {Incarnation: 11, Ready: true, SilentFor: h.SilentFor},
		"b:1": {Incarnation: 12, Ready: true, SilentFor: h.SilentFor},
		addr:  {Incarnation: 14},
	}
}

func TestCandidateIsRefused(t *testing.T) {
	for want, arrange := range map[string]func(*Healer){
		"the member c works at c:1":    func(h *Healer) { h.SilentFor[3] = 0 },
		"must be silent for 5s":        func(h *Healer) { h.SilentFor[3] = 2 * time.Second },
		"needs 2 voters and has 1":     func(h *Healer) { h.SilentFor[2] = time.Minute },
		"upgrade it":                   func(h *Healer) { h.Members.Format++ },
		"the address of the member b":  func(h *Healer) { h.Candidates[0].Addr = "b:1" },
		"two processes wait under the": func(h *Healer) { h.Candidates = append(h.Candidates, Candidate{Name: "c"}) },
	} {
		h, s := newHealer(time.Hour, "d:1")
		require.NoError(t, h.CheckCandidate(&h.Candidates[0]))
		arrange(h)
		require.ErrorContains(t, h.CheckCandidate(&h.Candidates[0]), want)
		require.Nil(t, h.NextChange(s), want)
	}
}

func TestAutoReplaceNeedsEvidence(t *testing.T) {
	for _, c := range []struct {
		name    string
		silence time.Duration
		addr    string
		arrange func(*Healer, Survey)
		want    bool
	}{
		{"it has taken over the address", 5 * time.Second, "c:1", func(*Healer, Survey) {}, true},
		{"it only names the address", time.Minute, "c:1", func(_ *Healer, s Survey) { delete(s, "c:1") }, false},
		{"another address, short silence", time.Minute, "d:1", func(*Healer, Survey) {}, false},
		{"another address, long silence", time.Hour, "d:1", func(*Healer, Survey) {}, true},
		{"the voter does not allow it", time.Hour, "c:1", func(h *Healer, _ Survey) { h.AutoReplace = false }, false},
		{"the candidate does not", time.Hour, "c:1", func(h *Healer, _ Survey) { h.Candidates[0].AutoReplace = false }, false},
		{"it has a new name", time.Hour, "d:1", func(h *Healer, _ Survey) { h.Candidates[0].Name = "d" }, false},
		{"another voter hears the member", time.Hour, "d:1", func(_ *Healer, s Survey) { s["b:1"].SilentFor = nil }, false},
		{"no quorum confirms the silence", time.Hour, "d:1", func(_ *Healer, s Survey) { delete(s, "b:1") }, false},
		{"the member responds", time.Hour, "d:1", func(_ *Healer, s Survey) {
			s["c:1"] = &Description{Incarnation: 13, SilentFor: s["a:1"].SilentFor}
		}, false},
	} {
		h, s := newHealer(c.silence, c.addr)
		c.arrange(h, s)
		require.Equal(t, c.want, h.NextChange(s) != nil, c.name)
	}
}

// apply makes the next change of a healer take effect.
func apply(t *testing.T, h *Healer, s Survey) {
	t.Helper()
	require.True(t, h.HasWork())
	change := h.NextChange(s)
	require.NotNil(t, change)
	require.NoError(t, h.Members.ValidateNext(&change.Members))
	h.Members, h.Candidates = change.Members, nil
}

func TestLearnerReplacesVoterWhenItHasCaughtUp(t *testing.T) {
	h, s := newHealer(time.Minute, "c:1")
	h.Members.LocalReads = []wire.LocalPrefix{{Prefix: "p", Readers: []epaxos.ReplicaID{1, 3}}}
	apply(t, h, s)
	require.Nil(t, h.NextChange(s))

	h.Candidates = []Candidate{{Name: "c", Incarnation: 15, Addr: "c:1", AutoReplace: true, FormatMax: 1}} // emptied again
	h.SilentFor[4], s["c:1"] = time.Minute, &Description{Incarnation: 15}
	apply(t, h, s)
	require.Equal(t, []wire.Member{{Replica: 5, Incarnation: 15, Name: "c", Addr: "c:1"}}, h.Members.Learners)

	s["c:1"].Ready = true
	apply(t, h, s)
	require.Equal(t, []epaxos.ReplicaID{1, 2, 5}, h.Members.Membership().Voters)
	require.Equal(t, []epaxos.ReplicaID{1, 5}, h.Members.LocalReads[0].Readers)
	require.False(t, h.HasWork())
}

// Behind a published port, the learner is added at the address that its packets come from, where nobody can reach it.
func TestLearnerMovesToTheAddressAtWhichItResponds(t *testing.T) {
	h, s := newHealer(time.Hour, "c:7400")
	apply(t, h, s)
	delete(s, "c:7400")
	s["c:1"] = &Description{Incarnation: 14, Ready: true, Advertise: "c:7400"}
	require.Nil(t, h.NextChange(s), "the operator has chosen the address")
	s["c:1"].Advertise = ""
	apply(t, h, s)
	apply(t, h, s)
	require.Equal(t, wire.Member{Replica: 4, Incarnation: 14, Name: "c", Addr: "c:1"}, h.Members.Voters[2])
}

func TestReplacementEndsIfTheVoterReturns(t *testing.T) {
	h, s := newHealer(time.Hour, "d:1")
	apply(t, h, s)
	s["d:1"].Ready, s["c:1"] = true, &Description{Incarnation: 13}
	require.Nil(t, h.NextChange(s), "it runs, and may be catching up")
	s["c:1"].Ready = true
	apply(t, h, s)
	require.Equal(t, []epaxos.ReplicaID{1, 2, 3}, h.Members.Membership().Voters)
	require.Empty(t, h.Members.Learners)
}

func TestCandidatesAreLimitedAndExpire(t *testing.T) {
	var all Candidates
	now, members := time.Now(), &wire.Members{Voters: []wire.Member{{Incarnation: 1}}}
	for i := range uint64(1000) {
		all.Add(now, Candidate{Name: "greedy", Incarnation: i + 2, Addr: fmt.Sprint(i)}, time.Second)
	}
	require.Len(t, all.List(now, members), candidatesPerNameMax)
	for i := range uint64(1000) {
		all.Add(now, Candidate{Name: fmt.Sprint(i), Incarnation: i + 1}, time.Second)
	}
	require.Len(t, all.List(now, members), candidatesMax-1, "one of them is a member")
	require.Empty(t, all.List(now.Add(2*time.Second), members))
}

func FuzzReadRequest(f *testing.F) {
	f.Add(`{"kind":"describe"}` + "\nrest")
	f.Add(`{"kind":"prepare"}` + "\n")
	f.Add(`{"kind":"activate","plan":{"members":"kQ=="}}` + "\n")
	f.Add(`{"kind":"activate","plan":{"members":null}}` + "\n")
	f.Add(`{"kind":"announce"}` + "\n")
	f.Add(strings.Repeat(" ", requestBytesMax) + `{"kind":"describe"}` + "\n")
	f.Fuzz(func(t *testing.T, text string) {
		r, rest, err := ReadRequest(strings.NewReader(text), true)
		if err != nil {
			return
		}
		after, _ := io.ReadAll(rest)
		require.LessOrEqual(t, len(text)-len(after), requestBytesMax)
		switch r.Kind {
		case KindPrepare, KindActivate:
			require.NoError(t, r.Plan.Members.Validate())
		case KindAnnounce:
			require.NotNil(t, r.Candidate)
		}
	})
}

func TestOnlyWhoeverMayFormSendsLongRequests(t *testing.T) {
	long := `{"kind":"describe"` + strings.Repeat(`,"plan":{}`, 1000) + "}\n"
	_, _, err := ReadRequest(strings.NewReader(long), true)
	require.NoError(t, err)
	_, _, err = ReadRequest(strings.NewReader(long), false)
	require.ErrorContains(t, err, "the limit for this caller")

	longest, err := json.Marshal(&Request{Kind: KindAnnounce, Candidate: &Candidate{
		Name: strings.Repeat("n", 256), Addr: strings.Repeat("a", wire.EndpointBytesMax), Incarnation: math.MaxUint64,
	}})
	require.NoError(t, err)
	_, _, err = ReadRequest(strings.NewReader(string(longest)+"\n"), false)
	require.NoError(t, err)
}

func TestInvalidMembersTakeLittleWork(t *testing.T) {
	request := `{"kind":"describe","plan":{"members":[` + strings.Repeat("-1,", 40_000) + "1]}}\n"
	require.Less(t, testing.AllocsPerRun(1, func() {
		_, _, err := ReadRequest(strings.NewReader(request), true)
		require.Error(t, err)
	}), 100.0)
}
