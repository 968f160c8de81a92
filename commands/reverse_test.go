package commands_test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
)

// post appends an entry to a feed, with the number after that of the newest one.
var post = commands.Define("post", commands.WritePrefix, func(tx *commands.Tx, feed string) (number int, err error) {
	for key := range tx.ScanReverse(feed) {
		number, err = strconv.Atoi(key[len(feed):])
		break
	}
	tx.Put(fmt.Sprintf("%s%03d", feed, number+1), nil)
	return number + 1, err
})

// older returns up to seven keys of the feed before end, which takes a function three steps.
var older = commands.Define("older", func(end string) commands.Keys { return commands.ReadBefore("feed/", end) },
	func(tx *commands.Tx, end string) (keys []string, err error) {
		for key := range tx.ScanReverseBefore("feed/", end) {
			keys = append(keys, key)
			if len(keys) == 7 {
				break
			}
		}
		return keys, nil
	})

// No two calls may get the same number. None would end if replicas repeated its step in another direction.
func TestConcurrentCallsSeeTheNewestEntry(t *testing.T) {
	const replicas, callsEach = 3, 8
	cluster, client := start(t, replicas, post, older)
	ctx := t.Context()
	must(client.Put(ctx, "feed0", nil))
	var callers sync.WaitGroup
	for range replicas {
		caller := cluster.Dial(ctx)
		callers.Go(func() {
			for range callsEach {
				if _, err := post.Call(ctx, caller, "feed/"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	callers.Wait()

	var got, want []string
	for number := replicas * callsEach; number > 0; number-- {
		want = append(want, fmt.Sprintf("feed/%03d", number))
	}
	for page := must(older.Call(ctx, client, "")); len(page) > 0; page = must(older.Call(ctx, client, got[len(got)-1])) {
		got = append(got, page...)
	}
	require.Equal(t, want, got)
	must(client.Put(ctx, "feed/", nil))
	require.Equal(t, []string{"feed/"}, must(older.Call(ctx, client, "feed/001")))
	require.Empty(t, must(older.Call(ctx, client, "feed/")))
	_, err := older.Call(ctx, client, "a")
	wantError(t, err, clients.ErrInvalid, "the range is empty")
}

func TestReverseScanStaysWithinItsKeys(t *testing.T) {
	tooWide := commands.Define("too-wide", func(end string) commands.Keys { return commands.WriteBefore("feed/", end) },
		func(tx *commands.Tx, _ string) (int, error) {
			tx.ScanReverse("feed/")
			return 0, nil
		})
	_, client := start(t, 1, tooWide)
	_, err := tooWide.Call(t.Context(), client, "feed/5")
	wantError(t, err, clients.ErrFailed, `scans the prefix "feed/"`)
}
