package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule H6: the second page of a state comes from a replica that has not executed a command on other keys.
func TestMovedWatchOnlyWaitsForItsKeys(t *testing.T) {
	c := newTestCluster(t, 3)
	nextPage := func(i int, prefix string, token []byte) epaxos.ProposalID {
		c.lastProposal++
		require.NoError(t, c.nodes[i].Watch(c.now, replica.Poll{Proposal: c.lastProposal, Request: wire.WatchRequest{
			From: []byte(prefix + "/"), End: []byte(prefix + "0"), WithState: true, BytesMax: 1, Token: token,
		}}))
		c.runFor(100 * time.Millisecond)
		return c.lastProposal
	}
	tokenOf := func(id epaxos.ProposalID) wire.WatchToken {
		page, err := wire.DecodeWatchResult(c.mustAnswer(id).Result)
		require.NoError(t, err)
		token, err := wire.DecodeWatchToken(page.Token)
		require.NoError(t, err)
		return token
	}
	for _, key := range []string{"b/1", "b/2", "e/1", "e/2"} {
		c.put(0, key, "x")
	}
	c.runFor(time.Second)
	ofB := tokenOf(nextPage(0, "b", nil))
	ofB.Delivered.Columns[0].Prefix++ // as if the first replica had executed the scan, and its messages were late
	moved := nextPage(2, "b", wire.AppendWatchToken(nil, &ofB))
	require.NotContains(t, c.answers, moved, "violation of watch: an unknown instance may change the keys")
	c.drop = func(e epaxos.Envelope) bool {
		_, isCommit := e.Message.(epaxos.Commit)
		return isCommit && e.To == 3
	}
	c.proposeAtAs(0, "", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/x"), End: []byte("e0")})
	c.runFor(100 * time.Millisecond)
	require.Contains(t, c.answers, moved, "violation of progress: the watch waits for other keys")
	next := tokenOf(moved)
	require.True(t, next.Delivered.Covers(&ofB.Delivered), "violation of watch: the token has shrunk")

	ofE := tokenOf(nextPage(0, "e", nil))
	column := &ofE.Delivered.Columns[0] // the scan is its last instance, which we put above a gap
	column.Prefix, column.Above = column.Prefix-2, []wire.InstanceRun{{First: column.Prefix, Last: column.Prefix}}
	moved = nextPage(2, "e", wire.AppendWatchToken(nil, &ofE))
	require.NotContains(t, c.answers, moved, "violation of watch: the state lacks a change in the token")
	c.drop = nil
	c.runFor(time.Second)
	c.mustAnswer(moved)
}

// A forged token must not read keys outside of the range, because the user may lack the right to read them.
func TestTokenOfOtherKeysIsRefused(t *testing.T) {
	c := newTestCluster(t, 1)
	c.runFor(time.Second)
	for _, test := range []struct {
		end, tokenEnd, cursor string
		isValid               bool
	}{
		{"k\x00", "k\x00", "k", true},
		{"k\x00", "k\x00", "k\x00", true},
		{"", "", "z", true},
		{"", "", "a", false},
		{"m", "m", "", false},
		{"m", "m", "n", false},
		{"m", "z", "k", false},
	} {
		c.lastProposal++
		from := []byte("k")
		token := wire.WatchToken{RangeHash: wire.RangeHash(from, []byte(test.tokenEnd)), Cursor: []byte(test.cursor)}
		request := wire.WatchRequest{From: from, End: []byte(test.end), Token: wire.AppendWatchToken(nil, &token)}
		err := c.nodes[0].Watch(c.now, replica.Poll{Proposal: c.lastProposal, Request: request})
		if test.isValid {
			require.NoError(t, err, "%+v", test)
		} else {
			require.ErrorIs(t, err, replica.ErrInvalidWatch, "%+v", test)
		}
	}
}
