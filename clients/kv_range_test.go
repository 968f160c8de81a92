package clients_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestPrefix(t *testing.T) {
	for _, c := range []struct {
		prefix string
		want   clients.Span
	}{
		{"", clients.Span{}},
		{"a", clients.Span{From: "a", End: "b"}},
		{"a/", clients.Span{From: "a/", End: "a0"}},
		{"a\xff", clients.Span{From: "a\xff", End: "b"}},
		{"\xff\xff", clients.Span{From: "\xff\xff"}},
	} {
		if got := clients.Prefix(c.prefix); got != c.want {
			t.Errorf("%q: got %q, want %q", c.prefix, got, c.want)
		}
	}
}

// formatPage formats a page on one line.
func formatPage(p clients.Page) string {
	text := fmt.Sprintf("%d", p.Count)
	for _, pair := range p.Pairs {
		text += fmt.Sprintf(" %s=%s@%d", pair.Key, pair.Value, pair.Version)
	}
	if p.More() {
		text += " next " + p.Next
	}
	return text
}

func TestRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		ctx := t.Context()
		for i := range 4 {
			_, err := c.Put(ctx, fmt.Sprintf("q/%d", i), fmt.Append(nil, i))
			require.NoError(t, err)
		}
		read := func(span clients.Span, options ...clients.RangeOption) func() (clients.Page, error) {
			return func() (clients.Page, error) { return c.Range(ctx, span, options...) }
		}
		for _, step := range []struct {
			do   func() (clients.Page, error)
			want string
		}{
			{read(clients.Prefix("q/")), "4 q/0=0@1 q/1=1@1 q/2=2@1 q/3=3@1"},
			{read(clients.Prefix("q/"), clients.Limit(1)), "1 q/0=0@1 next q/1"},
			{read(clients.Span{From: "q/2"}, clients.KeysOnly()), "2 q/2=@1 q/3=@1"},
			{read(clients.Span{}, clients.CountOnly()), "4"},
			{read(clients.Prefix("q/"), clients.Reverse(), clients.Limit(2)), "2 q/3=3@1 q/2=2@1 next q/2"},
			{read(clients.Span{End: "q/2"}, clients.Reverse(), clients.KeysOnly()), "2 q/1=@1 q/0=@1"},
			{read(clients.Span{}, clients.Reverse(), clients.CountOnly(), clients.Limit(3)), "3 next q/1"},
			{func() (clients.Page, error) { return c.DeleteRange(ctx, clients.Span{From: "q/", End: "q/2"}) }, "2"},
			{read(clients.Span{}, clients.Limit(-1)), "2 q/2=2@1 q/3=3@1"},
		} {
			page, err := step.do()
			require.NoError(t, err)
			if got := formatPage(page); got != step.want || page.Replica != 1 || !page.Fast {
				t.Errorf("got %s of replica %d, fast %t, want %s", got, page.Replica, page.Fast, step.want)
			}
		}
		_, err := c.Range(ctx, clients.Span{From: "b", End: "a"})
		wantError(t, err, clients.CodeInvalid, clients.NotApplied)
	})
}

func TestRangeRefusesOptionsThatExcludeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		for _, options := range [][]clients.RangeOption{
			{clients.KeysOnly(), clients.CountOnly()},
			{clients.CountOnly(), clients.WithTTLs()},
			{clients.WithTTLs(), clients.KeysOnly()},
			{clients.WithTTLs(), clients.FirstKeyPerFolder("", "/")},
		} {
			_, err := c.Range(t.Context(), clients.Span{}, options...)
			wantError(t, err, clients.CodeInvalid, clients.NotApplied)
			require.ErrorContains(t, err, "either only keys, or only a count, or TTLs")
		}
	})
}

// TestScan checks that Scan reads all pages, and that it stops if the caller stops or there is an error.
func TestScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		ctx := t.Context()
		for i := range 5 {
			_, err := c.Put(ctx, fmt.Sprint(i), nil)
			require.NoError(t, err)
		}
		keys := func(enough int, options ...clients.RangeOption) (text string) {
			for pair, err := range c.Scan(ctx, clients.Span{}, append(options, clients.Limit(2), clients.KeysOnly())...) {
				require.NoError(t, err)
				text += pair.Key
				if len(text) == enough {
					break
				}
			}
			return text
		}
		if got := keys(0); got != "01234" {
			t.Errorf("got %s", got)
		}
		require.Equal(t, "43210", keys(0, clients.Reverse()))
		if got := keys(3); got != "012" {
			t.Errorf("got %s after a break", got)
		}
		failed := 0
		for pair, err := range c.Scan(ctx, clients.Span{From: "b", End: "a"}) {
			failed++
			if !errors.Is(err, clients.ErrInvalid) || pair.Key != "" {
				t.Errorf("%+v, %v", pair, err)
			}
		}
		if failed != 1 {
			t.Errorf("%d errors", failed)
		}
	})
}

// TestConditionsAndRangesInTransactions checks that a range can be used in a transaction, both as a condition and as
// an operation.
func TestConditionsAndRangesInTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		claim := func(name string) clients.TxnResult {
			t.Helper()
			got, err := c.Txn(t.Context()).
				If(clients.Empty(clients.Prefix("owner/")), clients.Absent("closed")).
				Then(clients.OpPutIfAbsent("owner/"+name, nil), clients.OpAdd("claims", 1)).
				Then(clients.OpAppend("log", []byte(name))).
				Else(clients.OpRange(clients.Prefix("owner/"), clients.KeysOnly())).
				Else(clients.OpPutIfAbsent("log", nil, clients.WithCurrentValue())).
				Commit()
			require.NoError(t, err)
			return got
		}
		if got := claim("ann"); !got.Succeeded || !got.Results[0].Succeeded {
			t.Errorf("the first: %+v", got)
		}
		got := claim("bob")
		if got.Succeeded || formatPage(got.Results[0].Page) != "1 owner/ann=@1" || got.Results[1].Succeeded ||
			string(got.Results[1].Value) != "ann" {
			t.Errorf("the second: %+v", got)
		}
		owners := clients.Prefix("owner/")
		release, err := c.Txn(t.Context()).
			If(clients.Exists("owner/ann"), clients.CompareCount(owners, clients.Less, 2)).
			Then(clients.OpDeleteRange(owners), clients.OpTake("log"), clients.OpSwap("closed", []byte("yes"))).
			Commit()
		if err != nil || !release.Succeeded || release.Results[0].Page.Count != 1 ||
			string(release.Results[1].Value) != "ann" || release.Results[2].Found {
			t.Errorf("the release: %+v, %v", release, err)
		}
		if got := claim("cyd"); got.Succeeded {
			t.Errorf("after it was closed: %+v", got)
		}
	})
}

// TestErrorsStateTheExceededLimit checks that errors mention the limit that was exceeded.
func TestErrorsStateTheExceededLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		ctx := t.Context()
		large := bytes.Repeat([]byte("x"), wire.ValueBytesMax)
		if _, err := c.Put(ctx, "k", large); err != nil {
			t.Fatal(err)
		}
		_, err := c.Append(ctx, "k", []byte("x"))
		wantError(t, err, clients.CodeInvalid, clients.NotApplied)
		if !errors.Is(err, clients.ErrLimit) {
			t.Errorf("error %v", err)
		}
		txn := c.Txn(ctx)
		for range wire.OpsMax + 1 {
			txn.Then(clients.OpGet("k"))
		}
		long := strings.Repeat("x", wire.KeyBytesMax+1)
		for _, f := range []struct {
			says string
			do   func() error
		}{
			{"4096", func() error { _, err := c.Get(ctx, long); return err }},
			{"1048576", func() error { _, err := c.Put(ctx, "k", append(large, 'x')); return err }},
			{"4096", func() error { _, err := c.Range(ctx, clients.Prefix(long)); return err }},
			{"4096", func() error { _, err := txn.Commit(); return err }},
		} {
			err := f.do()
			wantError(t, err, clients.CodeInvalid, clients.NotApplied)
			if !strings.Contains(err.Error(), f.says) {
				t.Errorf("no %s in %v", f.says, err)
			}
		}
	})
}

// TestRangesAreRepeated checks that ranges are repeated after an unknown outcome, since they only read.
func TestRangesAreRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		for _, r := range w.replicas {
			r.proposer.setHandler(newKVProposer().Propose)
		}
		w.replicas[1].socket.setPlugged(false)
		if page, err := c.Range(t.Context(), clients.Span{}); err != nil || page.Replica != 2 {
			t.Errorf("%+v, %v", page, err)
		}
		time.Sleep(time.Second)
	})
}
