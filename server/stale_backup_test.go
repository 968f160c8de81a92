package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// Rule Q11.

// putLargeValues writes so much that a backup has several parts.
func putLargeValues(ctx context.Context, t *testing.T, client *clients.Client, fill byte) {
	for i := range 4 {
		must(client.Put(ctx, fmt.Sprint("large/", i), bytes.Repeat([]byte{fill}, 300<<10)))(t)
	}
}

// addLearner adds replica 4 to a cluster of three.
func (c *cluster) addLearner(ctx context.Context, t *testing.T, client *clients.Client) {
	empty := c.StartEmpty(c.NewReplica("standby"))
	must(client.Admin().AddMember(ctx, "standby", nil))(t)
	empty.Await()
}

// dialOnly returns a client that only knows the address of one replica.
func (c *cluster) dialOnly(ctx context.Context, t *testing.T, file string, index int) *clients.Client {
	client := must(profile.Source{File: file, Endpoints: []string{c.Config(index).Listen}}.Dial(ctx))(t)
	t.Cleanup(func() { client.Close() })
	return client
}

func awaitStaleValue(ctx context.Context, t *testing.T, client *clients.Client, at clients.ReplicaID, key, want string) {
	poll.Until(t, "a write to arrive", func() (error, bool) {
		got, err := client.Get(ctx, key, clients.Stale, clients.AtReplica(at))
		return err, string(got.Value) == want
	})
}

// restoreAlone restores a backup into a new cluster of one replica, and returns what Form has said.
func restoreAlone(ctx context.Context, t *testing.T, saved []byte) (restored *clients.Client, progress []string) {
	c := newCluster(t, 1)
	empty := c.restartEmpty(0)[0]
	options := c.formOptions()
	options.BackupReader = bytes.NewReader(saved)
	options.Progress = func(line string) { progress = append(progress, line) }
	must(server.Form(ctx, options))(t)
	empty.Await()
	return c.Dial(ctx), progress
}

func TestStaleBackupNeedsNoQuorum(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		survivor int
		restarts bool // a voter is then on probation, and cannot save what it replays
	}{{"voter", 0, false}, {"restarted voter", 0, true}, {"learner", 3, false}, {"restarted learner", 3, true}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			ctx, c := testContext(t), startCluster(t, 3)
			client := c.Dial(ctx)
			c.addLearner(ctx, t, client)
			putLargeValues(ctx, t, client, 'a')
			must(client.Delete(ctx, "large/1"))(t)
			beforeLastWrite := time.Now()
			must(client.Put(ctx, "colour", []byte("blue"), clients.WithTTL(time.Hour)))(t)
			awaitStaleValue(ctx, t, client, 1, "colour", "blue")
			// The sync of another write takes that decision to the disk of the voter.
			must(c.Servers[0].Execute(ctx, wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte("other")})))(t)
			if test.survivor == 3 {
				awaitStaleValue(ctx, t, client, 4, "colour", "blue")
			}
			for i := range c.Servers {
				if i != test.survivor || test.restarts {
					c.Crash(i)
				}
			}
			afterCrash := time.Now()
			if test.restarts {
				c.Start(test.survivor)
			}

			var saved bytes.Buffer
			require.NoError(t, c.dialOnly(ctx, t, c.Profile, test.survivor).Admin().SaveStaleBackup(ctx, &saved, 0))
			info := must(backup.CheckRestorable(bytes.NewReader(saved.Bytes()), nil))(t)
			require.True(t, info.IsStale)
			const clockError = time.Second // of the agreed time on a busy machine
			require.WithinRange(t, info.StateTime, beforeLastWrite.Add(-clockError), afterCrash.Add(clockError))

			restored, progress := restoreAlone(ctx, t, saved.Bytes())
			require.Contains(t, progress, info.StaleWarning())
			colour := must(restored.Get(ctx, "colour"))(t)
			require.Equal(t, "blue", string(colour.Value))
			require.False(t, colour.Expires.IsZero())
			require.EqualValues(t, 3, must(restored.Range(ctx, clients.Prefix("large/"), clients.CountOnly()))(t).Count)
		})
	}
}

// interruptingWriter calls a function when a backup has begun, and has further parts.
type interruptingWriter struct {
	bytes.Buffer
	interrupt func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	if w.Len() == 0 {
		w.interrupt()
	}
	return w.Buffer.Write(p)
}

func TestStaleBackupShowsOneMoment(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 3)
	client := c.Dial(ctx)
	c.addLearner(ctx, t, client)
	for _, id := range []clients.ReplicaID{1, 4} {
		write := func(fill byte) {
			putLargeValues(ctx, t, client, fill)
			must(client.Put(ctx, "round", []byte{fill, byte(id)}))(t)
			awaitStaleValue(ctx, t, client, id, "round", string([]byte{fill, byte(id)}))
		}
		write('a')
		saved := &interruptingWriter{interrupt: func() { write('b') }}
		require.NoError(t, client.Admin().SaveStaleBackup(ctx, saved, id), "violation of progress: writes end the backup")
		require.Greater(t, bytes.Count(saved.Bytes(), []byte("a")), 4*300<<10-1)
		require.NotContains(t, saved.String(), "bbbbbbbb")
	}
}

// A busy voter is nearly always saving, and has executed writes that are not saved.
func TestStaleBackupOfABusyVoterHasItsWrites(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	client := c.Dial(ctx)
	busy, stop := context.WithCancel(ctx)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for i := range 4 {
		writers.Go(func() {
			for busy.Err() == nil {
				_, _ = client.Increment(busy, fmt.Sprint("counter/", i), 1)
			}
		})
	}
	for round := range 20 {
		value := fmt.Sprintf("<round %d>", round)
		must(client.Put(ctx, "round", []byte(value)))(t)
		var saved bytes.Buffer
		require.NoError(t, client.Admin().SaveStaleBackup(ctx, &saved, 0))
		require.True(t, bytes.Contains(saved.Bytes(), []byte(value)), "violation of durability: the backup lacks %s", value)
	}
}

func TestOnlyAnAdministratorEndsAStaleBackup(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	admin := c.Dial(ctx)
	putLargeValues(ctx, t, admin, 'a')
	file, _, err := bootstrap.NewUser(c.Dir, "reader")
	require.NoError(t, err)
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "reader", Read: []string{""}}))
	reader := c.dialOnly(ctx, t, file, 0)

	require.NoError(t, admin.Admin().SaveStaleBackup(ctx, &interruptingWriter{interrupt: func() {
		require.ErrorIs(t, reader.Admin().SaveStaleBackup(ctx, io.Discard, 0), clients.ErrForbidden)
	}}, 0), "violation of rights: a denied request has ended the backup")

	err = admin.Admin().SaveStaleBackup(ctx, &interruptingWriter{interrupt: func() {
		require.NoError(t, admin.Admin().SaveStaleBackup(ctx, io.Discard, 0))
	}}, 0)
	require.ErrorIs(t, err, clients.ErrSnapshotGone)
	require.ErrorContains(t, err, "another stale backup has begun")

	err = admin.Admin().SaveStaleBackup(ctx, &interruptingWriter{interrupt: func() { c.Restart(0) }}, 0)
	require.ErrorIs(t, err, clients.ErrSnapshotGone)
}
