package server_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/transport"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// newHastyCluster returns a cluster whose members count as silent after one and a half seconds.
func newHastyCluster(t *testing.T, replicas int, autoReplace bool) *cluster {
	c := newCluster(t, replicas)
	c.Configure = func(config *server.Config) {
		config.Timing.Heartbeat, config.Timing.Suspect = 50*time.Millisecond, 300*time.Millisecond
		config.AutoReplace = autoReplace
	}
	return c
}

// restartEmpty starts replicas that are not running with empty directories.
func (c *cluster) restartEmpty(indexes ...int) (all []*servertest.EmptyReplica) {
	for _, i := range indexes {
		c.Wipe(i)
		all = append(all, c.StartEmpty(i))
	}
	return all
}

func (c *cluster) formOptions() server.FormOptions {
	access := must(profile.Load(c.Profile))(c.tb)
	return server.FormOptions{Endpoints: access.Endpoints[:1], TLS: access.TLS}
}

func awaitReason(t *testing.T, r *servertest.EmptyReplica, text string) {
	t.Helper()
	poll.Until(t, "the reason "+text, func() (string, bool) { return r.Reason(), strings.Contains(r.Reason(), text) })
}

// awaitVoters waits until a replica knows these voters, and no learners.
func awaitVoters(t *testing.T, s *server.Server, want ...clients.ReplicaID) {
	t.Helper()
	poll.Until(t, "the new voters", func() (clients.Members, bool) {
		m := s.Status().Members
		return m, len(m.Learners) == 0 && slices.EqualFunc(m.Voters, want, func(v clients.Member, id clients.ReplicaID) bool {
			return v.Replica == id
		})
	})
}

func requireValue(ctx context.Context, t *testing.T, client *clients.Client, at clients.ReplicaID, want string) {
	t.Helper()
	got, err := client.Get(ctx, "colour", clients.AtReplica(at))
	require.NoError(t, err)
	require.Equal(t, want, string(got.Value))
}

func TestOnlyAdminSendsLongRPCs(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	tenant, _, err := bootstrap.NewUser(c.Dir, "tenant")
	require.NoError(t, err)
	require.NoError(t, c.Dial(ctx).Admin().SetUser(ctx, clients.User{Name: "tenant", Write: []string{"t/"}}))
	call := func(file string) string {
		access := must(profile.Load(file))(t)
		request := strings.NewReader(`{"kind":"describe"` + strings.Repeat(" ", 3<<10) + "}\n")
		return string(must(transport.SendRPC(ctx, access.TLS, access.Endpoints[0], request))(t).Body)
	}
	const refusal = "the limit for this caller"
	require.Contains(t, call(tenant), refusal)
	require.NotContains(t, call(c.Profile), refusal)

	c.Stop(0)
	c.restartEmpty(0)
	require.Contains(t, call(tenant), refusal)
	require.NotContains(t, call(c.Profile), refusal)
}

func TestFormNeedsAllReplicasAndIsSafeToRepeat(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, true)
	empty := c.restartEmpty(0, 1)
	stranger := c.formOptions()
	file, _, err := bootstrap.NewUser(c.Dir, "shop")
	require.NoError(t, err)
	stranger.TLS = must(profile.Load(file))(t).TLS
	_, err = server.Form(ctx, stranger)
	require.ErrorContains(t, err, "only the user admin may form")

	interrupted, interrupt := context.WithCancel(ctx)
	options := c.formOptions()
	options.Progress = func(string) { interrupt() }
	_, err = server.Form(interrupted, options)
	require.ErrorIs(t, err, server.ErrIncomplete)
	require.ErrorContains(t, err, "waiting for "+c.Config(2).Listen)

	empty = append(empty, c.restartEmpty(2)...)
	var results [2]server.FormResult
	var commands sync.WaitGroup
	for i := range results {
		options := c.formOptions()
		commands.Go(func() {
			var err error
			results[i], err = server.Form(ctx, options)
			assert.NoError(t, err)
		})
	}
	commands.Wait()
	require.Equal(t, results[0].Lineage, results[1].Lineage)
	for _, r := range empty {
		require.Equal(t, results[0].Lineage, r.Await().Status().Members.LineageID)
	}
	must(c.Dial(ctx).Put(ctx, "colour", []byte("blue")))(t)
	c.Restart(0)
	again := must(server.Form(ctx, c.formOptions()))(t)
	require.Equal(t, server.FormResult{Existed: true, Names: []string{"n1", "n2", "n3"}, Lineage: results[0].Lineage}, again)
	requireValue(ctx, t, c.Dial(ctx), 0, "blue")
}

// TestPreparedReplicaFollowsTheOthers stops a replica between the two phases, and lets the command end without it.
func TestPreparedReplicaFollowsTheOthers(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, false)
	empty := c.restartEmpty(0, 1, 2)
	interrupted, interrupt := context.WithCancel(ctx)
	options := c.formOptions()
	options.Progress = func(text string) {
		if strings.HasPrefix(text, "starting") {
			empty[2].Crash()
			go func() {
				empty[0].Await()
				interrupt()
			}()
		}
	}
	_, err := server.Form(interrupted, options)
	require.ErrorIs(t, err, server.ErrIncomplete)
	must(c.Dial(ctx).Put(ctx, "colour", []byte("blue")))(t)
	requireValue(ctx, t, c.Dial(ctx), c.StartEmpty(2).Await().Status().Replica, "blue")
}

// TestEmptyReplicasFormNothingUnasked empties two of three directories, and then all of them.
func TestEmptyReplicasFormNothingUnasked(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, true)
	c.Start(0)
	empty := c.restartEmpty(1, 2)
	for _, r := range empty {
		awaitReason(t, r, "epaxos snapshot save --dir")
	}
	_, err := server.Form(ctx, c.formOptions())
	require.ErrorContains(t, err, "has lost its quorum")
	_, err = c.Dial(ctx).Admin().ReplaceMember(ctx, "n2", nil)
	require.ErrorContains(t, err, "needs 2 voters and has 1")

	c.Crash(0)
	empty = append(empty, c.restartEmpty(0)...)
	for _, r := range empty {
		awaitReason(t, r, `"epaxos form --restore BACKUP"`)
	}
	for _, r := range empty {
		r.Crash()
	}
	_, err = server.Open(c.Config(0), kv.Machine{})
	require.ErrorIs(t, err, server.ErrEmpty)
}

// TestLostDiskHealsAndOldDiskIsRefused replaces a member at its own address, and then mounts its old disk again.
func TestLostDiskHealsAndOldDiskIsRefused(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, false)
	c.StartAll()
	client := c.Dial(ctx)
	must(client.Put(ctx, "colour", []byte("blue")))(t)
	c.Crash(2)
	dir, old := c.Config(2).Dir, filepath.Join(t.TempDir(), "old")
	require.NoError(t, os.Rename(dir, old))
	empty := c.StartEmpty(2)
	awaitReason(t, empty, `run "epaxos member replace n3"`)
	_, err := client.Admin().AddMember(ctx, "n3", nil)
	require.ErrorContains(t, err, "replace it instead")

	// The command is interrupted after the approval, and a voter restarts.
	interrupted, interrupt := context.WithCancel(ctx)
	_, err = client.Admin().ReplaceMember(interrupted, "n3", func(text string) {
		if strings.HasPrefix(text, "is approved") {
			interrupt()
		}
	})
	require.ErrorIs(t, err, context.Canceled)
	c.Restart(0)
	awaitVoters(t, empty.Await(), 1, 2, 4)
	require.EqualValues(t, 4, must(client.Admin().ReplaceMember(ctx, "n3", nil))(t).Replica)
	requireValue(ctx, t, client, 4, "blue")

	c.Stop(2)
	c.Wipe(2)
	require.NoError(t, os.Rename(old, dir))
	returned := c.Start(2)
	<-returned.Done()
	require.ErrorIs(t, returned.Err(), server.ErrRemoved)
	require.False(t, returned.Status().Admitted)
}

// TestAutoReplaceSurvivesASecondLoss empties the directory again as soon as the replica has an ID.
func TestAutoReplaceSurvivesASecondLoss(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, true)
	c.StartAll()
	client := c.Dial(ctx)
	must(client.Put(ctx, "colour", []byte("blue")))(t)
	c.Crash(2)
	c.Wipe(2)
	require.NoError(t, server.Join(ctx, c.Config(2), nil))
	awaitVoters(t, c.restartEmpty(2)[0].Await(), 1, 2, 5)
	requireValue(ctx, t, client, 5, "blue")
}

// TestReturningMemberIsNotReplaced mounts the disk of a member after an empty replica was approved in its place.
func TestReturningMemberIsNotReplaced(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, true)
	c.Start(0)
	c.Start(1)
	c.Start(2).Abort()
	unmounted := c.Config(2)
	unmounted.Dir = t.TempDir()
	require.NoError(t, server.Join(ctx, unmounted, nil))
	returned := c.Start(2)
	poll.Until(t, "the learner to be removed", func() (clients.Members, bool) {
		m := returned.Status().Members
		return m, m.NextReplica == 5 && len(m.Learners) == 0
	})
	awaitVoters(t, returned, 1, 2, 3)

	unmounted.Listen = servertest.FreeAddr(t)
	learner := must(server.Open(unmounted, kv.Machine{}))(t)
	<-learner.Done()
	require.ErrorIs(t, learner.Close(), server.ErrRemoved)
}

func TestSecondProcessCannotTakeTheNameOfAWorkingMember(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.AutoReplace = true }
	c.StartAll()
	awaitReason(t, c.StartEmpty(c.NewReplica("n1")), "the member n1 works at")
	admin := c.Dial(ctx).Admin()
	_, err := admin.ReplaceMember(ctx, "n1", nil)
	require.ErrorContains(t, err, "stop one of them")
	require.EqualValues(t, 2, must(admin.Members(ctx))(t).NextReplica)
}

func TestRemovedReplicaCannotJoinWithItsCertificate(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, true)
	c.Start(0)
	c.Start(1)
	must(c.Dial(ctx).Admin().RemoveMember(ctx, 3, clients.Force()))(t)
	awaitVoters(t, c.Servers[0], 1, 2)
	awaitVoters(t, c.Servers[1], 1, 2)
	awaitReason(t, c.restartEmpty(2)[0], "the certificate was revoked")
	require.Empty(t, c.Servers[0].Status().Waiting)
}

func TestJoinPointsAtAnotherCluster(t *testing.T) {
	t.Parallel()
	ctx, other, c := testContext(t), startCluster(t, 1), newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.Join = append(config.Join, other.Config(0).Listen) }
	awaitReason(t, c.restartEmpty(0)[0], "belongs to another cluster or authority: correct --join")
	_, err := server.Form(ctx, c.formOptions())
	require.ErrorContains(t, err, "belongs to another cluster or authority: correct --join")
	require.Empty(t, other.Servers[0].Status().Waiting)
}

func TestForeignAddressDoesNotPreventAReplacement(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	other, c := startCluster(t, 1), newHastyCluster(t, 3, true)
	c.StartAll()
	c.Crash(2)
	configure := c.Configure
	c.Configure = func(config *server.Config) {
		configure(config)
		config.Join = append(config.Join, other.Config(0).Listen)
	}
	c.restartEmpty(2)[0].Await()
	awaitVoters(t, c.Servers[0], 1, 2, 4)
}

func TestMembersFindEachOtherAfterAllHaveMoved(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := newHastyCluster(t, 2, false)
	moved := []string{servertest.FreeAddr(t), servertest.FreeAddr(t)}
	for i, addr := range moved {
		config := c.Config(i)
		config.Listen, config.Join = addr, moved
		c.Servers[i] = must(server.Open(config, kv.Machine{}))(t)
	}
	poll.Until(t, "a quorum", func() (server.Status, bool) {
		s := c.Servers[0].Status()
		return s, s.NotReady() == ""
	})
}

// TestCopyOfAWaitingDirectoryCannotVote starts a member on a copy of its directory from before the cluster was formed,
// as an image of a machine might contain. The copy has the right incarnation, and gets the same ID (rule S8).
func TestCopyOfAWaitingDirectoryCannotVote(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 2, false)
	empty := c.restartEmpty(0, 1)
	awaitReason(t, empty[1], "epaxos form")
	dir, image := c.Config(1).Dir, filepath.Join(t.TempDir(), "image")
	require.NoError(t, os.CopyFS(image, os.DirFS(dir)))
	must(server.Form(ctx, c.formOptions()))(t)
	must(c.Dial(ctx).Put(ctx, "colour", []byte("blue")))(t)
	empty[1].Crash()
	c.Wipe(1)
	require.NoError(t, os.Rename(image, dir))
	copied := c.StartEmpty(1).Await()
	<-copied.Done()
	require.ErrorIs(t, copied.Err(), server.ErrDataLost)
}
