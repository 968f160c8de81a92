package experiments

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPercentIsNotRoundedToNoneOrAll(t *testing.T) {
	require.Equal(t, []string{"0 %", "0.1 %", "0.2 %", "80 %", "99.5 %", "99.9 %", "100 %"},
		mapSlice([]float64{0, 0.03, 0.2, 80.2, 99.5, 99.97, 100}, percent))
}
