package redis

import (
	"context"
	"errors"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	errOutOfMemory    = respError("OOM this user holds too much of the agent's memory: try again later")
	errTooManyClients = respError("ERR max number of clients reached")
	errContended      = respError("NOTAPPLIED other clients kept changing the keys; nothing was written")
	errTooManyKeys    = respError("ERR the keys of a command, transaction or script exceed 512 KiB, where each key " +
		"counts at least 256 bytes; nothing was written")
	// errMustSplitBatch asks for a smaller batch. A single invocation that runs alone never fails with it.
	errMustSplitBatch = respError("NOTAPPLIED the batch has to be split")
)

// errorReply converts an error to a reply. We avoid the code TRYAGAIN of Redis: if the first command of a pipeline
// fails with it, go-redis repeats the whole pipeline, including the commands that have succeeded.
func errorReply(err error) respError {
	if f, ok := errors.AsType[respError](err); ok {
		return f
	}
	if limit, ok := errors.AsType[*wire.LimitError](err); ok {
		return respErrorf("ERR %v; nothing was written", limit)
	}
	switch outcome := clients.OutcomeOf(err); {
	case outcome == clients.Unknown:
		return respErrorf("UNKNOWN the command may or may not take effect: %v", err)
	case errors.Is(err, clients.ErrForbidden):
		return respErrorf("NOPERM %v", err)
	case errors.Is(err, clients.ErrQuota):
		return respErrorf("OOM %v", err)
	case outcome == clients.Applied, errors.Is(err, clients.ErrInvalid):
		return respErrorf("ERR %v", err)
	default:
		return respErrorf("NOTAPPLIED %v", err)
	}
}

// isRefusedForContent reports whether a batch had no effect because of something that it contains, such as a forbidden
// key, or because of its size. A part of it may succeed.
func isRefusedForContent(err error) bool {
	for _, refusal := range []error{
		errMustSplitBatch,
		errTooManyKeys,
		errOutOfMemory,
		errOverBudget,
		clients.ErrForbidden,
		clients.ErrInvalid,
		clients.ErrQuota,
	} {
		if errors.Is(err, refusal) {
			_, fromCluster := errors.AsType[*clients.Error](err)
			return !fromCluster || clients.OutcomeOf(err) == clients.NotApplied
		}
	}
	return false
}

// commandContext returns a context for one stage of a command. It ends after Options.Timeout, or with the server.
func (s *Server) commandContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.ctx, s.options.Timeout)
}

// executePending executes the pending commands and sends their replies.
func (c *conn) executePending() {
	c.executePendingNoFlush()
	c.flush()
}

// flush sends the encoded replies. If that fails, the connection ends.
func (c *conn) flush() (ok bool) {
	ok = c.out.Flush() == nil
	c.isClosing = c.isClosing || !ok
	return ok
}

// executePendingNoFlush executes the pending commands, and leaves it to the caller to flush the last replies. It tries
// all of them at once. After a refusal, it tries half as many, so that only the command that is the cause fails.
func (c *conn) executePendingNoFlush() {
	invocations, parsedBytes := c.pendingInvocations, c.workMemory.Bytes()
	c.pendingInvocations = nil
	c.pendingBytes = 0
	c.pendingOperationsBytes = 0
	defer c.workMemory.Set(0)
	for limit := len(invocations); len(invocations) > 0; c.workMemory.Set(parsedBytes) {
		length, _ := leadingInvocations(invocations, limit)
		j, err := c.execute(invocations[:length])
		length, count := leadingInvocations(j.invocations, limit)
		if isRefusedForContent(err) && count > 1 {
			limit = count / 2
			continue
		}
		for i, inv := range invocations[:length] {
			switch {
			case err == nil:
				c.out.encode(j.replies[i])
			case inv.usesCluster():
				c.out.encode(errorReply(err))
			default:
				c.out.encode(inv.makeReply(nil))
			}
		}
		invocations = invocations[length:]
		if len(invocations) == 0 || !c.flush() {
			return
		}
		if err == nil {
			limit = 2 * max(count, 1)
		}
	}
}

// leadingInvocations returns the length of the longest prefix in which at most limit invocations use the cluster, and
// their number.
func leadingInvocations(invocations []invocation, limit int) (length, count int) {
	for i := range invocations {
		if invocations[i].usesCluster() {
			if count == limit {
				return i, count
			}
			count++
		}
	}
	return len(invocations), count
}

// execute executes invocations, or at least the first one, atomically and in order. It returns a job with the
// invocations that the replies or the error are for. Invocations that need a view share a batch with those of other
// connections. If that is refused, the connection runs its own batches for some time, so that it does not delay the
// others again.
func (c *conn) execute(invocations []invocation) (*job, error) {
	j := &job{invocations: invocations, memory: c.workMemory, parsedBytes: c.workMemory.Bytes(), arrivedAt: time.Now()}
	small := j.parsedBytes+c.inputMemory.Bytes() < queuedJobInputBytesMax
	if names := j.queueNames(); len(names) > 0 && small && j.arrivedAt.After(c.unsharedBatchUntil) {
		if err := c.user.queues.execute(j, names); !isRefusedForContent(err) {
			return j, err
		}
		c.unsharedBatchUntil = time.Now().Add(c.server.options.Timeout)
	}
	return j, newBatch(c.server, c.user, []*job{j}, false).execute()
}

// executeInvocation executes one invocation at once. No others may be pending.
func (c *conn) executeInvocation(inv invocation) (reply, error) {
	j, err := c.execute([]invocation{inv})
	if err != nil {
		return nil, err
	}
	return j.replies[0], nil
}
