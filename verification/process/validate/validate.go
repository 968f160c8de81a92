// Package validate checks the results of a run with real processes. As in the rest of this module, errors contain the
// name of the violated invariant.
package validate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// searchTimeout limits each search for a valid order.
const searchTimeout = 40 * time.Second

// visualizeTimeout limits the additional search after a violation has been found.
const visualizeTimeout = 5 * time.Second

// History checks that a history is linearizable. If there is an error, a report is returned as well.
//
// We start with CheckOrder, because it is fast. The search that follows may take too long if there are hundreds of
// transactions with an unknown outcome. In that case, we search each key separately. If this is still not sufficient,
// the check fails.
func History(operations []lincheck.Operation) (lincheck.Report, error) {
	report, err := lincheck.CheckOrder(operations)
	if err := verdictError(report, err); err != nil {
		// If the search finds the same violation in time, its report contains a picture.
		searched, searchErr := lincheck.Check(operations, visualizeTimeout)
		if searchErr == nil && searched.Verdict == lincheck.NotLinearizable {
			report = searched
		}
		return report, err
	}
	report, err = lincheck.Check(operations, searchTimeout)
	if err != nil || report.Verdict != lincheck.Undecided {
		return report, verdictError(report, err)
	}
	for _, part := range lincheck.SplitByKey(operations) {
		one, err := lincheck.Check(part, searchTimeout)
		if err := verdictError(one, err); err != nil {
			return one, err
		}
	}
	return report, nil
}

func verdictError(report lincheck.Report, err error) error {
	switch {
	case err != nil:
		return fmt.Errorf("the history cannot be checked: %w", err)
	case report.Verdict == lincheck.Undecided:
		return fmt.Errorf("the history of %q could not be decided in %v: %s", report.FailedKey, searchTimeout, report.Detail)
	case report.Verdict == lincheck.NotLinearizable:
		return fmt.Errorf("violation of linearizability: %q: %s", report.FailedKey, report.Detail)
	}
	return nil
}

// Statuses checks that each replica of an idle cluster is admitted, accepts writes, and has received no malformed
// message.
func Statuses(all []cluster.ReplicaStatus) error {
	for _, r := range all {
		switch s := r.Status; {
		case s.Malformed > 0:
			return fmt.Errorf("violation of integrity: replica %d received %d invalid messages",
				r.Replica, s.Malformed)
		case s.DiskFull != "":
			return fmt.Errorf("violation of progress: replica %d rejects writes although its disk is not full: %s",
				r.Replica, s.DiskFull)
		case !s.Admitted:
			return fmt.Errorf("violation of progress: replica %d waits for a quorum although all replicas run", r.Replica)
		}
	}
	return nil
}

// States terminates all replicas and compares the data in their directories.
func States(ctx context.Context, c *cluster.Cluster) (cluster.State, error) {
	for _, r := range c.Replicas {
		if code, err := r.Terminate(ctx); err != nil || code != 0 {
			return nil, errors.Join(err,
				fmt.Errorf("violation of progress: replica %d exited with code %d after SIGTERM", r.ID, code))
		}
	}
	var first cluster.State
	for i, r := range c.Replicas {
		state, err := r.State()
		if err != nil {
			return first, fmt.Errorf("violation of durability: %w", err)
		}
		if i == 0 {
			first = state
		}
		if key, differs := first.Difference(state); differs {
			return first, fmt.Errorf("violation of order: after the same commands, replicas %d and %d differ at the key %q",
				c.Replicas[0].ID, r.ID, key)
		}
	}
	if len(first) == 0 {
		return first, errors.New("violation of durability: the replicas have no data")
	}
	return first, nil
}

// crashMessages occur in the log of a process if it has crashed because of a bug.
var crashMessages = []string{"panic:", "fatal error:", "SIGSEGV", "SIGBUS", "goroutine 1 ", "DATA RACE", "malformed"}

// Logs checks that no replica has crashed because of a bug.
func Logs(c *cluster.Cluster) error {
	for _, r := range c.Replicas {
		text, err := r.Output()
		if err != nil {
			return err
		}
		for _, word := range crashMessages {
			if at := strings.Index(text, word); at >= 0 {
				return fmt.Errorf("violation of integrity: replica %d logged %q: %.2000s", r.ID, word, text[at:])
			}
		}
	}
	return nil
}
