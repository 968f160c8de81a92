package data

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// "epaxos job", and its commands that only read. Those that change jobs are in job_change.go.

const jobHelp = `A job queue keeps each job until a worker has acknowledged it, see docs/jobs.md.
A job that has used up its attempts has failed, and stays until you retry or drop it.`

func jobCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "job", Short: "Inspect job queues, and retry or drop their jobs", Long: jobHelp, GroupID: cli.GroupCoordination,
		Example: "  epaxos job status mail\n" +
			"  epaxos job list mail --failed\n" +
			"  epaxos job retry mail --all",
	}
	cmd.AddCommand(
		cli.MarkReadOnly(jobStatusCommand(env)),
		cli.MarkReadOnly(jobListCommand(env)),
		jobRetryCommand(env),
		jobDropCommand(env),
	)
	return cmd
}

// jobStatusJSON is the state of one queue.
type jobStatusJSON struct {
	Queue      string  `json:"queue"`
	Due        int     `json:"due"`
	Later      int     `json:"later"`
	Failed     int     `json:"failed"`
	AgeSeconds float64 `json:"age_s"`
	More       bool    `json:"more"` // whether a count has reached the limit
}

func jobStatusCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use: "status QUEUE...", Short: "Count the jobs of queues, and show the longest wait", Args: cobra.MinimumNArgs(1),
		Long: "Counts the jobs that wait for a worker, those that run or are due later, and those that have failed.\n" +
			"OLDEST is for how long the first one has been due. It reads at the nearest replica." + cli.ExitHelpSuffix,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	c.UseTimeoutPerRequest(cmd)
	limit := cmd.Flags().Int("limit", 0, "end each count at this `number`, which is faster for a long queue")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, names []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			return printJobStatus(ctx, c, client, names, cmp.Or(*limit, math.MaxInt))
		})
	})
	return cmd
}

func printJobStatus(ctx context.Context, c *cli.ClientFlags, client *clients.Client, names []string, limit int) error {
	count := func(n int) string { return strconv.Itoa(n) + cli.Choose(n == limit, "+", "") }
	table := cli.NewTable(c.Env.Stdout, "QUEUE", "DUE", "OLDEST", "RUNNING OR LATER", "FAILED")
	var all []jobStatusJSON
	for _, name := range names {
		s, err := recipes.NewJobQueue(name).StatsUpTo(ctx, client, limit)
		if err != nil {
			return err
		}
		all = append(all, jobStatusJSON{
			Queue: name, Due: s.Due, Later: s.Later, Failed: s.Failed, AgeSeconds: s.Age.Seconds(),
			More: max(s.Due, s.Later, s.Failed) == limit,
		})
		oldest := cli.Choose(s.Age > 0, s.Age.Round(time.Second).String(), "-")
		table.AddRow(cli.Printable([]byte(name)), count(s.Due), oldest, count(s.Later), count(s.Failed))
	}
	if c.Output == cli.FormatJSON {
		return cli.PrintJSON(c.Env.Stdout, all)
	}
	return table.Flush()
}

func jobListCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use: "list QUEUE", Short: "List the oldest jobs of a queue, with their last errors", Args: cobra.ExactArgs(1),
		Long: "Lists the jobs that wait or run, or those that have failed. TIME is when a job is due, when its attempt\n" +
			"ends, or when it has failed. With -o json, it prints a line for each job, with its payload." +
			cli.ExitHelpSuffix,
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	c.UseTimeoutPerRequest(cmd)
	failed := cmd.Flags().Bool("failed", false, "list the jobs that have failed, instead of those that wait or run")
	limit := cmd.Flags().Int("limit", jobListLimitDefault, "list at most this `number` of jobs, or all if it is 0")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			return printJobs(ctx, c, client, jobFolder{args[0], *failed}, cmp.Or(*limit, math.MaxInt))
		})
	})
	return cmd
}

func printJobs(ctx context.Context, c *cli.ClientFlags, client *clients.Client, folder jobFolder, limit int) error {
	table := cli.NewTable(c.Env.Stdout, "ID", "STATE", "TIME", "ATTEMPTS", "BYTES", "LAST ERROR")
	listed := 0
	for job, err := range folder.jobs(ctx, client) {
		if err != nil {
			return err
		}
		if listed == limit {
			fmt.Fprintf(c.Env.Stderr, "epaxos: there are more than %d: raise --limit\n", limit)
			break
		}
		listed++
		if c.Output == cli.FormatJSON {
			if err := cli.PrintJSONLine(c.Env.Stdout, kvjson.NewJob(job)); err != nil {
				return err
			}
			continue
		}
		at := cli.Choose(job.Due.IsZero(), "-", job.Due.Format(time.RFC3339))
		state := cli.Choose(job.Running, "running", folder.state())
		table.AddRow(cli.Printable([]byte(job.ID)), state, at, job.Attempt, len(job.Payload), cli.Sanitize(job.Reason))
	}
	if c.Output == cli.FormatJSON {
		return nil
	}
	return table.Flush()
}
