package data

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

const purgeHelp = `Erases the past of keys, of prefixes and of jobs. Nobody can read or undo their changes so far,
watches that still need these get a resync, and earlier snapshots no longer show them. Other keys
keep their history. Current values stay, unless you add --delete.

You can name many at once. After --queue, each --prefix and --id names the IDs of jobs in that
queue, whatever their times and attempts. So give the prefixes of keys first.

It needs an administrator, and it is safe to repeat. It exits with 1 if a voter or a learner does
not confirm it. That member purges when it has caught up, and may serve the old values until then.`

// purgeTargets collects the flags --prefix, --queue and --id, whose order matters.
type purgeTargets struct {
	list        []clients.PurgeTarget
	queue       string // of the last --queue
	unusedQueue string // a queue that no --prefix or --id has followed yet
}

func (t *purgeTargets) register(cmd *cobra.Command) {
	cli.RepeatedFunc(cmd.Flags(), "prefix", "the keys with this `prefix`; after --queue, a prefix of job IDs", t.addPrefix)
	cli.RepeatedFunc(cmd.Flags(), "queue", "the job `queue` for each --prefix and --id that follows", t.setQueue)
	cli.RepeatedFunc(cmd.Flags(), "id", "after --queue: the job with this `ID`", t.addJob)
}

func (t *purgeTargets) addPrefix(prefix string) error {
	t.list = append(t.list, clients.PurgeTarget{Name: prefix, IsPrefix: true, Queue: t.queue})
	t.unusedQueue = ""
	return nil
}

func (t *purgeTargets) addJob(id string) error {
	if t.queue == "" {
		return errors.New("put --queue before it")
	}
	t.list = append(t.list, clients.PurgeTarget{Name: id, Queue: t.queue})
	t.unusedQueue = ""
	return nil
}

func (t *purgeTargets) setQueue(queue string) error {
	if err := t.checkQueueIsUsed(); err != nil {
		return err
	}
	t.queue, t.unusedQueue = queue, queue
	return recipes.NewJobQueue(queue).Validate()
}

func (t *purgeTargets) checkQueueIsUsed() error {
	if t.unusedQueue != "" {
		return cli.UsageErrorf("--queue %.60q names no jobs: put their --prefix or --id after it", t.unusedQueue)
	}
	return nil
}

// purgeCommand is "epaxos purge-history".
type purgeCommand struct {
	cli.ClientFlags
	targets     purgeTargets
	selectsAll  bool
	deletes     bool
	isConfirmed bool
}

func purgeHistoryCommand(env *cli.Env) *cobra.Command {
	c := &purgeCommand{}
	c.Env = env
	cmd := &cobra.Command{
		Use:   "purge-history [KEY...] [--prefix PREFIX] [--queue QUEUE --prefix ID] --yes",
		Short: "Erase the earlier values of keys",
		Long:  purgeHelp + cli.ExitHelpSuffix, GroupID: cli.GroupData, Args: cobra.ArbitraryArgs,
		Example: "  epaxos purge-history leaked/password --yes\n" +
			"  epaxos purge-history --delete --prefix customer/42/ --queue mail --prefix 42/ --yes",
	}
	addBulkFlags(&c.ClientFlags, cmd)
	c.targets.register(cmd)
	cmd.Flags().BoolVar(&c.selectsAll, "all", false, "purge the history of all keys")
	cmd.Flags().BoolVar(&c.deletes, "delete", false, "delete the keys and the jobs first")
	cmd.Flags().BoolVar(&c.isConfirmed, "yes", false, "confirm that no earlier change can be undone afterwards")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, keys []string) error {
		for _, key := range keys {
			c.targets.list = append(c.targets.list, clients.PurgeTarget{Name: key})
		}
		if err := c.validate(); err != nil {
			return err
		}
		return c.WithClientNoDeadline(ctx, c.run)
	})
	return cmd
}

func (c *purgeCommand) validate() error {
	if err := c.targets.checkQueueIsUsed(); err != nil {
		return err
	}
	switch hasTargets := len(c.targets.list) > 0; {
	case !hasTargets && !c.selectsAll:
		return cli.UsageErrorf("name a key, a --prefix or a job, or give --all to purge the history of all keys")
	case c.selectsAll && (hasTargets || c.deletes):
		return cli.UsageErrorf("--all cannot be used with keys, jobs or --delete")
	case !c.isConfirmed:
		return cli.UsageErrorf("no earlier change of %s could be read or undone afterwards: add --yes if you want that",
			cli.Choose(hasTargets, "these keys", "any key"))
	}
	for _, target := range c.targets.list {
		if target.IsPrefix {
			c.WarnAboutPrefix(target.Name)
		}
	}
	return nil
}

// purgeJSON is the result of a purge, as JSON.
type purgeJSON struct {
	Purged  bool `json:"purged"`
	Deleted *int `json:"deleted,omitempty"` // the number of keys and jobs, with --delete
}

func (c *purgeCommand) run(ctx context.Context, client *clients.Client) (err error) {
	result := purgeJSON{Purged: true}
	switch {
	case c.selectsAll:
		err = client.Admin().PurgeHistory(ctx)
	case c.deletes:
		result.Deleted = new(0)
		*result.Deleted, err = client.Admin().Erase(ctx, c.targets.list...)
	default:
		err = client.Admin().Purge(ctx, c.targets.list...)
	}
	switch {
	case errors.Is(err, clients.ErrUnconfirmed):
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("the history is purged, but: %w. That member purges "+
			"when it is back, and may serve the old values until then: stop it if it runs, and repeat this once it is "+
			"connected", err)}
	case err != nil:
		return err
	case c.Output == cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, result)
	case c.deletes:
		fmt.Fprintf(c.Env.Stdout, "%s deleted\n", formatKeyCount(*result.Deleted))
	}
	_, err = fmt.Fprintln(c.Env.Stdout, "all voters and learners have purged the history")
	return err
}
