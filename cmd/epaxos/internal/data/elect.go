package data

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const electHelp = `Takes part in a leader election. VALUE is public, for example the address of this
process. The command waits until it is elected, prints its fencing token, and leads
until it is interrupted. Then it resigns, and another candidate is elected.

With --observe, it prints the current leader and each new one, as TOKEN and VALUE.
Token 0 means that there is no leader. It may skip leaders that were replaced soon.

The keys that begin with NAME/ belong to the election. Choose a name that no other data
uses: the command fails if it would overwrite your key NAME/value. To force a new
election, delete NAME/holder.

The exit code is 7 if the leadership was lost, because the cluster did not hear from
this process for --ttl, or because its key was deleted or overwritten.`

func electCommand(env *cli.Env) *cobra.Command {
	r := &lockRunner{Env: env, Formats: cli.AllFormats}
	observe := false
	cmd := &cobra.Command{
		Use: "elect NAME [VALUE]", Short: "Take part in a leader election, or observe it", GroupID: cli.GroupCoordination,
		Example: "  epaxos elect primary 10.0.0.7:5432\n  epaxos elect primary --observe",
		Long:    electHelp + cli.ExitHelpSuffix,
		Args:    cobra.RangeArgs(1, 2),
	}
	r.addLockFlags(cmd)
	cmd.Flags().BoolVar(&observe, "observe", false, "only print the leaders")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		switch {
		case observe && len(args) == 1:
			if err := cli.RefuseFlags(cmd.Flags(), "cannot be used with --observe", "ttl", "wait"); err != nil {
				return err
			}
			return r.observe(ctx, args[0])
		case observe || len(args) == 1:
			return cli.UsageErrorf("either VALUE or --observe is required, but not both")
		}
		return r.withSession(ctx, func(ctx context.Context, s *recipes.Session) error {
			return r.lead(ctx, s, args[0], []byte(args[1]))
		})
	})
	return cmd
}

func (r *lockRunner) lead(ctx context.Context, s *recipes.Session, name string, value []byte) error {
	campaignCtx := ctx
	if r.waitTimeout > 0 {
		var cancel context.CancelFunc
		campaignCtx, cancel = context.WithTimeout(ctx, r.waitTimeout)
		defer cancel()
	}
	leadership, err := recipes.NewElection(s, name).Campaign(campaignCtx, value)
	if err != nil {
		return r.acquireError(ctx, err)
	}
	lock := kvjson.Lock{Name: name, Token: leadership.Token(), Value: kvjson.NewValue(value)}
	if err := r.printToken(&lock); err != nil {
		return err
	}
	return r.holdUntilSignal(ctx, leadership, leadership.Resign)
}

// observe prints leaders until it is interrupted.
func (r *lockRunner) observe(ctx context.Context, name string) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	return r.WithClientNoDeadline(ctx, func(ctx context.Context, client *clients.Client) error {
		return r.printLeaders(ctx, client, name)
	})
}

func (r *lockRunner) printLeaders(ctx context.Context, client *clients.Client, name string) error {
	for leader, err := range recipes.Observe(ctx, client, name) {
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		if r.Output == cli.FormatJSON {
			err = cli.PrintJSON(r.Env.Stdout,
				&kvjson.Lock{Name: name, Token: leader.Token, Value: kvjson.NewValue(leader.Value)})
		} else { // one line each, so that scripts can read them as they appear
			value := ""
			if leader.Token != 0 {
				value = cli.Printable(leader.Value)
			}
			_, err = fmt.Fprintf(r.Env.Stdout, "%d\t%s\n", leader.Token, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
