package server_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// backupGauge returns the values of the gauge for the last backup: one, or none.
func backupGauge(t *testing.T, s *server.Server) (values []float64) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.Collector())
	for _, family := range must(registry.Gather())(t) {
		if family.GetName() == "epaxos_backup_timestamp_seconds" {
			values = append(values, family.Metric[0].GetGauge().GetValue())
		}
	}
	return values
}

func TestAllReplicasKeepTheTimeOfTheLastBackup(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 3)
	client := c.Dial(ctx)
	require.Equal(t, []float64{0}, backupGauge(t, c.Servers[0]))
	file, _, err := bootstrap.NewUser(c.Dir, "writer")
	require.NoError(t, err)
	require.NoError(t, client.Admin().SetUser(ctx, clients.User{Name: "writer", Write: []string{""}}))
	require.ErrorIs(t, c.dialOnly(ctx, t, file, 0).Admin().RecordBackup(ctx), clients.ErrForbidden)

	c.Crash(2)
	before := time.Now()
	require.NoError(t, client.Admin().RecordBackup(ctx))
	last := poll.Until(t, "the record", func() (time.Time, bool) {
		last := c.Servers[0].Status().LastBackup
		return last, !last.IsZero()
	})
	require.WithinRange(t, last, before.Add(-time.Second), time.Now().Add(time.Second))

	c.Crash(0)
	c.Crash(1)
	c.StartAll()
	for _, s := range c.Servers {
		poll.Until(t, "the time after a restart", func() (time.Time, bool) {
			return s.Status().LastBackup, s.Status().LastBackup.Equal(last)
		})
		require.Equal(t, []float64{float64(last.Unix())}, backupGauge(t, s))
	}

	var saved bytes.Buffer
	require.NoError(t, must(client.CreateSnapshot(ctx, time.Minute))(t).Save(ctx, &saved))
	restored, _ := restoreAlone(ctx, t, saved.Bytes())
	require.Zero(t, must(restored.Admin().Status(ctx, 0))(t).LastBackup, "the new lineage has no backup yet")
}

// A replica of the previous program would reject the command, and its state would then differ.
func TestRecordOfABackupWaitsForItsFormatLevel(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.FormatMax = wire.FormatOfBackupRecords - 1 }
	empty := c.restartEmpty(0)[0]
	must(server.Form(ctx, c.formOptions()))(t)
	replica := empty.Await()
	require.ErrorContains(t, c.Dial(ctx).Admin().RecordBackup(ctx), "the record of a backup needs format level 5")
	require.Empty(t, backupGauge(t, replica))
}
