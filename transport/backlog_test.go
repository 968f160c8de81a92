package transport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyComparableLinksHoldBackUsers(t *testing.T) {
	// usersAt returns the result after a second in which two links have sent these KiB in each interval.
	usersAt := func(fast, slow int) (users []string) {
		synctest.Test(t, func(*testing.T) {
			queues := []*queue{newConnectedQueue(8 << 20), newConnectedQueue(8 << 20)}
			for range 4 {
				for _, q := range queues {
					q.push(Flow{Large, "heavy"}, make([]byte, 1<<20))
				}
				time.Sleep(controlInterval)
				for i, kib := range []int{fast, slow} {
					for range kib / 16 {
						queues[i].take(nil, 0, 16<<10)
					}
					queues[i].takeBusyTime()
				}
			}
			queues[1].push(Flow{Small, "light"}, make([]byte, 1000))
			users = backloggedUsers(queues, 1)
		})
		return users
	}
	require.Empty(t, usersAt(1024, 1024), "no backlog")
	require.Equal(t, []string{"heavy"}, usersAt(1024, 512))
	require.Empty(t, usersAt(1024, 256), "a poor link must not slow down a quorum")
	require.Empty(t, usersAt(1024, 0), "nor must a peer that hangs")
}
