package daemon

import (
	"io/fs"
	"log/slog"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/config"
)

func TestLogger(t *testing.T) {
	for format, want := range map[string]string{"text": "level=WARN msg=now", "json": `"level":"WARN","msg":"now"`} {
		var out strings.Builder
		log := newLogger(&cli.Env{Stderr: &out}, config.Log{Level: slog.LevelWarn, Format: format})
		log.Info("never")
		log.Warn("now")
		if got := out.String(); !strings.Contains(got, want) || strings.Contains(got, "never") {
			t.Errorf("%s: %s", format, got)
		}
	}
}

func TestSmallestLimit(t *testing.T) {
	unknown := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	for _, c := range []struct {
		name            string
		machine, cgroup memlimit.Provider
		want            uint64
	}{
		{"nothing is known", unknown, unknown, 0},
		{"no control group", memlimit.Limit(16), unknown, 16},
		{"smaller control group", memlimit.Limit(16), memlimit.Limit(1), 1},
		{"larger control group", memlimit.Limit(16), memlimit.Limit(100), 16},
	} {
		if got := smallestLimit(c.machine, c.cgroup); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}

func TestUnknownErrorsGetNoAdvice(t *testing.T) {
	if WithAdvice(fs.ErrExist) != fs.ErrExist {
		t.Error("an error without advice stays itself")
	}
}
