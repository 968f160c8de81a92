package data

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// ttlFlag is the time to live of a key. It is 0 if the flag is not set.
type ttlFlag time.Duration

func (f *ttlFlag) Type() string { return "duration" }

func (f *ttlFlag) String() string { return cli.Choose(*f == 0, "", time.Duration(*f).String()) }

func (f *ttlFlag) Set(text string) error {
	ttl, err := time.ParseDuration(text)
	if err != nil || ttl < time.Millisecond {
		return errors.New("must be a duration of at least 1ms, such as 30s or 12h")
	}
	*f = ttlFlag(ttl)
	return nil
}

// putFlags are the flags of all commands that put keys.
type putFlags struct {
	lease   string
	ttl     ttlFlag
	keepTTL bool
}

func (f *putFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.lease, "lease", "", "attach the key to this `lease`; see epaxos lease")
	cmd.Flags().Var(&f.ttl, "ttl", "delete the key after this time")
	cmd.Flags().BoolVar(&f.keepTTL, "keep-ttl", false, "do not remove the expiry of the key")
	cmd.MarkFlagsMutuallyExclusive("ttl", "keep-ttl")
}

func (f *putFlags) options() (options []clients.PutOption, err error) {
	if f.lease != "" {
		id, err := clients.ParseLeaseID(f.lease)
		if err != nil {
			return nil, cli.UsageErrorf("--lease: %v", err)
		}
		options = append(options, clients.WithLease(id))
	}
	if f.ttl > 0 {
		options = append(options, clients.WithTTL(time.Duration(f.ttl)))
	}
	if f.keepTTL {
		options = append(options, clients.KeepTTL())
	}
	return options, nil
}

func expireCommand(env *cli.Env) *cobra.Command {
	var ttl ttlFlag
	c := newKeyCommand(env, &cobra.Command{
		Use:   "expire KEY TTL|never",
		Short: "Delete a key after some time",
		Long: "Sets the time to live of a key, or removes it. The cluster deletes the key when the time has\n" +
			"passed. \"epaxos get\" shows how much is left. Exits with 1 if the key does not exist.\n\n" +
			"For a value of more than 256 KiB, use \"epaxos put --ttl\" instead.",
		Example: "  epaxos expire cart/7 30m\n  epaxos expire cart/7 never",
		Args:    cobra.ExactArgs(2),
	})
	c.validate = func(args []string) error {
		if err := ttl.Set(args[1]); err != nil && args[1] != "never" {
			return cli.UsageErrorf("TTL %q: %v, or never", args[1], err)
		}
		return nil
	}
	c.run = func(ctx context.Context, client *clients.Client, args []string) (err error) {
		var result clients.Result
		if ttl > 0 {
			result, err = client.Expire(ctx, args[0], time.Duration(ttl))
		} else {
			result, err = client.Persist(ctx, args[0])
		}
		if err != nil {
			return err
		}
		if err := c.printResult(newResultJSON("expire", args[0], result)); err != nil {
			return err
		}
		return failUnless(result.Found)
	}
	return c.cmd
}
