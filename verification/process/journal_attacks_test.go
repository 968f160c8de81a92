package process

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks fill the journal that the polls of the victim search.

func init() {
	changes := flood{conns: 1, depth: 2, request: func(c *rawConn) wire.ClientRequest {
		key := "a/" + c.addr[len(c.addr)-2:]
		return command(txn(2000, func(int) wire.Op { return put(key, 0) }))
	}}
	// New watches of a key that does not exist are answered at once, and use up the budget for polls.
	polls := flood{conns: 2, depth: 4000, request: always(watchOf("a/none", nil))}
	scan := wire.WatchRequest{From: []byte("a/w/"), End: []byte("a/w0"), WithState: true}
	request := wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &scan)}
	scans := flood{conns: 1, depth: 3000, request: always(request)}
	attacks = append(attacks,
		attack{"many-changes", nil, []flood{changes}},
		attack{"changes-and-polls", nil, []flood{changes, polls}},
		attack{"changes-and-scans", putShortKeys, []flood{changes, scans}},
	)
}

func putShortKeys(c *rawConn) {
	mustDo(c, command(txn(wire.WatchEventsMax, func(i int) wire.Op { return put(smallValueKey(i), 0) })))
}

func watchOf(key string, token []byte) wire.ClientRequest {
	poll := wire.WatchRequest{From: []byte(key), End: []byte(key + "\x00"), Token: token, WaitMillis: 30_000}
	return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
}

// prepareWatches opens watches of one key. The probe writes this key, and waits until each of them has the change.
func prepareWatches(t *testing.T, watcher *rawConn, count int) func(*rawConn) error {
	key, tokens := "v-watched/"+watcher.addr, map[uint64][]byte{}
	poll := func(token []byte) error {
		tokens[watcher.lastID+1] = token
		return watcher.send(watchOf(key, token))
	}
	body, err := watcher.call(watchOf(key, nil))
	require.NoError(t, err)
	first, err := wire.DecodeWatchResult(body)
	require.NoError(t, err)
	for range count {
		require.NoError(t, poll(first.Token))
	}
	receive := func() (events int, err error) {
		response, err := watcher.receive()
		token := tokens[response.ID]
		switch delete(tokens, response.ID); {
		case err != nil:
			return 0, err
		case response.Retryable:
			return 0, poll(token)
		case response.Code != wire.CodeOK:
			return 0, fmt.Errorf("code %d: %s", response.Code, response.Detail)
		}
		result, err := wire.DecodeWatchResult(response.Result)
		if result.Resync {
			return 0, errors.New("a watch must resync")
		}
		return len(result.Events), errors.Join(err, poll(result.Token))
	}
	return func(c *rawConn) error {
		err := c.do(command(put(key, 8)))
		for left, events := count, 0; left > 0 && err == nil; left -= events {
			events, err = receive()
		}
		return err
	}
}
