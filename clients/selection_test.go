package clients

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/internal/wire"
)

func TestSenderOfSelectsExactlyItsRequests(t *testing.T) {
	numbers := []uint64{1, 2, 3, 4, 5, 6, wire.KeyedRequestNumber}
	drawID := rapid.Custom(func(t *rapid.T) RequestID {
		return RequestID{SessionID{rapid.ByteRange(1, 3).Draw(t, "session")}, rapid.SampledFrom(numbers).Draw(t, "number")}
	})
	rapid.Check(t, func(t *rapid.T) {
		requests, other := rapid.SliceOfN(drawID, 1, 9).Draw(t, "requests"), drawID.Draw(t, "other")
		change := Change{details: &changeDetails{sender: wire.SenderOf(other.Session), number: other.Number}}
		s := Selection{Sender: SenderOf(requests...)}
		require.Equal(t, slices.Contains(requests, other), s.Has(&change), s.Sender)
	})
}

func TestMalformedSendersAreRefused(t *testing.T) {
	const id = "382aa1ea4a51e413"
	for _, text := range []string{"bob", id[1:], id + "/", id + "/x", id + "/7-3", id + "/-3", id + ",", " " + id, "0000000000000000"} {
		require.ErrorContains(t, new(Selection{Sender: text}).Validate(), "is no sender", text)
	}
}

func TestMalformedBuildsAreRefused(t *testing.T) {
	const build = "5f1c09be77a2"
	require.NoError(t, new(Selection{Build: build + "," + build}).Validate())
	for _, text := range []string{"unknown", build[1:], build + "0", build + ",", "5F1C09BE77A2", "5f1c09xe77a2"} {
		require.ErrorContains(t, new(Selection{Build: text}).Validate(), "is no build", text)
	}
}

func FuzzParseSenders(f *testing.F) {
	f.Add("382aa1ea4a51e413/7-60,382aa1ea4a51e414,382aa1ea4a51e415/key")
	f.Fuzz(func(t *testing.T, text string) {
		ranges, _ := parseSenders(text)
		for _, r := range ranges {
			require.True(t, r.sender != 0 && r.first <= r.last)
		}
	})
}
