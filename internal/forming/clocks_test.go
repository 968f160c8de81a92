package forming

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestOneWrongClockDoesNotDateALineage(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for name, test := range map[string]struct {
		offsets []time.Duration // of the replicas
		want    time.Duration
		wantErr string
	}{
		"a replica is ahead":    {offsets: []time.Duration{0, time.Hour, 0}},
		"a replica is behind":   {offsets: []time.Duration{0, -time.Hour, 0}},
		"the command is behind": {offsets: []time.Duration{time.Hour, time.Hour}, want: time.Hour},
		"one against one":       {offsets: []time.Duration{time.Hour}, wantErr: "clocks differ"},
	} {
		g, s := Goal{Now: func() time.Time { return now }}, Survey{}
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

func TestBackupOfALineageFromTheFutureCanBeRestored(t *testing.T) {
	m := newModel(t, 1, 3)
	g := m.goal("backup")
	g.BackupMembers.LineageID = epaxos.NewLineageID(time.Duration(time.Now().AddDate(0, 1, 0).UnixNano()), 0, 0)
	g.NewLineage = func(now time.Time, after epaxos.LineageID) epaxos.LineageID {
		return epaxos.NewLineageID(time.Duration(now.UnixNano()), after, 0)
	}
	require.NoError(t, m.finish(g))
	require.Greater(t, m.activated[0].lineage().VersionFloor(), g.BackupMembers.LineageID.VersionFloor()+1<<32)
}

// Another lineage may have used higher versions between the two commands.
func TestRepeatedRestoreDrawsANewLineage(t *testing.T) {
	m := newModel(t, 1, 3)
	interrupted, err := m.goal("backup").next(m.survey())
	require.NoError(t, err)
	for _, r := range m.machines {
		m.deliver(r, interrupted)
	}
	require.NoError(t, m.finish(m.goal("backup")))
	require.Greater(t, m.activated[0].lineage(), interrupted.plan.lineage())
}
