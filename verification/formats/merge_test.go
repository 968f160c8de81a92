package formats

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// A disaster may come before an upgrade, so the directories of earlier programs must merge.
func TestDirectoriesMerge(t *testing.T) {
	forEachFixture(t, "cluster", func(t *testing.T, f fixture) {
		dir := t.TempDir()
		files, err := fs.Sub(f, "cluster")
		require.NoError(t, err)
		require.NoError(t, os.CopyFS(dir, files))
		dirs, err := filepath.Glob(filepath.Join(dir, "n[1-3]", "data"))
		require.NoError(t, err)
		merged, err := server.Merge(t.Context(), server.MergeOptions{Dirs: dirs}, f.machine())
		require.NoError(t, err)
		defer merged.Close()
		var file bytes.Buffer
		require.NoError(t, merged.WriteBackup(t.Context(), &file))

		values := map[string][]byte{}
		_, err = backup.CheckRestorable(&file, func(p *wire.SnapshotPart) error {
			for _, e := range p.Entries {
				if epaxos.Space(e.Key[0]) == epaxos.SpaceState {
					values[string(e.Key[1:])] = e.Value
				}
			}
			return nil
		})
		require.NoError(t, err)
		for _, e := range append(recorded[[]entry](t, f, "keys.json"), recorded[[]entry](t, f, "replayed.json")...) {
			value, found := values[string(e.Key)]
			require.True(t, found && bytes.HasSuffix(value, e.Value), "key %q has the stored value %.80q", e.Key, value)
		}
		require.Contains(t, values, "redis/0/acknowledged", "an increment that was only in the logs")
		require.NotContains(t, values, "uncommitted")
		isListed := slices.ContainsFunc(merged.Report.LeftOut, func(w server.LeftOutWrite) bool {
			return w.Keys[0].Key == "uncommitted"
		})
		require.Equal(t, logsContain(t, dir, "uncommitted"), isListed, "its replica may have been killed before the save")
	})
}

func logsContain(t *testing.T, cluster, text string) bool {
	paths, err := filepath.Glob(filepath.Join(cluster, "n?", "data", "log", "*"))
	require.NoError(t, err)
	return slices.ContainsFunc(paths, func(path string) bool {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		return bytes.Contains(content, []byte(text))
	})
}

func TestForcedDirectoryOpens(t *testing.T) {
	f := openFixture(t, "82c05b3e-forced")
	c := startCluster(t, f, "forced", f.machine())
	admin := c.dialReplica(t, "client.yaml", 2)
	require.Equal(t, "blue", value(t, admin, "colour"))
	put, err := admin.Put(t.Context(), "colour", []byte("red"))
	require.NoError(t, err)
	require.Greater(t, put.Version, c.replicas[0].Status().Members.LineageID.VersionFloor())
	raiseFormat(t, admin)
}
