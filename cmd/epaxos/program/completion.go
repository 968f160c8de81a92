package program

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/prompt"
)

const completionHelp = `Prints a script that completes commands, flags and their values when you press Tab. Keys
and replicas are completed, too, if EPAXOS_PROFILE is set. How to load it:

  bash        source <(epaxos completion bash)                          in ~/.bashrc; requires bash-completion
  zsh         source <(epaxos completion zsh)                           in ~/.zshrc, after compinit
  fish        epaxos completion fish > ~/.config/fish/completions/epaxos.fish
  powershell  epaxos completion powershell | Out-String | Invoke-Expression`

func completionCommand(env *cli.Env) *cobra.Command {
	shells := []string{"bash", "zsh", "fish", "powershell"}
	return &cobra.Command{
		Use: "completion " + strings.Join(shells, "|"), Short: "Print a completion script for your shell",
		Long: completionHelp, ValidArgs: shells, DisableFlagsInUseLine: true,
		Args: cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			err := fmt.Errorf("unsupported shell %s", args[0])
			switch root := cmd.Root(); args[0] {
			case "bash":
				err = root.GenBashCompletionV2(env.Stdout, true)
			case "zsh":
				err = root.GenZshCompletion(env.Stdout)
			case "fish":
				err = root.GenFishCompletion(env.Stdout, true)
			case "powershell":
				err = root.GenPowerShellCompletionWithDesc(env.Stdout)
			}
			if err != nil {
				return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("write the script: %w", err)}
			}
			return nil
		},
	}
}

// completer returns the completions for an argument or flag value.
type completer func(req *completionRequest, prefix string) ([]cobra.Completion, cobra.ShellCompDirective)

// argumentCompleters contains the completions for arguments, by their names in the usage line. The name
// of the command may precede that of the argument.
var argumentCompleters = map[string]completer{
	"KEY": completeKeys, "KEY...": completeKeys, "FROM": completeKeys, "TO": completeKeys, "PREFIX": completeKeys,
	"ID": completeReplicaIDs, "REPLICA": completeReplicaIDs,
	"remove NAME": completeMemberNames, "replace NAME": completeMemberNames, "promote NAME": completeMemberNames,
	"update NAME": completeMemberNames,
	"FILE":        completeFiles, "DIR": completeDirs,
	"SETTING": completeWords(settingNames()...), "COMMAND": completeTypedCommands,
}

// flagCompleters contains the completions for flag values, by the names of the flags.
var flagCompleters = map[string]completer{
	"profile": completeFiles, "config": completeFiles, "history": completeFiles,
	"tls-ca": completeFiles, "tls-cert": completeFiles, "tls-key": completeFiles,
	"file": completeFiles, "json": completeFiles, "trace": completeFiles, "restore": completeFiles,
	"backup": completeFiles, "format": completeWords("epaxos", "etcd", "consul"),
	"dir": completeDirs, "out": completeDirs, "cluster-dir": completeDirs,
	"endpoint": completeEndpoints, "output": completeFormats, "replica": completeReplicaIDs, "prefix": completeKeys,
	"consistency": completeWords("linearizable\tevery write acknowledged before",
		"session\teverything covered by --token", "stale\tthe state of the nearest replica"),
	"at":        completeVoters,
	"log-level": completeWords("debug", "info", "warn", "error"), "log-format": completeWords("text", "json"),
}

// registerCompletions registers completions for the arguments and flags of all commands.
func registerCompletions(env *cli.Env, cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		registerCompletions(env, sub)
	}
	if cmd.ValidArgsFunction == nil && len(cmd.ValidArgs) == 0 && !cmd.HasSubCommands() {
		placeholders := placeholdersOf(cmd)
		cmd.ValidArgsFunction = func(
			cmd *cobra.Command, args []string, prefix string,
		) ([]cobra.Completion, cobra.ShellCompDirective) {
			if len(args) >= len(placeholders) {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			completer := argumentCompleters[cmd.Name()+" "+placeholders[len(args)]]
			if completer == nil {
				completer = argumentCompleters[placeholders[len(args)]]
			}
			return completer.complete(&completionRequest{env, cmd}, prefix)
		}
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		completer := flagCompleters[f.Name]
		_ = cmd.RegisterFlagCompletionFunc(f.Name, // cannot fail: the flag exists and has no completer yet
			func(cmd *cobra.Command, _ []string, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
				return completer.complete(&completionRequest{env, cmd}, prefix)
			})
	})
}

// complete returns the completions that begin with the prefix, because not every shell filters them. c may be nil.
func (c completer) complete(req *completionRequest, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if c == nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	all, directive := c(req, prefix)
	return slices.DeleteFunc(slices.Clone(all), func(word cobra.Completion) bool {
		return !strings.HasPrefix(word, prefix)
	}), directive
}

// placeholdersOf lists the placeholders of a usage line, in order, such as FROM and TO of "range [FROM [TO]]".
func placeholdersOf(cmd *cobra.Command) []string {
	var placeholders []string
	for _, word := range strings.Fields(cmd.Use)[1:] {
		word = strings.Trim(word, "[]…")
		if word == "|" || strings.HasPrefix(word, "-") {
			break
		}
		placeholders = append(placeholders, word)
	}
	return placeholders
}

// completionRequest gives a completer the environment and the command that is being completed, with its flags.
type completionRequest struct {
	env *cli.Env
	cmd *cobra.Command
}

// clientFlags returns the connection flags of the line. Those that the command does not have are empty.
func (req *completionRequest) clientFlags() *cli.ClientFlags {
	c := &cli.ClientFlags{
		Env: req.env, Formats: []string{cli.FormatTable}, Output: cli.FormatTable, Timeout: req.env.CompletionTimeout,
	}
	flags := req.cmd.Flags()
	for name, value := range map[string]*string{
		"profile": &c.Profile, "tls-ca": &c.CA, "tls-cert": &c.Cert, "tls-key": &c.Key,
	} {
		*value, _ = flags.GetString(name)
	}
	c.Endpoints, _ = flags.GetStringArray("endpoint")
	return c
}

// withClient calls f with a client, provided that it can connect in time. Errors are ignored, because nothing must be
// printed for completions.
func (req *completionRequest) withClient(f func(context.Context, *clients.Client)) {
	_ = req.clientFlags().WithClient(req.cmd.Context(), func(ctx context.Context, client *clients.Client) error {
		f(ctx, client)
		return nil
	})
}

// Limits for completing keys.
const (
	keyCompletionsMax = 100
	keyPagesMax       = 16
	keysPerPage       = 64
)

// safeInShells reports whether a word can be used without quotes in all shells. The completion scripts do not escape
// the words that they insert (github.com/spf13/cobra issues 2334 and 2485), so "$(reboot)" would be executed if there
// is a key with this name.
func safeInShells(word string) bool {
	return !strings.HasPrefix(word, "-") && !strings.ContainsFunc(word, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("/._-:+@", r)
	})
}

// completeKeys completes keys in the same way as paths in a file system, up to the next slash. We use stale reads,
// because they don't need a round trip between regions.
func completeKeys(req *completionRequest, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var found []cobra.Completion
	directive := cobra.ShellCompDirectiveNoFileComp
	req.withClient(func(ctx context.Context, client *clients.Client) {
		span := clients.Prefix(prefix)
		for range keyPagesMax {
			page, err := client.Range(ctx, span, clients.KeysOnly(), clients.Limit(keysPerPage), clients.Stale)
			if err != nil {
				return
			}
			span.From = page.Next
			dir := ""
			for _, pair := range page.Pairs {
				if dir != "" && strings.HasPrefix(pair.Key, dir) {
					continue
				}
				name := pair.Key
				if slash := strings.IndexByte(name[len(prefix):], '/'); slash >= 0 {
					name = name[:len(prefix)+slash+1]
				}
				if !safeInShells(name) {
					continue
				}
				dir = ""
				if strings.HasSuffix(name, "/") {
					dir, directive = name, directive|cobra.ShellCompDirectiveNoSpace
				}
				found = append(found, name)
			}
			if len(found) >= keyCompletionsMax || !page.More() {
				return
			}
			if dir != "" {
				span.From = clients.Prefix(dir).End
				if span.From == "" {
					return
				}
			}
		}
	})
	return found[:min(len(found), keyCompletionsMax)], directive
}

// completeReplicaIDs completes the IDs of the members.
func completeReplicaIDs(req *completionRequest, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var found []cobra.Completion
	req.withClient(func(ctx context.Context, client *clients.Client) {
		all, _, err := cli.FetchStatusesAndNewest(ctx, client)
		if err != nil {
			return
		}
		for _, one := range all {
			about := strings.TrimSpace(one.Name + " " + one.Addr)
			found = append(found, cobra.CompletionWithDesc(strconv.FormatUint(uint64(one.Replica), 10), cli.Sanitize(about)))
		}
	})
	return found, cobra.ShellCompDirectiveNoFileComp
}

// completeMemberNames completes the names of the members.
func completeMemberNames(req *completionRequest, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var found []cobra.Completion
	req.withClient(func(ctx context.Context, client *clients.Client) {
		if status, err := cli.FetchStatus(ctx, client, 0); err == nil {
			for _, m := range slices.Concat(status.Members.Voters, status.Members.Learners) {
				found = append(found, cobra.CompletionWithDesc(cli.Sanitize(m.Name), cli.Sanitize(m.Addr)))
			}
		}
	})
	return found, cobra.ShellCompDirectiveNoFileComp
}

// completeVoters completes the last ID in a list of voters that are separated by commas.
func completeVoters(req *completionRequest, prefix string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var found []cobra.Completion
	before := prefix[:strings.LastIndexByte(prefix, ',')+1]
	req.withClient(func(ctx context.Context, client *clients.Client) {
		status, err := cli.FetchStatus(ctx, client, 0)
		if err != nil {
			return
		}
		listed := strings.Split(before, ",")
		for _, m := range status.Members.Voters {
			if id := strconv.FormatUint(uint64(m.Replica), 10); !slices.Contains(listed, id) {
				found = append(found, cobra.CompletionWithDesc(before+id, cli.Sanitize(strings.TrimSpace(m.Name+" "+m.Addr))))
			}
		}
	})
	return found, cobra.ShellCompDirectiveNoFileComp
}

// completeEndpoints completes the addresses in the profile.
func completeEndpoints(req *completionRequest, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	c := req.clientFlags()
	c.Endpoints = nil
	access, err := c.LoadProfile()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return access.Endpoints, cobra.ShellCompDirectiveNoFileComp
}

func completeTypedCommands(req *completionRequest, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return req.env.TypedCommandNames(), cobra.ShellCompDirectiveNoFileComp
}

func completeFormats(req *completionRequest, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return cli.OutputFormats(req.cmd.Flags().Lookup("output")), cobra.ShellCompDirectiveNoFileComp
}

func completeWords(all ...string) completer {
	return func(*completionRequest, string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return all, cobra.ShellCompDirectiveNoFileComp
	}
}

func completeFiles(*completionRequest, string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}

func completeDirs(*completionRequest, string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveFilterDirs
}

// parseCandidates parses the output of cobra's completion command: one completion per line, followed by a tab and a
// description, and a line with the directive at the end.
func parseCandidates(offered, last string) []prompt.Candidate {
	lines := strings.Split(strings.TrimSuffix(offered, "\n"), "\n")
	number, err := strconv.Atoi(strings.TrimPrefix(lines[len(lines)-1], ":"))
	if err != nil {
		return nil
	}
	directive := cobra.ShellCompDirective(number)
	flag, value, isFlag := strings.Cut(last, "=")
	isFlag = isFlag && strings.HasPrefix(flag, "-")
	if len(lines) == 1 && directive&cobra.ShellCompDirectiveNoFileComp == 0 {
		if !isFlag {
			flag, value = "", last
		}
		return pathCandidates(flag, value, directive&cobra.ShellCompDirectiveFilterDirs != 0)
	}
	var all []prompt.Candidate
	for _, line := range lines[:len(lines)-1] {
		text, _, _ := strings.Cut(line, "\t")
		if isFlag && !strings.HasPrefix(text, flag+"=") {
			text = flag + "=" + text
		}
		partial := directive&cobra.ShellCompDirectiveNoSpace != 0 &&
			(strings.HasSuffix(text, "/") || strings.HasSuffix(text, "="))
		all = append(all, prompt.Candidate{Text: text, IsPartialWord: partial})
	}
	return all
}

// pathCandidates completes names of files or directories.
func pathCandidates(flag, begin string, directories bool) []prompt.Candidate {
	dir, base := filepath.Split(begin)
	entries, err := os.ReadDir(filepath.Clean("./" + dir))
	if filepath.IsAbs(dir) {
		entries, err = os.ReadDir(dir)
	}
	if err != nil {
		return nil
	}
	var all []prompt.Candidate
	for _, entry := range entries {
		name := entry.Name()
		if !strings.HasPrefix(name, base) || base == "" && name[0] == '.' || directories && !entry.IsDir() {
			continue
		}
		one := prompt.Candidate{Text: dir + name}
		if entry.IsDir() {
			one.Text, one.IsPartialWord = one.Text+"/", true
		}
		if flag != "" {
			one.Text = flag + "=" + one.Text
		}
		all = append(all, one)
	}
	return slices.Clip(all)
}
