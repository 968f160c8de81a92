package forming

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestOneWrongClockDoesNotDateAHistory(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for name, test := range map[string]struct {
		offsets     []time.Duration // of the replicas
		backupBegan time.Duration   // relative to the command's clock
		want        time.Duration
		wantErr     string
	}{
		"a replica is ahead":      {offsets: []time.Duration{0, time.Hour, 0}},
		"a replica is behind":     {offsets: []time.Duration{0, -time.Hour, 0}},
		"the command is behind":   {offsets: []time.Duration{time.Hour, time.Hour}, want: time.Hour},
		"one against one":         {offsets: []time.Duration{time.Hour}, wantErr: "clocks differ"},
		"all are before a backup": {offsets: []time.Duration{0}, backupBegan: time.Hour, wantErr: "clocks are behind"},
	} {
		g, s := Goal{Now: func() time.Time { return now }}, Survey{}
		g.BackupMembers.HistoryID = epaxos.NewHistoryID(time.Duration(now.Add(test.backupBegan).UnixNano()), 0, 0)
		for i, offset := range test.offsets {
			s[fmt.Sprint(i)] = &Description{ClockOffset: offset}
		}
		got, err := g.agreedTime(s, s.addrs())
		if test.wantErr != "" {
			require.ErrorContains(t, err, test.wantErr, name)
			continue
		}
		require.NoError(t, err, name)
		require.Equal(t, now.Add(test.want), got, name)
	}
}
