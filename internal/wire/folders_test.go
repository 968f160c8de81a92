package wire

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLinearIndexAgreesWithIndex(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20_000 {
		period := "aabab"[random.IntN(3):][:1+random.IntN(3)]
		text := func(length int) string { // nearly periodic, so that most matches fail late
			b := []byte(strings.Repeat(period, length)[:length])
			for range random.IntN(length/20 + 1) {
				b[random.IntN(length)] = "ab"[random.IntN(2)]
			}
			return string(b)
		}
		s, pattern := text(random.IntN(300)), text(30+random.IntN(40))
		require.Equal(t, strings.Index(s, pattern), linearIndex(s, pattern), "%q in %q", pattern, s)
	}
}
