package server

import (
	"strings"
	"testing"
)

func TestShortenKey(t *testing.T) {
	for key, want := range map[string]string{
		"short":                           "short",
		"a" + strings.Repeat("é", 1000):   "a" + strings.Repeat("é", 23) + "…",
		strings.Repeat("\xff", 1000):      strings.Repeat(`\xff`, 12) + "…",
		strings.Repeat("é", 100) + "\xff": strings.Repeat("é", 24) + "…",
	} {
		if got := shortenKey(key); got != want {
			t.Errorf("%.20q becomes %q, want %q", key, got, want)
		}
	}
}
