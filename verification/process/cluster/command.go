package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

// ExitRetired is the exit code of a replica if its directory must never be used again.
const ExitRetired = 6

// CommandResult is the result of a command.
type CommandResult struct {
	ExitCode       int
	Stdout, Stderr string
}

// Err returns an error if the exit code is not 0.
func (r CommandResult) Err() error {
	if r.ExitCode == 0 {
		return nil
	}
	return fmt.Errorf("exit code %d: %s%s", r.ExitCode, r.Stdout, r.Stderr)
}

// Command runs the binary with the profile of the cluster's clients. It only returns an error if the binary cannot be
// run.
func (c *Cluster) Command(ctx context.Context, args ...string) (CommandResult, error) {
	cmd := exec.CommandContext(ctx, c.options.Binary, args...)
	cmd.Env = append(os.Environ(), "EPAXOS_PROFILE="+c.profilePath)
	var out, errs strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := c.AtSite(1, cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		return CommandResult{}, fmt.Errorf("run %v: %w", args, err)
	}
	return CommandResult{cmd.ProcessState.ExitCode(), out.String(), errs.String()}, nil
}

// ReplicaStatus is an entry of `epaxos status -o json`.
type ReplicaStatus struct {
	Replica   epaxos.ReplicaID `json:"replica"`
	Reachable bool             `json:"reachable"`
	Error     string           `json:"error"`
	Status    server.Status    `json:"status"`
}

// Status runs `epaxos status`. It does not return an error if no replica responds.
func (c *Cluster) Status(ctx context.Context) ([]ReplicaStatus, error) {
	result, err := c.Command(ctx, "status", "-o", "json")
	if err != nil || result.Stdout == "" {
		return nil, err
	}
	var all []ReplicaStatus
	if err := json.Unmarshal([]byte(result.Stdout), &all); err != nil {
		return nil, fmt.Errorf("decode the status: %w\n%s", err, result.Stdout)
	}
	return all, nil
}

// AwaitConvergence waits until all replicas have executed the same commands and none is waiting. There must be no load.
// Without load, the replicas stay equal once they are, so one status of each replica is sufficient, even if it is
// slightly outdated.
func (c *Cluster) AwaitConvergence(ctx context.Context) ([]ReplicaStatus, error) {
	var last []ReplicaStatus
	for {
		all, err := c.Status(ctx)
		if err != nil && ctx.Err() == nil {
			return nil, err
		}
		if len(all) > 0 {
			last = all
		}
		if c.converged(all) {
			return all, nil
		}
		if !Sleep(ctx) {
			text, _ := json.Marshal(last) // cannot fail, because it was decoded from JSON
			return nil, fmt.Errorf("violation of progress: the replicas do not become equal: %w\n%s",
				context.Cause(ctx), text)
		}
	}
}

func (c *Cluster) converged(all []ReplicaStatus) bool {
	if len(all) != len(c.Replicas) {
		return false
	}
	first := all[0].Status
	for _, r := range all {
		s := r.Status
		if !r.Reachable || s.Pending+s.InFlight+s.Queued > 0 || len(s.Executed) != len(all) ||
			!slices.Equal(s.Executed, first.Executed) || !slices.Equal(s.HighestSlots, first.Executed) {
			return false
		}
	}
	return true
}
