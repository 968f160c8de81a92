package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/clients"
)

// How the command line shows api.Diagnose: in "status" and "check", and after any request that the cluster could not
// serve.

// Diagnose examines the cluster by the statuses of the replicas that have responded.
func Diagnose(all []ReplicaStatus) api.Diagnosis { return api.Diagnose(ReachableStatuses(all)...) }

// ReachableStatuses returns those of the replicas that have responded.
func ReachableStatuses(all []ReplicaStatus) (statuses []*api.Status) {
	for _, one := range all {
		if one.Reachable {
			statuses = append(statuses, one.Status)
		}
	}
	return statuses
}

// FormatDiagnosis returns a line with the summary, and one for each problem.
func FormatDiagnosis(d *api.Diagnosis) string {
	lines := []string{Sanitize(d.Summary)}
	if d.Writes != api.WritesWork {
		lines[0] += ". What to do: " + Sanitize(d.Advice)
	}
	for _, p := range d.Problems {
		lines = append(lines, "  "+Sanitize(fmt.Sprintf("%s %s. What to do: %s", p.Subject, p.Detail, p.Advice)))
	}
	return strings.Join(lines, "\n")
}

// diagnosisTimeout is short, because the command has already used up its own timeout.
const diagnosisTimeout = time.Second

// diagnosedError is the error of a request, with what the nearest replica knows about its cause.
type diagnosedError struct {
	error
	diagnosis api.Diagnosis
}

func (e *diagnosedError) Unwrap() error { return e.error }

// withDiagnosis adds the diagnosis to an error if the cluster could not serve a request, and writes do not work.
func withDiagnosis(ctx context.Context, client *clients.Client, err error) error {
	if e, ok := errors.AsType[*clients.Error](err); !ok || !isCausedByCluster(e) || len(client.Replicas()) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, diagnosisTimeout)
	defer cancel()
	status, failed := client.Admin().Status(ctx, 0)
	if failed != nil {
		return err
	}
	diagnosis := api.Diagnose(status)
	if diagnosis.Writes == api.WritesWork {
		return err
	}
	if coded, ok := errors.AsType[*ExitError](err); ok {
		return &ExitError{Code: coded.Code, Err: &diagnosedError{coded.Err, diagnosis}}
	}
	return &diagnosedError{err, diagnosis}
}

// isCausedByCluster reports whether a request has failed because of the state of the cluster.
func isCausedByCluster(e *clients.Error) bool {
	return e.Outcome != clients.Applied && (e.Code == clients.CodeTimeout || e.Is(clients.ErrUnavailable))
}

// explainUnserved returns the lines that say why the cluster could not serve a request, or how to find that out.
func explainUnserved(err error) string {
	if diagnosed, ok := errors.AsType[*diagnosedError](err); ok {
		return "\n" + FormatDiagnosis(&diagnosed.diagnosis)
	}
	return "\n\"epaxos status\" shows whether writes work, and why not."
}
