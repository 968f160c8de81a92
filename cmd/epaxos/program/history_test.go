package program

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestHistoryAndUndoCommands(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	hint := ""
	for _, step := range []struct {
		args string
		code int
		says string // a regular expression
	}{
		{"put a/1 one --ttl 2h30m", cli.ExitOK, "ok"},
		{"put a/2 " + strings.Repeat("x", 61), cli.ExitOK, "ok"},
		{"put a/3 three", cli.ExitOK, "ok"},
		{"del --prefix a/", cli.ExitOK, `to take this back: epaxos undo --prefix a/ --since \S+ --sender \w{16}/1$`},
		{"put a/3 new", cli.ExitOK, "ok"},
		{"put a/4 new", cli.ExitOK, "ok"},
		{"history a/1", cli.ExitOK, `^\S+Z admin 1\.\d+\.0 put a/1 1 - one put \S+ - \S+Z admin \S+ delete a/1 2 one - del-range \S+ -$`},
		{"history a/2 --only-deletes --since 1h", cli.ExitOK, `^\S+ admin \S+ delete a/2 2 "x{40}"... \(61 bytes\) - del-range \S+ -$`},
		{"history --prefix a/ --command put -o json", cli.ExitOK, `^(\S+"command":"put","sender":"\w{16}/1"\S+ ?){5}$`},
		{"history a/1 --sender bob", cli.ExitUsage, `"bob" is no sender`},
		{"history a/1 -o json --user admin", cli.ExitOK, `"old":{"value":"one","version":1,"expires":"2`},
		{"history --prefix= --user bob", cli.ExitOK, `^$`},
		{"history --prefix= --until 1h", cli.ExitOK, `^$`},
		{"HINT --yes", cli.ExitFailed, `^ACTION KEY EARLIER CURRENT REASON conflict a/3 three new admin changed it again at \S+, with put .* 0 written, 2 to restore.* add --partial`},
		{"HINT --partial", cli.ExitOK, "restore a/1 one - restore a/2 .* add --yes"},
		{"HINT --partial -o json", cli.ExitOK, `"key":"a/3","action":"conflict".*"earlier":{"value":"three".*"current":{"value":"new"`},
		{"HINT --build 5f1c09be77a2", cli.ExitFailed, "no change is selected"},
		{"HINT --build v2", cli.ExitUsage, `"v2" is no build`},
		{"get a/1", cli.ExitFailed, "not found"},
		{"HINT --partial --yes", cli.ExitFailed, "2 written, 0 to restore, 0 to delete, 0 already undone, 0 skipped, 1 in conflict"},
		{"HINT --partial --yes -o json", cli.ExitFailed, `"written": 0, .*"done":2`},
		{"get a/1", cli.ExitOK, "a/1 expires in 2h"},
		{"range --prefix a/ --count-only", cli.ExitOK, "4 keys"},
		{"undo a/4 --since 1h --yes", cli.ExitOK, "1 written"},
		{"get a/4", cli.ExitFailed, "not found"},
		{"add n --by 7", cli.ExitOK, "ok"},
		{"add n --by 2 --request once", cli.ExitOK, "ok"},
		{"history n", cli.ExitOK, `\+2 add \w{16}/key -$`},
		{"undo n --since 1h", cli.ExitOK, `delete n \(add -9\) 9 0 written`},
		{"put q/waiting/00010101T000000.000Z/0000/1 job", cli.ExitOK, "ok"},
		{"undo --prefix q/ --since 1h --keep-jobs --yes", cli.ExitOK, `keep q/waiting/\S+ - job .* 0 in conflict, 1 kept for jobs`},
		{"undo a/4 --since 1h --request 9.9.9", cli.ExitFailed, "no change is selected"},
		{"undo --prefix= --since 1h --partial --yes", cli.ExitUsage, "add --all"},
		{"undo a/1 --all --since 1h --yes", cli.ExitUsage, "--all requires --prefix"},
		{"del --prefix= --all", cli.ExitOK, "to take this back: epaxos undo --prefix '' --all --since"},
		{"undo --prefix= --all --only-deletes --since 1h --partial", cli.ExitOK, "conflict a/3 three - .* restore a/1"},
		{"HINT", cli.ExitOK, "restore a/3 new -"},
		{"undo a/4", cli.ExitUsage, "since"},
		{"undo --since 1h", cli.ExitUsage, "either a key or --prefix"},
		{"history a --since 13:30", cli.ExitUsage, "write a time with its zone"},
		{"history a --since 1h --until 2h", cli.ExitUsage, "is before --since"},
		{"purge-history a/1", cli.ExitUsage, "add --yes"},
		{"purge-history --yes", cli.ExitUsage, "or give --all"},
		{"purge-history a/1 --all --yes", cli.ExitUsage, "--all cannot be used with"},
		{"purge-history --delete --all --yes", cli.ExitUsage, "--all cannot be used with"},
		{"purge-history --prefix= --yes", cli.ExitUsage, "--prefix is empty"},
		{"purge-history --prefix a/ --queue mail --yes", cli.ExitUsage, "names no jobs"},
		{"purge-history --queue sms --queue mail --id 1 --yes", cli.ExitUsage, "names no jobs"},
		{"purge-history --id 1 --yes", cli.ExitUsage, "put --queue before it"},
		{"put mail/failed/20300131T091500.000Z/0010/a/3 x", cli.ExitOK, ""},
		{"purge-history --delete b --queue mail --id a/3 --yes", cli.ExitOK, "^1 key deleted"},
		{"history --prefix mail/", cli.ExitOK, `^gap \S+Z \S+Z$`},
		{"purge-history a/2 --yes", cli.ExitOK, "all voters"},
		{"history a/2", cli.ExitOK, `^gap \S+Z \S+Z$`},
		{"history a/3", cli.ExitOK, "put a/3 1 - three"},
		{"purge-history --prefix a/3 --yes", cli.ExitOK, "all voters"},
		{"history a/3", cli.ExitOK, `^gap \S+Z \S+Z$`},
		{"purge-history --all --yes", cli.ExitOK, "all voters"},
		{"history a/1", cli.ExitOK, `^gap - \S+Z$`},
		{"undo a/1 --since 1h --yes", cli.ExitFailed, "nothing was changed: the history has a gap"},
	} {
		e := runCommand(t.Context(), "", vars, strings.Fields(strings.Replace(step.args, "HINT", hint, 1))...)
		require.Equal(t, step.code, e.exitCode, "epaxos %s: %+v", step.args, e)
		require.Regexp(t, step.says, collapseSpaces(e.stdout+e.stderr), "epaxos %s", step.args)
		if _, command, found := strings.Cut(e.stderr, "to take this back: epaxos "); found {
			hint = strings.Replace(command, "--prefix ''", "--prefix=", 1)
		}
	}
}

// An upgrade waits for "epaxos check", so a short journal must not fail it.
func TestCheckWarnsAboutAShortJournal(t *testing.T) {
	t.Parallel()
	cluster := servertest.NewCluster(t, 1)
	cluster.Configure = func(c *server.Config) { c.Journal.Bytes = 1000 }
	cluster.StartAll()
	require.Zero(t, runCommand(t.Context(), "", nil, "put", "a", strings.Repeat("x", 1000), "--profile", cluster.Profile).exitCode)
	awaitOutput(t, "journal warning watches, history and undo only reach back", "check", "--profile", cluster.Profile)
}
