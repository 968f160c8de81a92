package compat

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var redisSource = flag.String("redis-source", "", "directory with the source of Redis 7.0, for its test suite")

// TestRedisSuite runs the tests of Redis itself, except for those in testdata/redis-skip.txt and those that Redis has
// marked as depending on its internals.
func TestRedisSuite(t *testing.T) {
	if *redisSource == "" {
		t.Skip("use -redis-source")
	}
	skip, err := filepath.Abs("testdata/redis-skip.txt")
	check(t, err)
	dir := t.TempDir()
	check(t, os.CopyFS(filepath.Join(dir, "tests"), os.DirFS(filepath.Join(*redisSource, "tests"))))
	t.Chdir(dir)
	// Patch the use of FUNCTION out of the suite. It has no option for servers without FUNCTION, and would run each script
	// as a function too.
	for _, edit := range [][3]string{
		{"tests/support/server.tcl", "r function flush", ""},
		{"tests/unit/scripting.tcl", "foreach is_eval {0 1}", "foreach is_eval {1}"},
	} {
		text, err := os.ReadFile(edit[0])
		check(t, err)
		check(t, os.WriteFile(edit[0], []byte(strings.ReplaceAll(string(text), edit[1], edit[2])), 0o600))
	}
	for _, unit := range []string{"type/string", "type/incr", "expire", "multi", "scripting"} {
		t.Run(filepath.Base(unit), func(t *testing.T) {
			addr := serveRedis(t, startCluster(t))
			t.Setenv("TERM", "dumb")
			output := run(t, "tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1", "--port", portOf(addr),
				"--single", "unit/"+unit, "--skipfile", skip, "--durable", "--ignore-encoding",
				"--tags", "-needs:debug -needs:repl -needs:config-maxmemory")
			t.Logf("%d passed, %d skipped by name, %d tests or groups skipped by tag",
				strings.Count(output, "[ok]"), strings.Count(output, "[skip]"), strings.Count(output, "[ignore]"))
		})
	}
}
