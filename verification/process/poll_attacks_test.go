package process

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func init() {
	attacks = append(attacks,
		attack{"nested-polls", nil, nestedPolls()},
		attack{asReader + "polls", nil, []flood{{conns: 3, depth: 3500, request: func(c *rawConn) wire.ClientRequest {
			return endlessPoll(c, "v")
		}}}},
	)
}

// nestedPolls keeps 10,500 polls on a path through their index, and writes keys that are compared with all of them.
func nestedPolls() []flood {
	const depthMax = 100
	prefix := func(depth int) string { return "a/" + strings.Repeat("p", depth) }
	polls := flood{conns: 3, depth: 3500, request: func(c *rawConn) wire.ClientRequest {
		if rand.IntN(8) == 0 {
			return endlessPoll(c, prefix(1+rand.IntN(depthMax)))
		}
		return endlessPoll(c, prefix(1+rand.IntN(4)))
	}}
	return []flood{polls, commands(4, func(*rawConn) wire.Op {
		return txn(260, func(i int) wire.Op { return put(fmt.Sprint(prefix(depthMax), i), 0) })
	})}
}

// endlessPoll returns a poll whose token claims all future instances, so that no change ends it.
func endlessPoll(c *rawConn, prefix string) wire.ClientRequest {
	poll := wire.WatchRequest{From: []byte(prefix), End: []byte(wire.PrefixEnd(prefix)), WaitMillis: 30_000}
	request := func() wire.ClientRequest {
		return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
	}
	if c.watchToken == nil {
		c.watchToken = orExit(wire.DecodeWatchResult(orExit(c.call(request())))).Token
	}
	token := orExit(wire.DecodeWatchToken(c.watchToken))
	token.RangeHash = wire.RangeHash(poll.From, poll.End)
	for r := range epaxos.ReplicaID(3) {
		token.Delivered.AddRange(r+1, 1, 1<<40)
	}
	poll.Token = wire.AppendWatchToken(nil, &token)
	return request()
}
