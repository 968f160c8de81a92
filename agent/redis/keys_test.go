package redis

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

func TestPatternsReadOnlyTheirLiteralPart(t *testing.T) {
	for pattern, want := range map[string]clients.Span{
		`*`:        clients.Prefix("0/"),
		`a?b`:      clients.Prefix("0/a"),
		`a\:\*[b]`: clients.Prefix("0/a:*"),
		`a\*`:      {From: "0/a*", End: "0/a*\x00"},
		`a\`:       {From: `0/a\`, End: "0/a\\\x00"},
	} {
		require.Equal(t, want, spanOfPattern("0/", pattern), pattern)
	}
}

func TestFlushAllNeedsOneRequest(t *testing.T) {
	f := startFixture(t)
	c := f.dial()
	c.expect("set a 1; select 15; set a 1; keys a", "OK OK OK [a]")
	f.requestCount.Store(0)
	c.expect("flushall", "OK")
	require.EqualValues(t, 1, f.requestCount.Load())
	c.expect("dbsize; select 0; dbsize", "0 OK 0")
}

func TestAskersShareTheNextRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shared sharedReads
		var askers sync.WaitGroup
		reads, resume, replies := 0, make(chan struct{}), make([]reply, 5)
		for i := range replies {
			askers.Go(func() {
				replies[i] = shared.do("name", func() reply {
					reads++
					<-resume
					return reads
				})
			})
			synctest.Wait()
		}
		close(resume)
		askers.Wait()
		require.Equal(t, []reply{1, 2, 2, 2, 2}, replies)
		require.Empty(t, shared.runningReads)
	})
}
