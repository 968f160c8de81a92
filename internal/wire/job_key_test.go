package wire

import (
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestJobKeyKeepsItsParts(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := JobKey{
			Queue:    rapid.SampledFrom([]string{"q", "/", "a/failed", "a/waiting", "a/waiting/", "\xff\n"}).Draw(t, "queue"),
			Folder:   rapid.SampledFrom([]string{JobsWaiting, JobsFailed}).Draw(t, "folder"),
			Time:     time.UnixMilli(rapid.Int64Range(time.Time{}.UnixMilli(), JobTimeMax.UnixMilli()).Draw(t, "time")).UTC(),
			Attempts: rapid.IntRange(0, 9999).Draw(t, "attempts"),
			ID:       rapid.SampledFrom([]string{"7", "/", "\x00", "q/failed/20300131T090030.000Z/0001/7"}).Draw(t, "id"),
		}
		got, isJob := ParseJobKey(want.String())
		require.True(t, isJob)
		require.Equal(t, want, got)
	})
}

// The expression is a second definition of the keys of jobs.
func FuzzParseJobKey(f *testing.F) {
	pattern := regexp.MustCompile(`^(?s)(.+?)(/waiting/|/failed/)(\d{8}T\d{6}\.\d{3}Z)/(\d{4})/(.+)$`)
	for _, key := range []string{
		"mail/waiting/20300131T090030.000Z/0001/17", "mail/waiting/failed/00010101T000000.000Z/0000/\n",
		"/waiting/20300131T090030.000Z/0001/17", "mail/waiting/20300131T090030.000Z/0001/", "mail/waiting/1",
		"mail/failed/20301331T090030.000Z/0001/17", "mail/failed/20300131T090030,000Z/0001/17",
	} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		got, isJob := ParseJobKey(key)
		parts := pattern.FindStringSubmatch(key)
		if parts == nil {
			require.False(t, isJob)
			return
		}
		_, err := time.Parse(jobTimeLayout, parts[3])
		require.Equal(t, err == nil, isJob)
		if isJob {
			require.Equal(t, []string{parts[1], parts[2], parts[5]}, []string{got.Queue, got.Folder, got.ID})
		}
	})
}
