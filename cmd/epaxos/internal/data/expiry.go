package data

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// keyTTLFlag returns a flag for the time to live of a key, which is 0 until it is set.
func keyTTLFlag() cli.TTLFlag {
	return cli.TTLFlag{Min: time.Millisecond, Max: wire.TTLMillisMax * time.Millisecond}
}

// leaseTTLFlag returns a flag for the time to live of a lease or a session.
func leaseTTLFlag(initial time.Duration) cli.TTLFlag {
	return cli.TTLFlag{TTL: initial, Min: time.Second, Max: clients.LeaseTTLMax}
}

// putFlags are the flags of all commands that put keys.
type putFlags struct {
	lease   clients.LeaseID
	ttl     cli.TTLFlag
	keepTTL bool
}

func (f *putFlags) register(cmd *cobra.Command) {
	f.ttl = keyTTLFlag()
	cmd.Flags().Func("lease", "attach the key to this `lease`; see epaxos lease", func(text string) (err error) {
		f.lease, err = clients.ParseLeaseID(text)
		return err
	})
	cmd.Flags().Var(&f.ttl, "ttl", "delete the key after this time")
	cmd.Flags().BoolVar(&f.keepTTL, "keep-ttl", false, "do not remove the expiry of the key")
	cmd.MarkFlagsMutuallyExclusive("ttl", "keep-ttl")
}

func (f *putFlags) options() []clients.PutOption {
	options := []clients.PutOption{clients.WithLease(f.lease)}
	if f.ttl.TTL > 0 {
		options = append(options, clients.WithTTL(f.ttl.TTL))
	}
	if f.keepTTL {
		options = append(options, clients.KeepTTL())
	}
	return options
}

func expireCommand(env *cli.Env) *cobra.Command {
	ttl := keyTTLFlag()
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
		if ttl.TTL > 0 {
			result, err = client.Expire(ctx, args[0], ttl.TTL)
		} else {
			result, err = client.Persist(ctx, args[0])
		}
		if err != nil {
			return err
		}
		if err := c.printResult(kvjson.NewResult("expire", args[0], result)); err != nil {
			return err
		}
		return failUnless(result.Found)
	}
	return c.cmd
}
