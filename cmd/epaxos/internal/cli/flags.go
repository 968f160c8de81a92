package cli

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// This file has the rules for the command lines of all commands. They refuse what pflag would drop or misread:
//
//	--prefix a --prefix b   it would keep the last value
//	--lease "$UNSET"        an empty value would count as no flag
//	--by 010                it would read 8
//	--limit -1              few flags can obey a negative number
//
// A command declares its exceptions with the functions below.

const (
	allowEmptyAnnotation = "epaxos-empty"   // of a flag or a command
	minimumAnnotation    = "epaxos-minimum" // of a flag; the default is 0
	choicesAnnotation    = "epaxos-choices" // of a flag
)

// AllowEmpty lets flags be empty, because that has a meaning which their help explains.
func AllowEmpty(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		annotate(flags, name, allowEmptyAnnotation, "")
	}
}

// AllowEmptyArgument lets the first argument of a command be empty. The others always can, because most are values.
func AllowEmptyArgument(cmd *cobra.Command) { annotateCommand(cmd, allowEmptyAnnotation) }

// RepeatedFunc is like flags.Func for a flag that can be repeated. It calls set with each value, in their order.
func RepeatedFunc(flags *pflag.FlagSet, name, usage string, set func(value string) error) {
	flags.Var(eachValue(set), name, usage)
}

type eachValue func(value string) error

func (f eachValue) Set(value string) error { return f(value) }
func (eachValue) String() string           { return "" }
func (eachValue) Type() string             { return "string" }
func (eachValue) GetSlice() []string       { return nil } // marks it as a list

// SetMinimum sets the lowest value of a flag with a number.
func SetMinimum(flags *pflag.FlagSet, name string, minimum int64) {
	annotate(flags, name, minimumAnnotation, strconv.FormatInt(minimum, 10))
}

// AddOutputFlag defines --output. The first format is the default.
func AddOutputFlag(flags *pflag.FlagSet, output *string, formats ...string) {
	flags.StringVarP(output, "output", "o", formats[0], "output `format`: "+JoinChoices(formats))
	annotate(flags, "output", choicesAnnotation, formats...)
}

// OutputFormats returns the formats that can be used with a flag --output.
func OutputFormats(f *pflag.Flag) []string { return f.Annotations[choicesAnnotation] }

// RefuseFlags returns an error if one of these flags is set. The reason follows its name, as in "requires --restore".
func RefuseFlags(flags *pflag.FlagSet, reason string, names ...string) error {
	if i := slices.IndexFunc(names, flags.Changed); i >= 0 {
		return UsageErrorf("--%s %s", names[i], reason)
	}
	return nil
}

func annotate(flags *pflag.FlagSet, name, annotation string, values ...string) {
	if err := flags.SetAnnotation(name, annotation, values); err != nil {
		panic(err) // there is no such flag
	}
}

func annotateCommand(cmd *cobra.Command, annotation string) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[annotation] = ""
}

// checkCommandLine returns a function that enforces the rules at the top of this file. It parses the words after the
// name of the command once more, because a flag only remembers its last value.
func checkCommandLine(words []string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if _, allowed := cmd.Annotations[allowEmptyAnnotation]; len(args) > 0 && args[0] == "" && !allowed {
			return UsageErrorf("the first argument is empty: use %s", cmd.UseLine())
		}
		earlier := map[string]string{}
		return cmd.Flags().ParseAll(words, func(f *pflag.Flag, value string) error {
			_, isList := f.Value.(interface{ GetSlice() []string })
			if first, repeated := earlier[f.Name]; repeated && !isList && value != first {
				return UsageErrorf("--%s is given twice, as %.60q and as %.60q, but takes one value", f.Name, first, value)
			}
			earlier[f.Name] = value
			return checkValue(f, value)
		})
	}
}

var leadingZero = regexp.MustCompile(`^[-+]?0[0-9_]`)

func checkValue(f *pflag.Flag, value string) error {
	if strings.Trim(value, ", ") == "" && f.Annotations[allowEmptyAnnotation] == nil {
		return UsageErrorf("--%s is empty: give it a value, or leave it out", f.Name)
	}
	if choices := f.Annotations[choicesAnnotation]; choices != nil && !slices.Contains(choices, value) {
		return UsageErrorf("--%s %.60q: must be %s", f.Name, value, JoinChoices(choices))
	}
	var number float64 // pflag has accepted its syntax
	switch f.Value.Type() {
	case "int", "int64", "uint32", "uint64":
		if leadingZero.MatchString(value) {
			return UsageErrorf("--%s %.60s: write it without leading zeros", f.Name, value)
		}
		whole, _ := strconv.ParseInt(value, 0, 64)
		number = float64(whole)
	case "float64":
		number, _ = strconv.ParseFloat(value, 64)
	case "duration":
		duration, _ := time.ParseDuration(value)
		number = float64(duration)
	}
	minimum, _ := strconv.ParseFloat(strings.Join(f.Annotations[minimumAnnotation], ""), 64)
	switch {
	case math.IsNaN(number) || math.IsInf(number, 0):
		return UsageErrorf("--%s %.60s: must be a number", f.Name, value)
	case number < minimum && minimum == 0:
		return UsageErrorf("--%s %.60s: must not be negative", f.Name, value)
	case number < minimum:
		return UsageErrorf("--%s %.60s: must be at least %v", f.Name, value, minimum)
	}
	return nil
}
