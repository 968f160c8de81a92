package progress

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLinesSayHowLongATaskStillNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines []string
		m := NewKeyMeter(func(line string) { lines = append(lines, line) })
		for second := 1; second <= 6; second++ {
			time.Sleep(time.Second)
			if second == 3 {
				m.SetTotal(500)
			}
			m.Add(100)
		}
		require.Equal(t, []string{
			"200 keys so far, 100 per second",
			"400 keys so far, 100 per second, about 1s left",
			"600 keys so far, 100 per second", // the estimate was too low
		}, lines)
	})
}

func TestTheSizeOfAFileIsItsTotal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, make([]byte, 8<<20), 0o600))
	file, err := os.Open(path)
	require.NoError(t, err)
	defer file.Close()
	synctest.Test(t, func(t *testing.T) {
		var lines []string
		in := Reader(file, "reading", func(line string) { lines = append(lines, line) })
		time.Sleep(20 * time.Second)
		_, err := io.ReadFull(in, make([]byte, 2<<20))
		require.NoError(t, err)
		require.Equal(t, []string{"reading: 2 MiB so far, 0.1 MiB per second, about 1m0s left"}, lines)
	})
}
