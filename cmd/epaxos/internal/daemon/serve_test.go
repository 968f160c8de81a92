package daemon

import (
	"io/fs"
	"log/slog"
	"strings"
	"testing"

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

func TestMachineMemory(t *testing.T) {
	const meminfo = "MemTotal:       16384 kB\nMemFree:  1 kB\n"
	const v2, v1 = "/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"
	for _, c := range []struct {
		name  string
		files map[string]string
		want  int64
	}{
		{"no file", nil, 0},
		{"machine", map[string]string{"/proc/meminfo": meminfo}, 16 << 20},
		{"no limit", map[string]string{"/proc/meminfo": meminfo, v2: "max\n"}, 16 << 20},
		{"limit", map[string]string{"/proc/meminfo": meminfo, v2: "1048576\n"}, 1 << 20},
		{"limit above", map[string]string{"/proc/meminfo": meminfo, v2: "104857600\n"}, 16 << 20},
		{"version 1", map[string]string{v1: "2097152\n"}, 2 << 20},
		{"malformed", map[string]string{"/proc/meminfo": "MemTotal: lots kB", v2: "-1"}, 0},
		{"overflow", map[string]string{"/proc/meminfo": "MemTotal: 9223372036854775807 kB"}, 0},
	} {
		got := machineMemory(func(name string) ([]byte, error) {
			content, found := c.files[name]
			if !found {
				return nil, fs.ErrNotExist
			}
			return []byte(content), nil
		})
		if got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
	if WithAdvice(fs.ErrExist) != fs.ErrExist {
		t.Error("an error without advice stays itself")
	}
}
