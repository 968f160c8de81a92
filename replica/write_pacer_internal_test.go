package replica

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWritePacerFollowsItsRate(t *testing.T) {
	const tick = 100 * time.Millisecond
	p := newWritePacer(time.Second)
	p.update(0, 4<<20)
	p.debtBytes["eve"] = 8 << 20
	p.update(tick, 0)
	require.Equal(t, []string{"eve"}, p.appendHeld(nil), "a short gap in the reports")
	for now := 2 * tick; now <= time.Second+tick; now += tick {
		p.update(now, 16<<10)
	}
	require.Empty(t, p.appendHeld(nil), "a lower rate prolongs the wait")

	p.debtBytes["eve"] = 8 << 20
	p.update(3*time.Second, 0)
	require.Empty(t, p.debtBytes)
}
