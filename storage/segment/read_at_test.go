package segment

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFileIsClosedIfItWasDroppedDuringTheRead(t *testing.T) {
	l := logWithSegments(t, 3)
	defer l.Close()
	file, err := os.Open(l.path(l.segments[0].sequence))
	require.NoError(t, err)
	reading := idleFile{l.segments[0].sequence, file}
	defer reading.close()
	require.NoError(t, l.Drop(3))
	require.Equal(t, reading, l.putIdleFile(reading), "violation of leftovers: a dropped file stays open")
}
