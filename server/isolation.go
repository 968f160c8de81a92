package server

import "github.com/epaxos/epaxos/internal/wire"

// A replica that is cut off from its quorum refuses requests, so that clients can turn to another one instead of
// waiting for their deadlines. The node does this for the requests that it has. This file does it for the others, such
// as those that are still in the queue.

// isolatedAfterFactor is the multiple of Timing.Suspect after which a replica without a quorum is isolated (rule L16).
// With the default, a peer can restart in that time, and a lock of Consul with the shortest usual TTL cannot expire.
const isolatedAfterFactor = 5

// refuseRequestsNeedingQuorum refuses the requests that a node which is isolated or catching up cannot refuse itself.
// These are the open commands that only read, and the requests that wait in the queue. The latter would never reach the
// node: a user may only have so many requests in flight, and those cannot end without a quorum.
func (l *loop) refuseRequestsNeedingQuorum() {
	refusal := l.node.IsolatedOrCatchingUpErr()
	if refusal == nil || l.node.DiskFull() != nil {
		return
	}
	for _, req := range l.queue.Remove((*request).needsQuorum) {
		l.requests.refuse(req.Proposal, refusal)
	}
	for id, req := range l.requests.byID {
		switch {
		case req.kind == kindRead && req.needsQuorum(): // it may have become a command
			l.node.CancelRead(id)
			fallthrough
		case req.kind == kindCommand && req.Footprint.ReadsOnly():
			l.requests.refuse(id, refusal)
		}
	}
}

// needsQuorum reports whether a request is a command, a poll or a linearizable read.
func (req *request) needsQuorum() bool {
	return req.kind != kindInspection && (req.kind != kindRead || req.Consistency == wire.Linearizable)
}
