package admin

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

// Each step of an upgrade waits for check, so a missing backup must not fail it.
func TestOldBackupOnlyWarns(t *testing.T) {
	all := healthyReplicas()
	newest := all[0].Status
	require.Empty(t, checkBackup(all, newest), "this format level has no record")

	newest.Members.Format, newest.Time = wire.FormatOfBackupRecords, time.Date(2030, 1, 3, 12, 0, 0, 0, time.UTC)
	check := func() string {
		found := checkBackup(all, newest)
		require.Len(t, found, 1)
		return found[0].result() + ": " + found[0].detail
	}
	require.Equal(t, "warning: none so far", check())
	newest.LastBackup = newest.Time.Add(-48 * time.Hour)
	require.Equal(t, "warning: 2030-01-01 12:00:00 UTC, 48h0m0s ago", check())
	all[2].Status.LastBackup = newest.Time.Add(-25 * time.Hour) // the others have not executed it yet
	require.Equal(t, "ok: 2030-01-02 11:00:00 UTC, 25h0m0s ago", check())
}
