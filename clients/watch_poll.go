package clients

import (
	"context"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// pollReply is the response to a poll.
type pollReply struct {
	Reply
	sharedResult func() (wire.WatchResult, error) // decodes it once, for all watches with WithSharedValues
}

// sharedPoll is a poll in flight, for which other watches may wait.
type sharedPoll struct {
	done  chan struct{} // closed when reply and err are set
	reply pollReply
	err   error
}

// pollShared is like pollAlone, but waits for an equal poll if one is in flight. Watches of the same keys get the same
// token from a response, so from then on, a change costs the replica one response for all of them.
//
// A poll belongs to the watch that has sent it, and ends with its context. If it fails, the others send their own.
// The result must not be modified.
func (c *Client) pollShared(ctx context.Context, request Request, timeout time.Duration) (pollReply, error) {
	key, own := string(request.Payload), &sharedPoll{done: make(chan struct{})}
	found, isShared := c.sharedPolls.LoadOrStore(key, own)
	if !isShared {
		own.reply, own.err = c.pollAlone(ctx, request, timeout)
		c.sharedPolls.Delete(key)
		close(own.done)
		return own.reply, own.err
	}
	other := found.(*sharedPoll)
	select {
	case <-other.done:
		if other.err == nil {
			return other.reply, nil
		}
	case <-ctx.Done(): // pollAlone reports it
	}
	return c.pollAlone(ctx, request, timeout)
}

// pollAlone sends the poll of a watch, and waits for the response.
func (c *Client) pollAlone(ctx context.Context, request Request, timeout time.Duration) (pollReply, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	f := c.startOperation(ctx, request, wire.RequestWatch)
	select {
	case <-f.Done():
	case <-ctx.Done():
	case <-c.pool.longQuorumLoss(): // there may be no replica that could refuse the poll
		f.fail(CodeIsolated, "the client reaches no replica that has a quorum")
	}
	reply, err := f.Wait()
	decode := func() (wire.WatchResult, error) { return wire.DecodeWatchResult(reply.Result) }
	return pollReply{reply, sync.OnceValues(decode)}, err
}
