package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Groups of commands in the help.
const (
	GroupCluster      = "cluster"
	GroupData         = "data"
	GroupCoordination = "coordination"
)

// sectionAnnotation is the annotation of a flag that the help lists in a separate section, after the other flags.
const sectionAnnotation = "epaxos-section"

// SetFlagSection moves flags to another section of the help.
func SetFlagSection(flags *pflag.FlagSet, section string, names ...string) {
	for _, name := range names {
		annotate(flags, name, sectionAnnotation, section)
	}
}

// InstallHelp replaces the usage text of all commands, and moves the exit codes to the end of it. A command that only
// has subcommands prints its help, and refuses unknown ones.
func InstallHelp(root *cobra.Command) {
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		_, err := fmt.Fprint(cmd.OutOrStderr(), usageText(cmd))
		return err
	})
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
		if !cmd.Runnable() {
			cmd.Args, cmd.RunE = cobra.NoArgs, func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
		}
		if before, after, found := strings.Cut(cmd.Long, ExitHelp); found {
			cmd.Long = strings.TrimSpace(before) + strings.TrimRight("\n\n"+strings.TrimSpace(after), "\n")
			annotateCommand(cmd, exitCodesAnnotation)
		}
	}
	walk(root)
}

// exitCodesAnnotation marks commands whose help ends with the exit codes.
const exitCodesAnnotation = "epaxos-exits"

// MayExitWith adds an exit code to the help of a command that only few commands have: ExitSuperseded or ExitLockLost.
func MayExitWith(cmd *cobra.Command, code int) { annotateCommand(cmd, exitCodeAnnotation(code)) }

// MarkReadOnly removes the exit codes of unknown outcomes from the help of a command.
func MarkReadOnly(cmd *cobra.Command) *cobra.Command {
	annotateCommand(cmd, onlyReadsAnnotation)
	return cmd
}

const onlyReadsAnnotation = "epaxos-only-reads"

func exitCodeAnnotation(code int) string { return fmt.Sprint("epaxos-exit-", code) }

// formatExitCodes lists the exit codes that a command can have. The root lists all.
func formatExitCodes(cmd *cobra.Command) string {
	var text strings.Builder
	_, lines, _ := strings.Cut(ExitHelp, ":\n")
	for code, line := range strings.Split(lines, "\n") {
		isPossible := true
		switch code {
		case ExitOutcomeUnknown, ExitOutcomeForgotten:
			_, onlyReads := cmd.Annotations[onlyReadsAnnotation]
			isPossible = !onlyReads
		case ExitSuperseded, ExitRetired, ExitLockLost:
			_, isPossible = cmd.Annotations[exitCodeAnnotation(code)]
		}
		if isPossible || !cmd.HasParent() {
			fmt.Fprintln(&text, line)
		}
	}
	return text.String()
}

func usageText(cmd *cobra.Command) string {
	var text strings.Builder
	section := func(title, body string) {
		body = strings.Trim(body, "\n")
		if body != "" {
			fmt.Fprintf(&text, "\n%s:\n%s\n", title, strings.TrimRight(body, "\n"))
		}
	}
	line := "  " + cmd.UseLine()
	if cmd.HasAvailableSubCommands() {
		line = "  " + cmd.CommandPath() + " COMMAND"
	}
	fmt.Fprintf(&text, "Usage:\n%s\n", line)
	if len(cmd.Aliases) > 0 {
		section("Aliases", "  "+cmd.NameAndAliases())
	}
	section("Examples", cmd.Example)
	for _, group := range cmd.Groups() {
		section(strings.TrimSuffix(group.Title, ":"), formatCommands(cmd, group.ID))
	}
	title := "Commands"
	if len(cmd.Groups()) > 0 {
		title = "Other commands"
	}
	section(title, formatCommands(cmd, ""))
	if !cmd.HasAvailableSubCommands() {
		sections := map[string]*pflag.FlagSet{}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			name := strings.Join(f.Annotations[sectionAnnotation], "")
			if sections[name] == nil {
				sections[name] = pflag.NewFlagSet("", pflag.ContinueOnError)
			}
			sections[name].AddFlag(f)
		})
		section("Flags", flagUsages(sections[""]))
		for _, name := range slices.Sorted(maps.Keys(sections)) {
			if name != "" {
				section(name, flagUsages(sections[name]))
			}
		}
	}
	if _, exits := cmd.Annotations[exitCodesAnnotation]; exits {
		section("Exit codes", formatExitCodes(cmd))
	}
	if cmd.HasAvailableSubCommands() {
		fmt.Fprintf(&text, "\nRun \"%s COMMAND --help\" for more about a command.\n", cmd.CommandPath())
	}
	return text.String()
}

// flagUsages lists flags. The values of switches, which pflag would print, are omitted, and the columns stay aligned.
func flagUsages(flags *pflag.FlagSet) string {
	const values = "[=true|false]"
	return strings.ReplaceAll(flags.FlagUsages(), values, strings.Repeat(" ", len(values)))
}

// formatCommands lists the subcommands of a group, one per line.
func formatCommands(cmd *cobra.Command, group string) string {
	var text strings.Builder
	for _, sub := range cmd.Commands() {
		if sub.GroupID == group && (sub.IsAvailableCommand() || sub.Name() == "help") {
			fmt.Fprintf(&text, "  %-*s  %s\n", sub.NamePadding(), sub.Name(), sub.Short)
		}
	}
	return text.String()
}
