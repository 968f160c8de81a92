package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// "epaxos job retry" and "epaxos job drop". They first find all their jobs, and then change them. So a misspelt ID
// changes nothing, and a job that fails again at once is not retried a second time.

// jobFolder is the failed jobs of a queue, or those that wait or run.
type jobFolder struct {
	queue          string
	isFailedFolder bool
}

func (f jobFolder) state() string { return cli.Choose(f.isFailedFolder, "failed", "waiting") }

func (f jobFolder) jobs(ctx context.Context, client *clients.Client) iter.Seq2[*recipes.Job, error] {
	queue := recipes.NewJobQueue(f.queue)
	if f.isFailedFolder {
		return queue.Failed(ctx, client, nil)
	}
	return queue.Waiting(ctx, client)
}

// find returns the jobs with some IDs, or all if there are none, without their payloads.
func (f jobFolder) find(ctx context.Context, client *clients.Client, ids []string) (found []*recipes.Job, _ error) {
	isFound := map[string]bool{}
	for _, id := range ids {
		isFound[id] = false
	}
	for job, err := range f.jobs(ctx, client) {
		if err != nil {
			return nil, err
		}
		if _, isNamed := isFound[job.ID]; isNamed {
			isFound[job.ID] = true
		} else if len(ids) > 0 {
			continue
		}
		found = append(found, &recipes.Job{Key: job.Key, Version: job.Version})
	}
	for _, id := range ids {
		if !isFound[id] {
			return nil, fmt.Errorf("queue %q has no %s job %q, so nothing was changed", f.queue, f.state(), id)
		}
	}
	return found, nil
}

// jobChange is one of the two commands.
type jobChange struct {
	cli.ClientFlags
	pastTenseVerb  string // what it has done to a job, such as "dropped"
	apply          func(context.Context, *clients.Client, *recipes.Job) error
	selectsAll     bool
	selectsWaiting bool
}

func jobRetryCommand(env *cli.Env) *cobra.Command {
	retry := func(ctx context.Context, client *clients.Client, job *recipes.Job) error {
		return job.Retry(ctx, client, 0)
	}
	c := &jobChange{pastTenseVerb: "retried", apply: retry}
	return c.command(env, "retry", "Put failed jobs back, with all their attempts")
}

func jobDropCommand(env *cli.Env) *cobra.Command {
	drop := func(ctx context.Context, client *clients.Client, job *recipes.Job) error {
		return job.Ack(ctx, client)
	}
	c := &jobChange{pastTenseVerb: "dropped", apply: drop}
	cmd := c.command(env, "drop", "Delete failed jobs for good")
	cmd.Flags().BoolVar(&c.selectsWaiting, "waiting", false, "delete jobs that wait or run, instead of failed ones")
	return cmd
}

func (c *jobChange) command(env *cli.Env, name, short string) *cobra.Command {
	cmd := &cobra.Command{
		Use: name + " QUEUE [ID...]", Short: short, Args: cobra.MinimumNArgs(1),
		Long:    short + ". Name them by their IDs, or give --all." + cli.ExitHelpSuffix,
		Example: fmt.Sprintf("  epaxos job %s mail 17 18\n  epaxos job %[1]s mail --all", name),
	}
	c.Env = env
	c.AddFlags(cmd, cli.TimeoutDefault)
	c.UseTimeoutPerRequest(cmd)
	cmd.Flags().BoolVar(&c.selectsAll, "all", false, "all these jobs of the queue")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		folder, ids := jobFolder{queue: args[0], isFailedFolder: !c.selectsWaiting}, args[1:]
		if c.selectsAll == (len(ids) > 0) {
			return cli.UsageErrorf("give either the IDs of jobs or --all")
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			jobs, err := folder.find(ctx, client, ids)
			if err != nil {
				return err
			}
			return c.run(ctx, client, jobs)
		})
	})
	return cmd
}

// run changes jobs, each in a request of its own, and prints how many. It also does so after an error.
func (c *jobChange) run(ctx context.Context, client *clients.Client, jobs []*recipes.Job) error {
	var changed, stale int
	var failure error
	for batch := range slices.Chunk(jobs, jobChangesInFlight) {
		errs := make([]error, len(batch))
		var requests sync.WaitGroup
		for i, job := range batch {
			requests.Go(func() { errs[i] = c.apply(ctx, client, job) })
		}
		requests.Wait()
		for _, err := range errs {
			switch {
			case err == nil:
				changed++
			case errors.Is(err, recipes.ErrStaleJob):
				stale++
			default:
				failure = cmp.Or(failure, err)
			}
		}
		if failure != nil {
			break
		}
	}
	if failure == nil && stale > 0 {
		failure = fmt.Errorf("a worker or somebody else has changed %d of the jobs meanwhile: list them again", stale)
	}
	if c.Output == cli.FormatJSON {
		return errors.Join(failure, cli.PrintJSON(c.Env.Stdout, map[string]int{c.pastTenseVerb: changed}))
	}
	fmt.Fprintf(c.Env.Stdout, "%s %d %s\n", c.pastTenseVerb, changed, cli.Plural(changed, "job"))
	return failure
}
