package redis

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

// Client libraries send a whole command before they read, however large it is.
func TestErrorsNameTheLimit(t *testing.T) {
	f := startFixture(t)
	for want, args := range map[string][]string{
		fmt.Sprintf(`^-ERR the key "redis/0/k.* limit is %d`, wire.KeyBytesMax): {"get", strings.Repeat("k", wire.KeyBytesMax)},
		fmt.Sprintf(`^-ERR the value .* limit is %d`, wire.ValueBytesMax):       {"set", "a", strings.Repeat("v", wire.ValueBytesMax+1)},
		fmt.Sprintf(`a command can have %d MiB`, commandBytesMax>>20):           {"set", "a", strings.Repeat("v", 8*commandBytesMax)},
		fmt.Sprintf(`a command can have %d arguments`, argumentsMax):            make([]string, argumentsMax+1),
	} {
		c := f.dial()
		_, err := io.WriteString(c, encodeCommand(args)+"quit\r\n")
		require.NoError(t, err, want)
		replies, err := io.ReadAll(c)
		require.NoError(t, err, want)
		require.Regexp(t, want, string(replies))
	}
}
