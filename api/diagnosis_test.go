package api

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// testCluster has the statuses of n1, n2 and so on. That of a dead replica is nil.
type testCluster []*Status

func healthyCluster(voters int) (c testCluster) {
	members := Members{Epoch: 1}
	for id := range ReplicaID(voters) {
		members.Voters = append(members.Voters, Member{Replica: id + 1, Name: fmt.Sprint("n", id+1), Addr: "host:7400"})
	}
	for _, m := range members.Voters {
		s := &Status{
			Replica: m.Replica, Role: RoleVoter, Members: members, Admitted: true, SlowQuorum: voters/2 + 1,
			DiskFree: 900 << 20, DiskFreeMin: 520 << 20,
		}
		for _, peer := range members.Voters {
			if peer != m {
				s.Peers = append(s.Peers, PeerStatus{Replica: peer.Replica, Up: true})
			}
		}
		c = append(c, s)
	}
	return c
}

func (c testCluster) running() []*Status {
	return slices.DeleteFunc(slices.Clone(c), func(s *Status) bool { return s == nil })
}

func (c testCluster) cut(a, b ReplicaID) {
	for _, s := range c.running() {
		for i, p := range s.Peers {
			if s.Replica == a && p.Replica == b || s.Replica == b && p.Replica == a {
				s.Peers[i].Up = false
			}
		}
	}
}

func (c testCluster) kill(id ReplicaID) {
	for other := range ReplicaID(len(c)) {
		c.cut(id, other+1)
	}
	c[id-1] = nil
}

func (c testCluster) lowDisk(id ReplicaID) {
	c[id-1].DiskFree = 400 << 20
	c[id-1].DiskLow = true
	for _, s := range c.running() {
		s.LowDisks = append(s.LowDisks, id)
	}
}

func (c testCluster) fullDisk(id ReplicaID) {
	c[id-1].DiskFree = 100 << 20
	c[id-1].DiskFull = "full"
	for _, s := range c.running() {
		if s.Replica != id {
			s.QuietVoters = append(s.QuietVoters, id)
		}
	}
}

func subjects(d Diagnosis) (all []string) {
	for _, p := range d.Problems {
		all = append(all, p.Subject)
	}
	return all
}

// Each case must come out the same for all statuses together, and for each one alone.
func TestEveryReplicaComesToTheSameDiagnosis(t *testing.T) {
	for name, test := range map[string]struct {
		cause    func(c testCluster)
		writes   Writes
		fragile  bool
		subjects []string
		advice   string
	}{
		"healthy":     {cause: func(testCluster) {}, writes: WritesWork},
		"one is dead": {func(c testCluster) { c.kill(2) }, WritesWork, true, []string{"n2"}, "repair n2"},
		"one is low":  {func(c testCluster) { c.lowDisk(2) }, WritesWork, true, []string{"n2"}, "repair n2"},
		"one is full": {func(c testCluster) { c.fullDisk(2) }, WritesWork, true, []string{"n2"}, "repair n2"},
		"two are low": {func(c testCluster) {
			c.lowDisk(2)
			c.lowDisk(3)
			c[0].DiskLow = true
		}, WritesRefused, false, []string{"n2", "n3"}, "free disk space on n2 and n3, or delete keys"},
		"two are dead, and one of them was low": {func(c testCluster) {
			c.lowDisk(2)
			c.kill(2)
			c.kill(3)
			c[0].DiskLow = true
		}, WritesBlocked, false, []string{"n2", "n3"}, "The quorum is lost for good"},
		"two are full": {func(c testCluster) {
			c.fullDisk(2)
			c.fullDisk(3)
			c[0].Isolated = true
		}, WritesBlocked, false, []string{"n2", "n3"}, "repair n2 and n3"},
	} {
		t.Run(name, func(t *testing.T) {
			c := healthyCluster(3)
			test.cause(c)
			views := [][]*Status{c.running()}
			for _, s := range c.running() {
				views = append(views, []*Status{s})
			}
			for _, view := range views {
				d := Diagnose(view...)
				require.Equal(t, test.writes, d.Writes, "%+v", d)
				require.Equal(t, test.fragile, d.Fragile)
				require.Equal(t, test.subjects, subjects(d))
				require.Contains(t, d.Advice, test.advice)
				if d.Writes == WritesBlocked {
					require.NotContains(t, fmt.Sprint(d), "delete keys", "a delete would time out")
					require.NotContains(t, fmt.Sprint(d), "member replace", "so would a replacement")
				}
			}
		})
	}
}

func TestCutLinkBlamesNeitherReplica(t *testing.T) {
	c := healthyCluster(3)
	c.cut(1, 3)
	d := Diagnose(c...)
	require.Equal(t, WritesWork, d.Writes)
	require.True(t, d.Fragile, "nothing works without n2")
	require.Equal(t, []string{"the link between n1 and n3"}, subjects(d))
	require.NotContains(t, fmt.Sprint(d), "replace")

	c = healthyCluster(5)
	c.cut(1, 3)
	require.False(t, Diagnose(c...).Fragile)
	for _, other := range []ReplicaID{2, 4, 5} {
		c.cut(1, other)
	}
	require.Equal(t, "writes work: 4 of 5 voters ready, 3 required", Diagnose(c...).Summary)
}

func TestVoterThatCatchesUpOnlyNeedsTime(t *testing.T) {
	c := healthyCluster(3)
	c[2].Transfer.Source = 1
	require.Equal(t, "wait for n3 to catch up", Diagnose(c...).Advice)
	c[2].DiskFree = 0
	require.Equal(t, "repair n3", Diagnose(c...).Advice)
}

func TestAnyFailureHasACauseAndAdvice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := healthyCluster(rapid.IntRange(1, 5).Draw(t, "voters"))
		anyID := rapid.Map(rapid.IntRange(1, len(c)), func(id int) ReplicaID { return ReplicaID(id) })
		for _, fault := range rapid.SliceOfN(rapid.IntRange(0, 7), 0, 5).Draw(t, "faults") {
			if id := anyID.Draw(t, "replica"); c[id-1] != nil {
				[]func(ReplicaID){
					c.kill, c.lowDisk, c.fullDisk,
					func(id ReplicaID) { c.cut(id, anyID.Draw(t, "peer")) },
					func(id ReplicaID) { c[id-1].HangsMS = 9000 },
					func(id ReplicaID) { c[id-1].BusyMS = 9000 },
					func(id ReplicaID) { c[id-1].Admitted = false },
					func(id ReplicaID) { c[id-1].Isolated = true },
				}[fault](id)
			}
		}
		d := Diagnose(c.running()...)
		if d.Writes == WritesRefused || d.Writes == WritesBlocked {
			require.NotEmpty(t, d.Problems)
		}
		require.Equal(t, d.Writes != WritesWork || d.Fragile, d.Advice != "")
		accepts := func(s *Status) bool { return s.NotReady() == "" && !s.DiskLow }
		if d.Writes == WritesWork {
			require.True(t, slices.ContainsFunc(c.running(), accepts))
		}
	})
}

// The last status of a replica that merges may be older than its transfer.
func TestReplicaThatMergesIsCatchingUp(t *testing.T) {
	c := healthyCluster(3)
	c[0].BusyMS, c[0].Transfer = 90_000, TransferStatus{MergedBytes: 512 << 20, MergeTotalBytes: 2 << 30}
	require.Equal(t, StateCatchingUp, c[0].State())
	d := Diagnose(c...)
	require.True(t, d.Fragile)
	require.Len(t, d.Problems, 1)
	require.Equal(t, "merges the changes that it has received: 512 of 2048 MiB", d.Problems[0].Detail)
	require.Equal(t, "wait until it has caught up", d.Problems[0].Advice)
}
