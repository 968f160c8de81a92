package diskstore_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

const (
	killedDirEnv     = "STORAGE_TEST_KILLED_DIR"
	killedGroupCount = 600
)

// TestKilledProcess runs in the process that TestKillLosesNoGroup kills. It saves groups, and prints a line for each
// acknowledged one.
func TestKilledProcess(t *testing.T) {
	dir := os.Getenv(killedDirEnv)
	if dir == "" {
		t.Skip("only for the process of TestKillLosesNoGroup")
	}
	s, err := diskstore.Open(damageOptions(dir))
	require.NoError(t, err)
	for number := int(s.LastGroup()) + 1; number <= killedGroupCount; number++ {
		require.NoError(t, s.Save(numberedBatch(number)))
		fmt.Printf("saved %d\n", number)
	}
}

// No acknowledged group must be lost if a process is killed. This can happen between groups, during a flush or a
// compaction, or during the start.
func TestKillLosesNoGroup(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, diskstore.Create(damageOptions(dir)))
	for _, until := range []int{1, 190, 230, 470} {
		acked := runUntilSaved(t, "TestKilledProcess", killedDirEnv+"="+dir, until)
		s := openStore(t, damageOptions(dir))
		if s.LastGroup() < uint64(acked) {
			t.Fatalf("group %d was acknowledged, the log ends at %d", acked, s.LastGroup())
		}
		require.NoError(t, newExpectedContent(int(s.LastGroup())).check(s))
		// The next process must continue with the directory of the killed one, and not after a clean close.
		dir = copyDir(t, dir)
		require.NoError(t, s.Close())
	}
}

// runUntilSaved runs a test in a new process and kills it when group until has been acknowledged. It returns the last
// acknowledged group.
func runUntilSaved(t *testing.T, test, env string, until int) (acked int) {
	t.Helper()
	process := exec.Command(os.Args[0], "-test.run=^"+test+"$")
	process.Env = append(os.Environ(), env)
	out, err := process.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, process.Start())
	var logged []string
	killed := false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		logged = append(logged, lines.Text())
		if n, _ := fmt.Sscanf(lines.Text(), "saved %d", &acked); n == 1 && acked >= until && !killed {
			killed = true
			require.NoError(t, process.Process.Kill())
		}
	}
	if err := process.Wait(); err == nil || !killed {
		t.Fatalf("the process ended by itself (%v):\n%s", err, strings.Join(logged, "\n"))
	}
	return acked
}

// If the reserve is large, the disk must be considered full even though there is space.
func TestOpenRequiresFreeReserve(t *testing.T) {
	o := testOptions(filepath.Join(t.TempDir(), "data"))
	require.NoError(t, createStore(t, o).Close())
	o.FreeReserveBytes = 1 << 60
	wantError(t, openError(t, o), storage.ErrNoSpace, o.Dir)
	o.FreeReserveBytes = 1
	openStore(t, o)
}
