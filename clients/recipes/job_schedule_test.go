package recipes_test

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/clients/recipes"
)

// In Berlin, the clocks go from 02:00 to 03:00 on 2030-03-31, and from 03:00 to 02:00 on 2030-10-27, both at 01:00 UTC.
func TestScheduleWhenTheClocksChange(t *testing.T) {
	for _, test := range []struct{ cron, now, begin, next string }{
		{"0 3 * * *", "01-31 12:00", "01-31 02:00", "02-01 02:00"},
		{"0 3 * * *", "07-01 01:00", "07-01 01:00", "07-02 01:00"},
		{"0 3 * * *", "03-30 12:00", "03-30 02:00", "03-31 01:00"},
		{"0 3 * * *", "10-27 01:30", "10-26 01:00", "10-27 02:00"},
		{"30 2 * * *", "03-31 00:59", "03-30 01:30", "03-31 01:00"},
		{"30 2 * * *", "03-31 01:00", "03-31 01:00", "04-01 00:30"},
		{"30 2 * * *", "10-27 01:10", "10-27 00:30", "10-28 01:30"},
		{"*/15 * * * *", "03-31 01:00", "03-31 01:00", "03-31 01:15"},
		{"*/15 * * * *", "10-27 01:20", "10-27 00:45", "10-27 02:00"},
		{"0 0 13 * FRI", "01-12 00:00", "01-10 23:00", "01-12 23:00"},
		{"@monthly", "04-15 00:00", "03-31 22:00", "04-30 22:00"},
	} {
		schedule, err := recipes.ParseSchedule(test.cron, "Europe/Berlin")
		require.NoError(t, err)
		now, err := time.Parse("2006-01-02 15:04", "2030-"+test.now)
		require.NoError(t, err)
		begin, next := schedule.Period(now)
		require.Equal(t, []string{test.begin, test.next}, []string{begin.Format("01-02 15:04"), next.Format("01-02 15:04")}, test)
	}
}

// checkPeriod checks that all processes agree on the period around a moment, whenever they ask.
func checkPeriod(t require.TestingT, schedule *recipes.Schedule, now time.Time) {
	begin, next := schedule.Period(now)
	require.True(t, !begin.IsZero() && !begin.After(now) && next.After(now), "%v to %v", begin, next)
	for _, within := range []time.Time{begin, next.Add(-time.Millisecond)} {
		sameBegin, sameNext := schedule.Period(within)
		require.Equal(t, []time.Time{begin, next}, []time.Time{sameBegin, sameNext}, "at %v", within)
	}
	following, _ := schedule.Period(next)
	require.Equal(t, next, following)
}

func TestPeriodsOfAScheduleFollowEachOther(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		field := func(values ...string) string { return rapid.SampledFrom(values).Draw(t, "field") + " " }
		cron := field("*", "0", "*/20", "59") + field("*", "0", "2", "1-3", "23") + field("*", "*", "1", "29") +
			field("*", "*", "2", "3,10") + field("*", "*", "SUN", "1-5")
		name := rapid.SampledFrom([]string{"Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Pacific/Apia"}).Draw(t, "zone")
		schedule, err := recipes.ParseSchedule(cron, name)
		require.NoError(t, err)
		zone, err := time.LoadLocation(name)
		require.NoError(t, err)
		change, _ := time.Unix(rapid.Int64Range(1.2e9, 4.2e9).Draw(t, "time"), 0).In(zone).ZoneBounds()
		checkPeriod(t, schedule, change.Add(time.Duration(rapid.IntRange(-7200, 7200).Draw(t, "distance"))*time.Second))
	})
}

func FuzzParseSchedule(f *testing.F) {
	for _, cron := range []string{"0 3 * * *", "@daily", "0 0 29 2 *", "*/7 22-2 ? JAN-MAR 7"} {
		f.Add(cron)
	}
	f.Fuzz(func(t *testing.T, cron string) {
		if schedule, err := recipes.ParseSchedule(cron, "Europe/Berlin"); err == nil {
			checkPeriod(t, schedule, time.Date(2100, time.March, 28, 1, 0, 0, 0, time.UTC))
		}
	})
}

func TestMistakesInSchedulesAreRefused(t *testing.T) {
	for _, test := range [][3]string{
		{"0 3 * * *", "", "name of a time zone"}, {"0 3 * * *", "Local", "name of a time zone"},
		{"0 3 * * *", "Berlin", "unknown time zone"}, {"0 0 3 * * *", "UTC", "5 fields"}, {"", "UTC", "empty"},
		{"TZ=UTC 0 3 * * *", "UTC", "separately"}, {"@every 1h", "UTC", "use a period"}, {"0 0 30 2 *", "UTC", "no day"},
	} {
		_, err := recipes.ParseSchedule(test[0], test[1])
		require.ErrorContains(t, err, test[2])
	}
}
