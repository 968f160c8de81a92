package program

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
)

// parseOnly returns the error of a command line. Its command does nothing.
func parseOnly(t *testing.T, args ...string) error {
	root := rootCommand(&cli.Env{})
	cmd, _, err := root.Find(args)
	require.NoError(t, err)
	require.NotNil(t, cmd.Args, "%s would accept any arguments", cmd.CommandPath())
	cmd.Args, cmd.PreRun, cmd.RunE = cobra.ArbitraryArgs, nil, func(*cobra.Command, []string) error { return nil }
	cmd.PreRunE = func(*cobra.Command, []string) error { return &cli.ExitError{} } // before the required flags are checked
	_, err = cli.Execute(t.Context(), root, args)
	return err
}

// TestEveryFlagIsObeyedOrRefused gives each flag of each command an empty value, two values, and odd numbers. The
// exceptions are listed, so that a new one is a decision.
func TestEveryFlagIsObeyedOrRefused(t *testing.T) {
	t.Parallel()
	var empty, repeated, negative []string
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		path := strings.Fields(cmd.CommandPath())[1:]
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			accepts := func(values ...string) bool {
				args := slices.Clone(path)
				for _, value := range values {
					args = append(args, "--"+f.Name+"="+value)
				}
				return parseOnly(t, args...) == nil
			}
			if slices.Contains(cli.SourceFlagNames, f.Name) && cmd.Name() != "get" || len(path) == 2 && path[0] == "experiment" &&
				cmd.Name() != "conflict-rate" && cmd.Parent().Commands()[0].Flags().Lookup(f.Name) != nil {
				return // other commands define it with the same code
			}
			if accepts("") {
				empty = append(empty, strings.Join(path, " ")+" --"+f.Name)
			}
			two := map[string][]string{"bool": {"true", "false"}, "duration": {"2s", "3s"}}[f.Value.Type()]
			if two == nil {
				two = []string{"20", "30"}
			}
			if accepts(two...) {
				repeated = append(repeated, f.Name)
			}
			if regexp.MustCompile(`^(u?int|float)`).MatchString(f.Value.Type()) {
				require.True(t, accepts("20", "20"), f.Name)
				require.False(t, accepts("NaN") || f.Value.Type() != "float64" && accepts("020"), f.Name)
				if accepts("-20") {
					negative = append(negative, f.Name)
				}
			}
		})
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	walk(rootCommand(&cli.Env{}))
	require.ElementsMatch(t, []string{
		"access add --read", "access add --write", "cas --expect", "del --prefix", "export --prefix", "import --prefix",
		"range --prefix", "watch --prefix", "shell --history", "serve --http", "serve --redis", "serve --join",
		"serve --admin-os-users", "history --prefix", "usage --prefix", "usage --separator", "undo --prefix",
	}, empty)
	slices.Sort(repeated)
	require.Equal(t, []string{
		"addr", "admin-os-users", "at", "client-sites", "consul-datacenters", "dir", "endpoint", "endpoints", "job-queues", "join",
		"journal-exclude", "name", "os-users", "prefix", "read", "replica", "sites", "user", "write",
	}, slices.Compact(repeated))
	require.Equal(t, []string{"by", "by"}, negative)
}

// TestContradictionsAreRefused has no cluster, so each refusal comes before any effect. Two quotes are an empty word.
func TestContradictionsAreRefused(t *testing.T) {
	for args, says := range map[string]string{
		"put a 1 --lease ''":                                   "--lease",
		"put a 1 --request ''":                                 "--request is empty",
		"put a 1 --profile ''":                                 "--profile is empty",
		"put a 1 --endpoint ,":                                 "--endpoint is empty",
		"put a 1 --ttl 1s --ttl 1h":                            `--ttl is given twice, as "1s" and as "1h"`,
		"watch --prefix a --prefix b":                          "--prefix is given twice",
		"get a -o json --output raw":                           "--output is given twice",
		"cas a 1 --expect 0 --expect 2":                        "--expect is given twice",
		"cas a 1 --version 010":                                "without leading zeros",
		"explain ''":                                           "the first argument is empty",
		"snapshot save ''":                                     "the first argument is empty",
		"watch ''":                                             "the key is empty",
		"del a --all":                                          "--all requires --prefix",
		"lock a --":                                            "no command follows",
		"lock a --wait -1s":                                    "must not be negative",
		"elect a --observe --wait 1s":                          "--wait cannot be used with --observe",
		"export --backup b --profile p":                        "--profile cannot be used with --backup",
		"export --backup b -o table":                           "must be json",
		"snapshot verify b -o xml":                             "must be table or json",
		"access delete ann":                                    `unknown command "delete"`,
		"certificate isue":                                     `unknown command "isue"`,
		"access add ann --admin=false":                         "use either --read, --write, --call and --backup, or --admin",
		"access add ann --admin --read a/":                     "use either --read, --write, --call and --backup, or --admin",
		"access add ann --write a/ --quota 0":                  "must be above 0",
		"form --confirm-users":                                 "requires --restore",
		"init --dir d --base-port 0":                           "must be at least 1",
		"member add a --learner --f 1":                         "--f only applies to a new voter",
		"member replace a --force":                             "unknown flag",
		"agent --http ''":                                      "--http is empty",
		"agent --http 127.0.0.1:0 --password-file ''":          "--password-file is empty",
		"serve --dev --dir ''":                                 "--dir is empty",
		"slow --limit -1":                                      "must not be negative",
		"bench --zipf 1 --uniform":                             "either --zipf or --uniform",
		"bench --keys 5":                                       "--keys requires",
		"bench --value 1":                                      "must be at least 16",
		"bench --load closed:1 --connections 2":                "--load has fewer clients",
		"experiment loss --conflicts 0,50":                     "loss takes one percentage",
		"experiment conflict-rate --keys 5":                    "--keys requires --zipf",
		"experiment conflict-rate --epaxos-fast-path-wait -1s": "must not be negative",
	} {
		words := strings.Split(strings.ReplaceAll(args, "''", ""), " ")
		got := runCommand(t.Context(), "", map[string]string{cli.ProfileEnv: "does-not-matter.yaml"}, words...)
		if got.exitCode != cli.ExitUsage || !strings.Contains(got.stderr, says) || got.stdout != "" {
			t.Errorf("%s: %+v, want code 2 and %q", args, got, says)
		}
	}
}

func TestFlagsApplyToEveryFormatAndStep(t *testing.T) {
	t.Parallel()
	epaxos := expecting(t, map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)})
	var keys strings.Builder
	for i := range 5000 { // more than one step deletes
		fmt.Fprintf(&keys, `{"key":"k/%d","value":""}`, i)
	}
	epaxos(0, "5000 keys written", keys.String(), "import -")
	session := strings.TrimSpace(epaxos(0, "", "", "session open -o raw"))
	epaxos(1, "keys are left", "", "del --prefix k/ --request "+session+"/1")
	epaxos(0, "deleted", "", "del --prefix k/")

	slowest := func(flags string) (micros []int64) {
		var lists []struct{ Commands []clients.CommandInfo }
		require.NoError(t, json.Unmarshal([]byte(epaxos(0, "", "", "slow -o json "+flags)), &lists))
		for _, command := range lists[0].Commands {
			micros = append(micros, command.Micros)
		}
		return micros
	}
	require.Greater(t, len(slowest("--limit 0")), 2)
	require.Len(t, slowest("--limit 2"), 2)

	require.True(t, json.Valid([]byte(epaxos(0, `"name": "ann"`, "", "access add ann --read a/ -o json"))))
}
