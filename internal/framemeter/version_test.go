package framemeter

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEstimatesAreForThisVersionOfQUIC(t *testing.T) {
	mod, err := os.ReadFile("../../go.mod")
	require.NoError(t, err)
	require.True(t, strings.Contains(string(mod), "github.com/quic-go/quic-go v0.67."),
		"run the attacks of verification/process/quic_attacks_test.go with the new quic-go, and then change this test")
}
