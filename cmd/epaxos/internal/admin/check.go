package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/forming"
)

// finding is the result of one check.
type finding struct {
	subject string // the checked component, such as "disk"
	detail  string
	advice  string // what to do; empty if nothing is wrong
}

func checkCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	var file string
	var machine bool
	cmd := &cobra.Command{
		Use:   "check [--machine | --config FILE]",
		Short: "Check a machine or a cluster for problems",
		Long: `Examines the running cluster: members, versions, failures that it can still survive,
whether its replicas have the same data, their warnings, and empty replicas that wait.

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
	c.Formats = []string{cli.FormatTable}
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		var all []finding
		if machine && file == "" {
			file, _ = env.LookupEnv(cli.ConfigEnv)
		}
		machine = machine || file != ""
		if machine {
			settings, err := config.Load(config.Source{File: file, Env: env.LookupEnv})
			if err != nil {
				return fmt.Errorf("invalid configuration:\n%w", err)
			}
			all = checkMachine(ctx, settings)
		}
		if !machine || slices.ContainsFunc(cli.SourceFlagNames, cmd.Flags().Changed) {
			findings, err := checkRunningCluster(ctx, c)
			if err != nil {
				return err
			}
			all = append(all, findings...)
		}
		return printFindings(env.Stdout, all)
	})
	return cmd
}

// checkRunningCluster asks the members for their statuses. Meanwhile, it asks all endpoints for their histories,
// because a client only uses one history, and would not notice that others use a second one.
func checkRunningCluster(ctx context.Context, c *cli.ClientFlags) (all []finding, err error) {
	err = c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
		access, err := c.Source().Load()
		if err != nil {
			return err
		}
		conflict := make(chan error, 1)
		go func() {
			describe := &forming.Request{Kind: forming.KindDescribe}
			conflict <- forming.NewCaller(access.TLS).CallAll(ctx, access.Endpoints, describe).Survey.CheckSameHistory()
		}()
		replicas, err := cli.FetchAllStatuses(ctx, client)
		all = checkCluster(replicas)
		if c := differingComparison(replicas); c != nil {
			data := &all[slices.IndexFunc(all, func(f finding) bool { return f.subject == "data" })]
			data.advice = describeDifferentKeys(ctx, client, c.Equal[0], c.Different[0]) + "; " + data.advice
		}
		if err := <-conflict; err != nil {
			all = append(all, finding{"history", "the endpoints serve different data", cli.Sanitize(err.Error())})
			return nil // this also explains why the client may have failed
		}
		return err
	})
	return all, err
}

// printFindings prints a table of the findings, and then the advice for each problem. It returns an error if there is a
// problem.
func printFindings(out io.Writer, all []finding) error {
	t := cli.NewTable(out, "CHECK", "RESULT", "")
	problems := 0
	for _, f := range all {
		result := "ok"
		switch {
		case f.subject == formatSubject || f.subject == commandSubject || f.subject == journalSubject:
			result = "warning"
		case f.advice != "":
			result = "FIX"
			problems++
		}
		t.AddRow(f.subject, result, f.detail)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	separator := "\n"
	for _, f := range all {
		if f.advice != "" {
			fmt.Fprintf(out, "%s%s: %s\n", separator, f.subject, f.advice)
			separator = ""
		}
	}
	if problems == 0 {
		return nil
	}
	return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("%d of %d checks found a problem", problems, len(all))}
}

// checkCluster returns findings about the quorum, each replica, the comparison of their data, and their versions.
func checkCluster(replicas []cli.ReplicaStatus) []finding {
	newest := cli.NewestStatus(replicas)
	if newest == nil {
		return []finding{{"cluster", "no replica responds here", "start the replicas, or repair the network"}}
	}
	versions, raisable := map[string]bool{}, []string{}
	all := []finding{checkQuorum(replicas, newest)}
	for i := range replicas {
		one := &replicas[i]
		if one.Reachable {
			versions[one.Status.Version] = true
			if highest := one.Status.Formats; len(highest) == 2 && highest[1] > newest.Members.Format {
				raisable = append(raisable, fmt.Sprint(one.Replica))
			}
		}
		all = append(all, checkReplica(one, newest, replicas))
	}
	version := finding{subject: "version", detail: cli.Sanitize(strings.Join(slices.Sorted(maps.Keys(versions)), ", "))}
	if len(versions) > 1 {
		version.detail += "; the upgrade is not finished" // no failure, because each of its steps waits for this command
	}
	all = append(append(all, checkWaiting(replicas)...), checkDataComparison(replicas), version)
	all = slices.Concat(all, checkFunctions(replicas), checkJournals(replicas))
	if len(raisable) == len(replicas) {
		all = append(all, finding{
			formatSubject, fmt.Sprintf("the cluster has level %d, and all replicas support a higher one", newest.Members.Format),
			"upgrade the agents, and run \"epaxos member raise-format\". Until then, " + lacksBelowLevel3,
		})
	}
	return all
}

// These findings warn without failing, because each step of an upgrade waits for this command. There is no way back
// from a higher level, an upgrade is what mends a function, and a busy cluster may always have a short journal.
const (
	formatSubject  = "format"
	commandSubject = "command"
	journalSubject = "journal"
)

// checkJournals returns a finding for each replica whose journal is too small for its rate of changes.
func checkJournals(replicas []cli.ReplicaStatus) (found []finding) {
	for _, one := range replicas {
		if one.Reachable && one.Status.JournalIsShort {
			age := (time.Duration(one.Status.JournalAgeMS) * time.Millisecond).Round(time.Second)
			found = append(found, finding{
				journalSubject, fmt.Sprintf("watches, history and undo only reach back %v at replica %d", age, one.Replica),
				fmt.Sprintf("at replica %d, raise journal.bytes, free disk space, or add busy prefixes to journal.exclude",
					one.Replica),
			})
		}
	}
	return found
}

// checkFunctions returns a finding for each command of the application whose calls have recently run into a bug.
func checkFunctions(replicas []cli.ReplicaStatus) (found []finding) {
	for _, one := range replicas {
		if !one.Reachable {
			continue
		}
		for _, f := range one.Status.Functions {
			if age := time.Duration(f.FailedMS) * time.Millisecond; f.Failures > 0 && age < time.Hour {
				found = append(found, finding{
					commandSubject, fmt.Sprintf("%d calls of %s have failed at replica %d, the last one %v ago", f.Failures,
						cli.Sanitize(f.Command), one.Replica, age.Round(time.Second)),
					fmt.Sprintf("the log of replica %d has the errors of %s", one.Replica, cli.Sanitize(f.Command)),
				})
			}
		}
	}
	return found
}

// differingComparison returns the last comparison of a replica that has found a difference, or nil.
func differingComparison(replicas []cli.ReplicaStatus) *clients.ComparisonStatus {
	for _, one := range replicas {
		if one.Reachable && one.Status.Comparison != nil && len(one.Status.Comparison.Different) > 0 {
			return one.Status.Comparison
		}
	}
	return nil
}

const lacksBelowLevel3 = "a transaction can be applied in part, an increment can wrap around, Update can change " +
	"the version of a key that it only reads, and an edited command makes the replicas differ"

// checkDataComparison reports a difference that any replica has found in its last comparison, or else the newest
// result.
func checkDataComparison(replicas []cli.ReplicaStatus) finding {
	f := finding{subject: "data", detail: "not compared yet (storage.compare_period)"}
	var newest *clients.ComparisonStatus
	for _, one := range replicas {
		if !one.Reachable || one.Status.Comparison == nil {
			continue
		}
		c := one.Status.Comparison
		age := (time.Duration(c.AgeMS) * time.Millisecond).Round(time.Second)
		if len(c.Different) > 0 {
			f.detail = fmt.Sprintf("replicas %d differed from %d, %v ago", c.Different, c.Equal, age)
			f.advice = "see \"The replicas have different data\" in docs/operations.md"
			return f
		}
		if newest == nil || c.AgeMS < newest.AgeMS {
			newest, f.detail = c, fmt.Sprintf("equal on replicas %d, %v ago", c.Equal, age)
		}
	}
	return f
}

// clockSkewMax is the largest acceptable difference between clocks. The status may be a second old.
const clockSkewMax = 5 * time.Second

func checkReplica(one *cli.ReplicaStatus, newest *clients.Status, all []cli.ReplicaStatus) finding {
	f := finding{subject: fmt.Sprintf("replica %d", one.Replica)}
	if witnesses := seenBy(all, one.Replica); !one.Reachable && len(witnesses) > 0 {
		f.detail = "is connected to " + formatReplicas(witnesses) + ", but this machine cannot reach it"
		f.advice = "to examine it, allow UDP from here to " + cli.Sanitize(one.Addr) + ", or run this command on " +
			"another machine"
		return f
	}
	if !one.Reachable {
		f.detail = cli.Sanitize(one.Addr) + " does not respond"
		f.advice = "start it. If it is running, look at its log and check that its UDP port is open. If its disk is " +
			"lost, start it with an empty directory, and run \"epaxos member replace " + cli.Sanitize(one.Name) + "\""
		return f
	}
	s := one.Status
	if s.HangsMS > 0 { // the rest of its status is old
		f.detail = fmt.Sprintf("has hung for %v", (time.Duration(s.HangsMS) * time.Millisecond).Round(time.Second))
		f.advice = "its log shows where; check its disk, and restart it"
		return f
	}
	var advice []string
	if s.IsCatchingUp() {
		advice = append(advice, "wait until it has caught up; it "+s.Transfer.Progress())
	} else if reason := s.NotReady(); reason != "" {
		advice = append(advice, "it cannot serve requests: "+cli.Sanitize(reason))
	}
	if s.Members.Epoch < newest.Members.Epoch && !s.Members.SameAs(&newest.Members) {
		advice = append(advice, "it does not know the current members yet: check its connections to the others")
	}
	// One that catches up or is on probation has a finding of its own, with better advice.
	laggardExplains := slices.ContainsFunc(all, func(r cli.ReplicaStatus) bool {
		return r.Reachable && r.Replica == s.HeldBy && (r.Status.IsCatchingUp() || !r.Status.Admitted)
	})
	if s.HeldBy != 0 && time.Duration(s.HeldMS)*time.Millisecond > lagThreshold && !laggardExplains {
		advice = append(advice, fmt.Sprintf("replica %d is behind and makes no progress: start, repair or replace it",
			s.HeldBy))
	}
	if skew := time.Since(s.Time); skew.Abs() > clockSkewMax {
		advice = append(advice, fmt.Sprintf("its clock differs by %v from the clock here: synchronize both, because "+
			"certificates and logs depend on them", skew.Abs().Round(time.Second)))
	}
	for _, warning := range s.Warnings {
		advice = append(advice, cli.Sanitize(warning))
	}
	for _, peer := range s.Peers {
		running := slices.ContainsFunc(all, func(r cli.ReplicaStatus) bool {
			return r.Reachable && r.Replica == peer.Replica
		})
		if running && !peer.Up {
			advice = append(advice, fmt.Sprintf("it is not connected to replica %d: %s", peer.Replica,
				cli.Sanitize(cmp.Or(peer.LastError, "it is still trying"))))
		}
	}
	f.advice = strings.Join(advice, "; ")
	f.detail = formatState(s)
	if f.advice != "" && s.NotReady() == "" {
		f.detail = "running" // "ok" would contradict the advice
	}
	f.detail += fmt.Sprintf(", %s free", formatBytes(s.DiskFree))
	return f
}
