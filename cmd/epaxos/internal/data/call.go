package data

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const callHelp = `Calls a command of your application, and prints its result as JSON. The arguments are JSON,
too; - reads them from standard input. With -o raw, a string is printed without quotes.

The exit code is 1 if the command has returned an error or has a bug, and 2 if the arguments
do not fit it. In both cases, it has no effect. With -o json, "refusal" is the text of a
commands.Error.

%s

The flags for reads only apply to a command that writes no key. Any other runs as usual.`

func callCommand(env *cli.Env) *cobra.Command {
	names := env.TypedCommandNames()
	known := cli.Choose(len(names) > 0, "This program has these commands: "+strings.Join(names, ", ")+".",
		"This program has no commands. Build one with yours, as docs/commands.md shows.")
	c := newKeyCommand(env, &cobra.Command{
		Use: "call COMMAND [JSON]", Short: "Call a command of your application", Long: fmt.Sprintf(callHelp, known),
		Example: `  epaxos call reserve '{"Item": "book", "Count": 2}'` + "\n" +
			`  epaxos call stock '"book"' --consistency stale`,
		Args: cobra.RangeArgs(1, 2),
	})
	var opts readFlags
	opts.register(c.cmd)
	var command commands.Command
	var arguments []byte
	c.validate = func(args []string) (err error) {
		at := slices.Index(names, args[0])
		if at < 0 {
			return cli.UsageErrorf("unknown command %q. %s", args[0], known)
		}
		command = env.TypedCommands[at]
		if len(args) == 2 {
			arguments, err = readArguments(env, args[1])
		}
		return cmp.Or(err, opts.validate())
	}
	c.run = func(ctx context.Context, client *clients.Client, _ []string) error {
		if err := cli.CheckMember(ctx, client, opts.replica); err != nil {
			return err
		}
		result, err := command.CallJSON(ctx, client, arguments, opts.options...)
		s := kvjson.Call{Command: command.Name(), Succeeded: err == nil, Result: result, Token: c.readToken().String()}
		switch e, ok := errors.AsType[*clients.Error](err); {
		case err == nil:
			return c.printCall(&s)
		case !ok:
		case e.Code == clients.CodeInvalid && e.Replica == 0: // it was not sent
			return cli.UsageErrorf("%s", e.Detail)
		case e.Outcome == clients.Applied:
			return &cli.ExitError{Code: cli.ExitOutputLost, Err: err}
		case e.Code == clients.CodeFailed && c.Output == cli.FormatJSON:
			s.Error, s.Refusal = e.Detail, e.Refusal
			return cmp.Or(c.printCall(&s), failUnless(false))
		case e.Code == clients.CodeFailed: // the text may contain stored values
			e.Detail = cli.Sanitize(e.Detail)
		}
		return err
	}
	return c.cmd
}

// readArguments returns the JSON of an argument, or that of standard input.
func readArguments(env *cli.Env, arg string) (arguments []byte, err error) {
	arguments = []byte(arg)
	if arg == cli.Stdio {
		input := cli.DecodeByBOM(env.PromptInput("the JSON"))
		if arguments, err = io.ReadAll(io.LimitReader(input, txnOrCallBytesMax+1)); err != nil {
			return nil, fmt.Errorf("read the arguments: %w", err)
		}
	}
	if len(arguments) > txnOrCallBytesMax {
		return nil, cli.UsageErrorf("the arguments are longer than %d bytes", txnOrCallBytesMax)
	}
	if err := jsonv2.Unmarshal(arguments, new(jsontext.Value)); err != nil {
		return nil, cli.UsageErrorf(`the arguments: %v; put single quotes around JSON, and double quotes around its `+
			`strings: '"book"'`, explainJSONError(err))
	}
	return arguments, nil
}

func (c *keyCommand) printCall(s *kvjson.Call) error {
	var text string
	switch {
	case c.Output == cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, s)
	case c.Output == cli.FormatRaw && s.Result[0] == '"' && json.Unmarshal(s.Result, &text) == nil:
		return c.printRaw([]byte(text))
	}
	return cli.PrintJSONLine(c.Env.Stdout, s.Result)
}
