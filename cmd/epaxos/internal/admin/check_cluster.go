package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// The findings about a running cluster. Whether writes work is decided by api.Diagnose, and only presented here.

// checkCluster returns findings about writes, each replica, the comparison of their data, and their versions.
func checkCluster(replicas []cli.ReplicaStatus, d *api.Diagnosis) []finding {
	all := []finding{{"writes", cli.Sanitize(d.Summary), sanitizeAdvice(d.Advice)}}
	newest := cli.NewestStatus(replicas)
	if newest == nil {
		return all
	}
	for i := range replicas {
		all = append(all, checkReplica(&replicas[i], replicas, d))
	}
	for _, p := range d.Problems {
		if p.Replica == 0 {
			all = append(all, finding{"link", cli.Sanitize(p.Subject + " " + p.Detail), sanitizeAdvice(p.Advice)})
		}
	}
	all = append(all, checkWaitingReplicas(replicas)...)
	all = append(all, checkDataComparison(replicas), checkVersions(replicas))
	all = append(all, checkBackup(replicas, newest)...)
	return slices.Concat(all, checkFunctions(replicas), checkJournals(replicas), checkFormat(replicas, newest))
}

// sanitizeAdvice is like cli.Sanitize, but leaves an empty text empty instead of returning "-".
func sanitizeAdvice(advice string) string { return cli.Choose(advice == "", "", cli.Sanitize(advice)) }

func checkVersions(replicas []cli.ReplicaStatus) finding {
	versions := map[string]bool{}
	for _, s := range cli.ReachableStatuses(replicas) {
		versions[s.Version] = true
	}
	f := finding{subject: "version", detail: cli.Sanitize(strings.Join(slices.Sorted(maps.Keys(versions)), ", "))}
	if len(versions) > 1 {
		f.detail += "; the upgrade is not finished" // no failure, because each of its steps waits for this command
	}
	return f
}

// checkFormat returns a finding if all replicas support a higher format level than the cluster has.
func checkFormat(replicas []cli.ReplicaStatus, newest *clients.Status) []finding {
	level := newest.Members.Format
	for _, one := range replicas {
		if !one.Reachable || len(one.Status.Formats) != 2 || one.Status.Formats[1] <= level {
			return nil
		}
	}
	return []finding{{
		formatSubject, fmt.Sprintf("the cluster has level %d, and all replicas support a higher one", level),
		"run \"epaxos member raise-format\", and then upgrade the agents and clients. Until then, the cluster lacks the " +
			"features and fixes of the new level, which the changelog lists",
	}}
}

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

// checkReplica returns the problem that the diagnosis has found with a replica, and its lesser ones.
func checkReplica(one *cli.ReplicaStatus, all []cli.ReplicaStatus, d *api.Diagnosis) finding {
	f := finding{subject: fmt.Sprintf("replica %d", one.Replica)}
	var advice []string
	if p := d.ProblemOf(one.Replica); p != nil {
		f.detail = cli.Sanitize(p.Subject + " " + p.Detail)
		advice = append(advice, cli.Sanitize(p.Advice))
	}
	switch witnesses := replicasConnectedTo(all, one.Replica); {
	case !one.Reachable && len(witnesses) > 0:
		f.detail = cmp.Or(f.detail, "is connected to "+formatReplicas(witnesses)) + ", but this machine cannot reach it"
		advice = append(advice, "to examine it, allow UDP from here to "+cli.Sanitize(one.Addr)+", or run this command "+
			"on another machine")
	case one.Reachable && one.Status.HangsMS == 0 && one.Status.BusyMS == 0: // otherwise, its status is old
		advice = append(advice, adviceForMinorProblems(one.Status, all, d)...)
		state := formatState(one.Status)
		if state == "ok" && len(advice) > 0 {
			state = "running" // "ok" would contradict the advice
		}
		f.detail = cmp.Or(f.detail, fmt.Sprintf("%s, %s free", state, formatBytes(one.Status.DiskFree)))
	}
	f.advice = strings.Join(advice, "; ")
	return f
}

// clockSkewMax is the largest acceptable difference between clocks. The status may be a second old.
const clockSkewMax = 5 * time.Second

// adviceForMinorProblems returns advice for what is wrong with a replica, but does not decide whether writes work.
func adviceForMinorProblems(s *clients.Status, all []cli.ReplicaStatus, d *api.Diagnosis) (advice []string) {
	if s.State() == api.StateNoQuorum && d.ProblemOf(s.Replica) == nil {
		advice = append(advice, "it serves requests again when the other problems are fixed")
	}
	if newest := cli.NewestStatus(all); s.Members.Epoch < newest.Members.Epoch && !s.Members.SameAs(&newest.Members) {
		advice = append(advice, "it does not know the current members yet: check its connections to the others")
	}
	if seesLaggingVoter(s, all) && d.ProblemOf(s.HeldBy) == nil && d.Writes != api.WritesBlocked {
		advice = append(advice, fmt.Sprintf("replica %d is behind and makes no progress: look at its log", s.HeldBy))
	}
	if skew := time.Since(s.Time); skew.Abs() > clockSkewMax {
		advice = append(advice, fmt.Sprintf("its clock differs by %v from the clock here: synchronize both, because "+
			"certificates and logs depend on them", skew.Abs().Round(time.Second)))
	}
	for _, warning := range s.Warnings {
		advice = append(advice, cli.Sanitize(warning))
	}
	return advice
}
