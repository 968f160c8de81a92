package certwatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEachWarningIsReportedWhenItBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := make(chan struct{})
		results := [][]string{{"known"}, {"known", "expires"}, {"expires"}, nil, {"known"}}
		var reported []string
		WarnUntilDone(done, func() (_ time.Time, warnings []string) {
			warnings, results = results[0], results[1:]
			if len(results) == 0 {
				close(done)
			}
			return time.Time{}, warnings
		}, []string{"known"}, func(warning string) { reported = append(reported, warning) })
		require.Equal(t, []string{"expires", "known"}, reported)
	})
}
