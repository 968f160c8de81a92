package process

import (
	"cmp"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

var (
	victimBurstsFlag = flag.String("victim-bursts", "", "the victim of TestIsolation also sends these kinds of bursts in turn")
	burstSizeFlag    = flag.Int("burst-size", 100, "the requests in each of -victim-bursts")
)

func folder(i int) string { return fmt.Sprintf("v-burst/%04d/", i) }

func listOf(prefix string) wire.Op {
	return wire.Op{Kind: wire.OpRange, Key: []byte(prefix), End: []byte(wire.PrefixEnd(prefix))}
}

// burstRequests return request i of a burst. Each has its own lease and folder.
var burstRequests = map[string]func(i int, lease epaxos.SessionID) wire.ClientRequest{
	"lists": func(i int, _ epaxos.SessionID) wire.ClientRequest { return read(wire.Linearizable, listOf(folder(i))) },
	"gets":  func(i int, _ epaxos.SessionID) wire.ClientRequest { return read(wire.Linearizable, get(folder(i)+"k")) },
	"puts":  func(i int, _ epaxos.SessionID) wire.ClientRequest { return command(put(folder(i)+"k", 8)) },
	"hot":   func(int, epaxos.SessionID) wire.ClientRequest { return command(put("v-hot", 8)) },
	"blobs": func(i int, _ epaxos.SessionID) wire.ClientRequest { return command(put(folder(i)+"b", 64<<10)) },
	"uneven": func(i int, _ epaxos.SessionID) wire.ClientRequest { // the largest request, a medium one, and small ones
		if i == 0 {
			return command(txn(4, func(j int) wire.Op { return put(fmt.Sprint(folder(i), "b", j), 975<<10) }))
		}
		return command(put(folder(i)+"b", max(8, (2-i)*180<<10)))
	},
	"multigets": func(int, epaxos.SessionID) wire.ClientRequest {
		return read(wire.Linearizable, txn(100, func(i int) wire.Op { return get(fmt.Sprintf("v-multi/%092d", i)) }))
	},
	"mixed": func(i int, _ epaxos.SessionID) wire.ClientRequest {
		if i%2 == 0 {
			return command(put(folder(i)+"k", 8))
		}
		return read(wire.Linearizable, listOf(folder(i-1)))
	},
	"clears": func(i int, _ epaxos.SessionID) wire.ClientRequest {
		op := listOf(folder(i) + "x")
		op.Kind = wire.OpDeleteRange
		return command(op)
	},
	"overdue": func(i int, _ epaxos.SessionID) wire.ClientRequest {
		op := put(fmt.Sprint("v-ttl/", i), 8)
		op.Expiry.TTLMillis = 1
		return command(op)
	},
	"appends": func(i int, _ epaxos.SessionID) wire.ClientRequest {
		return command(wire.Op{Kind: wire.OpAppend, Key: fmt.Append(nil, "v-append/", i)})
	},
	"counts": func(i int, _ epaxos.SessionID) wire.ClientRequest { // each is deferred (rule X12)
		op := listOf("v-count/")
		op.Options = wire.RangeCount
		return command(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{op, put(folder(i)+"k", 8)}})
	},
	"peeks": func(int, epaxos.SessionID) wire.ClientRequest { return peekRequest() },
	"inspects": func(_ int, lease epaxos.SessionID) wire.ClientRequest {
		return sessionOp(lease, wire.SessionInspect, 0)
	},
	"states": func(i int, _ epaxos.SessionID) wire.ClientRequest {
		poll := wire.WatchRequest{From: []byte(folder(i)), End: []byte(wire.PrefixEnd(folder(i))), WithState: true}
		return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
	},
}

// prepareBursts returns a probe that sends the next burst and waits for all answers.
func prepareBursts(t *testing.T, c *rawConn) func(*rawConn) error {
	kinds, turn, refusals := strings.Split(*victimBurstsFlag, ","), 0, 0
	leases := openSessions(c, wire.SessionGrantLease, *burstSizeFlag, time.Hour)
	require.NoError(t, c.do(command(txn(300, func(i int) wire.Op { return put(fmt.Sprint("v-count/", i), 8) }))))
	for i, lease := range leases {
		op := put(folder(i)+"leased", 8)
		op.Lease = lease
		require.NoError(t, c.do(command(op)))
		if slices.Contains(kinds, "appends") {
			require.NoError(t, c.do(command(put(fmt.Sprint("v-append/", i), 40<<10))))
		}
	}
	millis := map[string][]int64{}
	t.Cleanup(func() { t.Logf("bursts in ms: %v, %d refusals", millis, refusals) })
	return func(c *rawConn) error {
		kind := kinds[turn%len(kinds)]
		turn++
		if kind == "connects" {
			began, errs := time.Now(), make([]error, len(leases))
			var dialing sync.WaitGroup
			for i := range errs {
				dialing.Go(func() { errs[i] = probes["connect"](c) })
			}
			dialing.Wait()
			millis[kind] = append(millis[kind], time.Since(began).Milliseconds())
			return cmp.Or(errs...)
		}
		var requests []wire.ClientRequest
		for i, lease := range leases {
			requests = append(requests, burstRequests[kind](i, lease))
		}
		began := time.Now()
		for len(requests) > 0 {
			sent, firstID := requests, c.lastID+1
			if err := c.send(sent...); err != nil {
				return err
			}
			requests = nil
			for range sent {
				switch response, err := c.receive(); {
				case err != nil:
					return err
				case response.Code == wire.CodeOK:
				case response.Retryable:
					requests, refusals = append(requests, sent[response.ID-firstID]), refusals+1
				default:
					return fmt.Errorf("%s: %s", kind, response.Detail)
				}
			}
		}
		millis[kind] = append(millis[kind], time.Since(began).Milliseconds())
		return nil
	}
}
