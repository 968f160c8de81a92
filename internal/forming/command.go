package forming

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/progress"
)

// Command forms a cluster.
type Command struct {
	Goal       Goal
	BackupFile string   // contains Goal.Backup
	Endpoints  []string // addresses of one or more replicas
	Sender     RPCSender
	Progress   func(text string) // is told each step, and what the command waits for; several goroutines call it
}

// ErrIncomplete means that the context has ended before all replicas were members. The command can be repeated.
var ErrIncomplete = errors.New("the cluster is not complete yet")

const (
	// retryPause is the average pause before the command asks the replicas again.
	retryPause = 200 * time.Millisecond
	// refusalsMax is how many steps may be refused. Concurrent commands cause a few refusals, and a full disk any number.
	refusalsMax = 5
)

// Form forms a cluster from the replicas in the join list of the endpoints, unless it exists already. When all of them
// are members, it returns their descriptions, and whether the cluster existed before this command changed anything.
func (c *Command) Form(ctx context.Context) (s Survey, existed bool, err error) {
	existed = true
	addrs := c.Endpoints
	refusals := 0
	state := "" // the last text for Progress
	for ctx.Err() == nil {
		results := c.Sender.SendToAll(ctx, addrs, &Request{Kind: KindDescribe})
		next, err := c.decide(ctx, &results, addrs)
		if err == nil && next.kind == "" && !existed {
			next = stepAwaitingReadiness(results.Survey)
		}
		if err != nil || next.kind == "" {
			return results.Survey, existed, err
		}
		asked := addrs
		if len(results.Survey) > 0 {
			addrs = sortedSet(results.Survey.addrs(), results.Survey.joinAddrs())
		}
		if next.kind == KindDescribe && ctx.Err() == nil && len(sortedSet(asked, addrs)) > len(sortedSet(asked)) {
			continue // we have only just learned some of the addresses
		}
		if text := describeStep(next, &results); text != state && (ctx.Err() == nil || state == "") {
			state = text
			c.Progress(text)
		}
		if next.kind != KindDescribe {
			results, existed = c.send(ctx, next), false
			if len(results.Refusals)+len(results.Errors) == 0 {
				continue
			}
			for _, addr := range slices.Sorted(maps.Keys(results.Errors)) {
				c.Progress(fmt.Sprintf("%s has failed to %s, will try again: %v", addr, next.kind, results.Errors[addr]))
			}
			for addr, refusal := range results.Refusals {
				refusals++
				if refusals > refusalsMax*len(addrs) {
					return nil, false, fmt.Errorf("%s refuses to %s: %s", addr, next.kind, refusal)
				}
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(retryPause/2 + rand.N(retryPause)):
		}
	}
	return nil, false, fmt.Errorf("%w: %s: %w", ErrIncomplete, cmp.Or(state, "no replica was asked"), context.Cause(ctx))
}

// stepAwaitingReadiness waits for the members that do not serve requests yet, so that the operator's next command finds
// them all.
func stepAwaitingReadiness(s Survey) step {
	addrs := filter(s.addrs(), func(addr string) bool { return s[addr].Replica != 0 && !s[addr].Ready })
	if len(addrs) > 0 {
		return step{kind: KindDescribe, addrs: addrs}
	}
	return step{}
}

// decide returns the next step after the replicas at some addresses have been asked for their descriptions.
func (c *Command) decide(ctx context.Context, r *Results, asked []string) (step, error) {
	if err := r.certificateError(); err != nil {
		return step{}, err
	}
	for addr, refusal := range r.Refusals {
		return step{}, fmt.Errorf("%s refuses: %s", addr, refusal)
	}
	if len(r.Survey) == 0 {
		return step{kind: KindDescribe, addrs: asked}, nil
	}
	next, err := c.Goal.next(r.Survey)
	if err != nil || next.kind != KindPrepare {
		return next, err
	}
	if unsure, err := c.Sender.checkOneReplicaPerEntry(ctx, r); err != nil || len(unsure) > 0 {
		return step{kind: KindDescribe, addrs: unsure}, err
	}
	return next, nil
}

// certificateError returns an error if a replica and the caller do not accept each other's certificates, or if one is
// revoked. A certificate that is only rejected because of the time is no such error, since it may soon be valid.
func (r *Results) certificateError() error {
	for _, addr := range slices.Sorted(maps.Keys(r.Errors)) {
		if err := r.Errors[addr]; errors.Is(err, errRevoked) {
			return fmt.Errorf("%s: %w: issue a new one, or remove the machine that was revoked from --join", addr, err)
		} else if errors.Is(err, dial.ErrUntrusted) {
			return fmt.Errorf("%s belongs to another cluster or authority: correct --join, or the certificates: %w",
				addr, err)
		}
	}
	return nil
}

// send sends the request of a step.
func (c *Command) send(ctx context.Context, s step) Results {
	request := &Request{Kind: s.kind, Plan: s.plan}
	if s.kind != KindPrepare || s.plan.Backup == "" {
		return c.Sender.SendToAll(ctx, s.addrs, request)
	}
	return sendToEach(s.addrs, func(addr string) (*Response, error) {
		file, err := os.Open(c.BackupFile)
		if err != nil {
			return &Response{Refusal: err.Error()}, nil
		}
		defer file.Close() // read only
		return c.Sender.send(ctx, addr, request, progress.Reader(file, "sending the backup to "+addr, c.Progress))
	})
}

// describeStep describes a step for people.
func describeStep(s step, r *Results) string {
	replicas := make([]string, len(s.addrs))
	for i, addr := range s.addrs {
		replicas[i] = addr
		if r.Errors[addr] != nil {
			replicas[i] = r.failure(addr)
		} else if d := r.Survey[addr]; d != nil {
			replicas[i] = d.Name
		}
	}
	verb := "waiting for "
	switch {
	case s.kind == KindActivate:
		verb = "starting "
	case s.kind == KindPrepare && s.plan.Backup != "":
		verb = "sending the backup to "
	case s.kind == KindPrepare:
		verb = "preparing "
	}
	return verb + strings.Join(replicas, ", ")
}
