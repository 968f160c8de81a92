package main

import (
	"strings"
	"testing"
)

func TestExpireCommand(t *testing.T) {
	vars := map[string]string{profileEnv: startReplicas(t, 1)}
	for _, step := range []struct {
		args string
		code int
		says string
	}{
		{"put a 1 --ttl 2h30m", exitOK, "a ok"},
		{"cas a 2 --expect 1 --keep-ttl", exitOK, "a ok"},
		{"get a", exitOK, "a expires in 2h"},
		{"expire a never", exitOK, "a ok"},
		{"get a", exitOK, "a ok 2"},
		{"add a --ttl 3h30m", exitOK, "a ok"},
		{"get a", exitOK, "a expires in 3h"},
		{"expire a 4h30m", exitOK, "a ok"},
		{"get a -o json", exitOK, `"expires": "2`},
		{"expire b 1s", exitFailed, "b not found"},
		{"expire a 30", exitUsage, "such as 30s"},
		{"put a 1 --ttl 0s", exitUsage, "at least 1ms"},
	} {
		e := invoke(t.Context(), "", vars, strings.Fields(step.args)...)
		if e.code != step.code || !strings.Contains(collapseSpaces(e.out+e.err), step.says) {
			t.Fatalf("epaxos %s: %+v, want code %d and %q", step.args, e, step.code, step.says)
		}
	}
}
