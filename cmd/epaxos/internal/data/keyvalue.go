package data

import (
	"context"
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// keyCommand is a command that reads or writes keys.
type keyCommand struct {
	cli.ClientFlags
	cmd      *cobra.Command
	validate func(args []string) error // validates the arguments before we connect; may be nil
	run      func(ctx context.Context, client *clients.Client, args []string) error

	readToken func() clients.ReadToken // returns the read token to print; set once connected
}

func newKeyCommand(env *cli.Env, cmd *cobra.Command) *keyCommand {
	c := &keyCommand{Env: env, Formats: cli.AllFormats, cmd: cmd}
	cmd.GroupID = cli.GroupData
	cmd.Long += cli.ExitHelpSuffix
	c.AddFlags(cmd, cli.TimeoutDefault)
	if name := cmd.Name(); name != "get" && name != "range" {
		c.AddIdempotencyKeyFlag(cmd)
	} else {
		cli.MarkReadOnly(cmd)
	}
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if c.validate != nil {
			if err := c.validate(args); err != nil {
				return err
			}
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			c.readToken = client.ReadToken
			return c.run(ctx, client, args)
		})
	})
	return c
}

func getCommand(env *cli.Env) *cobra.Command {
	var opts readFlags
	c := newKeyCommand(env, &cobra.Command{
		Use:   "get KEY",
		Short: "Read a key",
		Long: "Reads a key. Values that are not plain text are printed as quoted Go strings. With\n" +
			"-o raw, it prints exactly the bytes of the value. Exits with 1 if the key does not exist.",
		Example: "  epaxos get colour -o raw\n" +
			"  epaxos get colour --consistency stale    # fast, but may be outdated",
		Args: cobra.ExactArgs(1),
	})
	opts.register(c.cmd)
	c.validate = func([]string) error { return opts.validate() }
	c.run = func(ctx context.Context, client *clients.Client, args []string) error {
		if err := cli.CheckMember(ctx, client, opts.replica); err != nil {
			return err
		}
		result, err := client.Get(ctx, args[0], opts.options...)
		if err != nil {
			return err
		}
		if c.Output == cli.FormatRaw {
			return c.printRawValue(args[0], result)
		}
		s := kvjson.NewResult("get", args[0], result)
		s.AgeMS = opts.ageMillis(result.Age)
		if err := c.printResultWithPath(s, opts.describeReadPath(&result)); err != nil {
			return err
		}
		return failUnless(result.Found)
	}
	return c.cmd
}

func (c *keyCommand) printRawValue(key string, result clients.Result) error {
	if !result.Found {
		return fmt.Errorf("key %s does not exist", cli.Printable([]byte(key)))
	}
	_, err := c.Env.Stdout.Write(result.Value)
	return err
}

func putCommand(env *cli.Env) *cobra.Command {
	var absent, previous bool
	var opts putFlags
	c := newKeyCommand(env, &cobra.Command{
		Use:   "put KEY [VALUE]",
		Short: "Write a key",
		Long: "Writes a key. Without VALUE, it reads the value from standard input. To write a value\n" +
			"that begins with a dash, put -- before it: epaxos put offset -- -5\n\n" +
			"A key can have up to 4096 bytes, and a value up to 1048576 (1 MiB).\n\n" +
			"With --if-absent, an existing key stays unchanged, and the exit code is 1.",
		Example: "  epaxos put colour blue\n" +
			"  epaxos put logo < logo.png\n" +
			"  epaxos put owner ann --if-absent",
		Args: cobra.RangeArgs(1, 2),
	})
	opts.register(c.cmd)
	c.cmd.Flags().BoolVar(&absent, "if-absent", false, "write only if the key does not exist")
	c.cmd.Flags().BoolVar(&previous, "previous", false, "print the previous value")
	c.cmd.MarkFlagsMutuallyExclusive("if-absent", "previous")
	value := c.registerValueArg()
	c.run = func(ctx context.Context, client *clients.Client, args []string) error {
		put := client.Put
		op := "put"
		options := opts.options()
		switch {
		case absent:
			put, options = client.PutIfAbsent, append(options, clients.WithCurrentValue())
		case previous:
			put, op = client.Swap, "swap"
		}
		result, err := put(ctx, args[0], *value, options...)
		if err != nil {
			return err
		}
		if err := c.printResult(kvjson.NewResult(op, args[0], result)); err != nil {
			return err
		}
		return failUnless(result.Succeeded)
	}
	return c.cmd
}

func appendCommand(env *cli.Env) *cobra.Command {
	c := newKeyCommand(env, &cobra.Command{
		Use:   "append KEY [VALUE]",
		Short: "Append to the value of a key",
		Long: "Appends to the value of a key, which is created if it does not exist. Without VALUE, it\n" +
			"reads from standard input.",
		Example: "  date | epaxos append log",
		Args:    cobra.RangeArgs(1, 2),
	})
	value := c.registerValueArg()
	c.run = func(ctx context.Context, client *clients.Client, args []string) error {
		result, err := client.Append(ctx, args[0], *value)
		if err != nil {
			return err
		}
		return c.printResult(kvjson.NewResult("append", args[0], result))
	}
	return c.cmd
}

// registerValueArg makes the command read a value from its second argument, or else from standard input, and returns
// where the value is stored. The value is read before we connect, because typing it may take longer than the timeout.
func (c *keyCommand) registerValueArg() *[]byte {
	value := new([]byte)
	c.validate = func(args []string) (err error) {
		*value, err = readValue(c.Env, args[1:])
		return err
	}
	return value
}

// readValue returns the value from the arguments, or else from standard input.
func readValue(env *cli.Env, args []string) ([]byte, error) {
	if len(args) > 0 {
		return []byte(args[0]), nil
	}
	value, err := io.ReadAll(io.LimitReader(env.PromptInput("the value"), wire.ValueBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read the value from standard input: %w", err)
	}
	if len(value) > wire.ValueBytesMax {
		return nil, fmt.Errorf("the value on standard input is longer than %d bytes", wire.ValueBytesMax)
	}
	return value, nil
}

func incrementCommand(env *cli.Env) *cobra.Command {
	c := newKeyCommand(env, &cobra.Command{
		Use:     "incr KEY",
		Aliases: []string{"increment"},
		Short:   "Add to a counter, and print the sum",
		Long: "Adds to a counter, a key whose value is a whole number, and prints the sum. A key that\n" +
			"does not exist counts as 0. It fails if the sum is no signed 64-bit number. If you do\n" +
			"not need the sum, \"epaxos add\" is faster.",
		Example: "  TICKET=$(epaxos incr tickets -o raw)",
		Args:    cobra.ExactArgs(1),
	})
	return c.counterCommand("incr", (*clients.Client).Increment)
}

func addCommand(env *cli.Env) *cobra.Command {
	c := newKeyCommand(env, &cobra.Command{
		Use:   "add KEY",
		Short: "Add to a counter without reading it",
		Long: "Adds to a counter like \"epaxos incr\", but prints neither the sum nor the version. In return,\n" +
			"clients in all regions can add to the same key without waiting for each other.\n" +
			"Their order must not matter, so a sum beyond 64 bits wraps around instead of failing.\n" +
			"For that reason, --by must be between -2^53 and 2^53.",
		Example: "  epaxos add visits\n  epaxos add stock --by -3",
		Args:    cobra.ExactArgs(1),
	})
	ttl := keyTTLFlag()
	c.cmd.Flags().Var(&ttl, "ttl", "delete the key after this time; further adds with the same TTL do not postpone it")
	add := func(client *clients.Client, ctx context.Context, key string, by int64) (clients.Result, error) {
		if ttl.TTL > 0 {
			return client.AddWithTTL(ctx, key, by, ttl.TTL)
		}
		return client.Add(ctx, key, by)
	}
	return c.counterCommand("add", add)
}

// counterFunc is Increment or Add.
type counterFunc func(client *clients.Client, ctx context.Context, key string, delta int64) (clients.Result, error)

func (c *keyCommand) counterCommand(name string, add counterFunc) *cobra.Command {
	var by int64
	c.cmd.Flags().Int64Var(&by, "by", 1, "number to add; can be negative")
	cli.SetMinimum(c.cmd.Flags(), "by", math.MinInt64)
	c.run = func(ctx context.Context, client *clients.Client, args []string) error {
		result, err := add(client, ctx, args[0], by)
		if err != nil {
			return err
		}
		return c.printResult(kvjson.NewResult(name, args[0], result))
	}
	return c.cmd
}

func compareAndSetCommand(env *cli.Env) *cobra.Command {
	var expect string
	var version uint64
	var absent bool
	var opts putFlags
	c := newKeyCommand(env, &cobra.Command{
		Use:   "cas KEY [VALUE] --expect OLD | --version N | --absent",
		Short: "Write a key if it has an expected value or version",
		Long: "Compare and set: writes a key if it has the expected value or version, or does not exist.\n" +
			"Otherwise, it prints the current value and exits with 1. Without VALUE, it reads the new\n" +
			"value from standard input.\n\n" +
			"The version of a key grows with each change and never repeats. With --version it is safe to\n" +
			"repeat the command after exit code 3.",
		Example: "  epaxos cas colour green --expect blue\n" +
			"  epaxos cas colour green --version 7",
		Args: cobra.RangeArgs(1, 2),
	})
	opts.register(c.cmd)
	flags := c.cmd.Flags()
	flags.StringVar(&expect, "expect", "", "expected `value`, byte for byte; if it is empty, the key must exist")
	cli.AllowEmpty(flags, "expect")
	flags.Uint64Var(&version, "version", 0, "expected version; 0 is like --absent")
	flags.BoolVar(&absent, "absent", false, "expect that the key does not exist")
	c.cmd.MarkFlagsMutuallyExclusive("expect", "version", "absent")
	c.cmd.MarkFlagsOneRequired("expect", "version", "absent")
	value := c.registerValueArg()
	c.run = func(ctx context.Context, client *clients.Client, args []string) error {
		if flags.Changed("absent") && !absent {
			return cli.UsageErrorf("--absent=false is not allowed: use --expect or --version")
		}
		options := append(opts.options(), clients.WithCurrentValue()) // printed if the comparison fails
		var result clients.Result
		var err error
		if flags.Changed("expect") {
			result, err = client.CompareAndSet(ctx, args[0], []byte(expect), *value, options...)
		} else {
			result, err = client.CompareVersionAndSet(ctx, args[0], version, *value, options...)
		}
		if err != nil {
			return err
		}
		if err := c.printResult(kvjson.NewResult("cas", args[0], result)); err != nil {
			return err
		}
		return failUnless(result.Succeeded)
	}
	return c.cmd
}

// failUnless returns an error with exit code 1 unless ok is true. The error has no message, because the printed result
// already shows the failure.
func failUnless(ok bool) error {
	if ok {
		return nil
	}
	return &cli.ExitError{Code: cli.ExitFailed}
}
