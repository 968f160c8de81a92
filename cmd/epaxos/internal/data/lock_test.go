package data

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

func TestNameOfALockIsEscaped(t *testing.T) {
	var out strings.Builder
	var r lockRunner
	r.Env = &cli.Env{Stdout: &out}
	require.NoError(t, r.printToken(&kvjson.Lock{Name: "\x1b[2J", Token: 1}))
	require.Contains(t, out.String(), `"\x1b[2J"`)
}
