package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/forming"
)

// "epaxos check" collects findings about a machine (check_machine.go) and about a cluster (check_cluster.go), and
// prints them (check_report.go).

func checkCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var file string
	var machine bool
	cmd := &cobra.Command{
		Use:   "check [--machine | --config FILE]",
		Short: "Check a machine or a cluster for problems",
		Long: `Examines the running cluster: whether writes work, failures that it can still survive, its
members and their versions, whether they have the same data, and empty replicas that wait.

With --machine or --config, examines the machine of a replica instead: its settings in the
environment or the file, certificate, clock, disk, socket buffers, its own address, and
whether the replicas of --join respond. With --profile or --endpoint, it examines the
cluster as well. It changes nothing.

The exit code is 1 if there is something to fix, or if a member cannot be examined from here.`,
		Example: "  epaxos check --config cluster/n1/config.yaml\n" +
			"  epaxos check --profile cluster/client.yaml",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	cmd.Flags().StringVar(&file, "config", "", "configuration `file` of the replica on this machine")
	cmd.Flags().BoolVar(&machine, "machine", false,
		"examine this machine, with the settings in the environment and in $"+cli.ConfigEnv)
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		var r report
		if machine && file == "" {
			file, _ = env.LookupEnv(cli.ConfigEnv)
		}
		machine = machine || file != ""
		if machine {
			settings, err := config.Load(config.Source{File: file, Env: env.LookupEnv})
			if err != nil {
				return fmt.Errorf("invalid configuration:\n%w", err)
			}
			r.findings = checkMachine(ctx, settings)
		}
		if !machine || slices.ContainsFunc(cli.SourceFlagNames, cmd.Flags().Changed) {
			if err := checkRunningCluster(ctx, c, &r); err != nil {
				return r.printUnreachable(c, err)
			}
		}
		return r.print(c)
	})
	return cmd
}

// checkRunningCluster asks the members for their statuses. Meanwhile, it asks all endpoints for their lineages,
// because a client only uses one lineage, and would not notice that others use a second one.
func checkRunningCluster(ctx context.Context, c *cli.ClientFlags, r *report) error {
	return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
		access, err := c.Source().Load()
		if err != nil {
			return err
		}
		conflict := make(chan error, 1)
		go func() {
			describe := &forming.Request{Kind: forming.KindDescribe}
			conflict <- forming.NewRPCSender(access.TLS).SendToAll(ctx, access.Endpoints, describe).Survey.CheckSameLineage()
		}()
		replicas, err := cli.FetchAllStatuses(ctx, client)
		r.diagnosis = new(cli.Diagnose(replicas))
		found := checkCluster(replicas, r.diagnosis)
		if c := differingComparison(replicas); c != nil {
			data := &found[slices.IndexFunc(found, func(f finding) bool { return f.subject == "data" })]
			data.advice = describeDifferentKeys(ctx, client, c.Equal[0], c.Different[0]) + "; " + data.advice
		}
		if twoLineages := <-conflict; twoLineages != nil {
			found = append(found, finding{"history", "the endpoints serve different data", cli.Sanitize(twoLineages.Error())})
		} else if err != nil { // otherwise, the finding also explains why the client has failed
			return err
		}
		r.findings = append(r.findings, found...)
		return nil
	})
}
