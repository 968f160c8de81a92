package clients

import (
	"bytes"
	"encoding/base64"
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// WatchToken is the position of a watch. Every client can use it, at every replica of the cluster. It never becomes
// invalid. If the changes after it are no longer available, the watch returns EventResync. The zero value is not a
// position.
type WatchToken struct{ token wire.WatchToken }

// String returns a text that ParseWatchToken can parse. It consists of letters, digits, "-" and "_".
func (t WatchToken) String() string {
	return base64.RawURLEncoding.EncodeToString(wire.AppendWatchToken(nil, &t.token))
}

// ParseWatchToken parses the result of WatchToken.String.
func ParseWatchToken(text string) (WatchToken, error) {
	body, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return WatchToken{}, fmt.Errorf("watch token: %w: want the output of WatchToken.String", err)
	}
	token, err := wire.DecodeWatchToken(body)
	if err != nil {
		return WatchToken{}, fmt.Errorf("watch token: %w", err)
	}
	return WatchToken{token}, nil
}

// MarshalText returns String.
func (t WatchToken) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText is like ParseWatchToken.
func (t *WatchToken) UnmarshalText(text []byte) (err error) {
	*t, err = ParseWatchToken(string(text))
	return err
}

func (t WatchToken) clone() WatchToken {
	t.token.Delivered = t.token.Delivered.Clone()
	t.token.Cursor = bytes.Clone(t.token.Cursor)
	if t.token.Partial != nil {
		part := *t.token.Partial
		t.token.Partial = &part
	}
	return t
}
