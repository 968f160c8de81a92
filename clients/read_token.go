package clients

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// ReadToken identifies a state of the cluster: everything that has been written and read by a client. If it is passed
// to another client, even in another process, this state is included in that client's session reads. The zero ReadToken
// does not cover anything. A ReadToken is a ReadOption that implies SessionConsistent.
type ReadToken struct{ token wire.ReadToken }

// String returns a text that ParseReadToken can parse.
func (t ReadToken) String() string {
	var text strings.Builder
	text.WriteString(t.token.LineageID.String() + "." + strconv.FormatUint(uint64(t.token.Epoch), 10))
	for _, slot := range t.token.Deps {
		text.WriteString("." + strconv.FormatUint(uint64(slot), 10))
	}
	return text.String()
}

// ParseReadToken parses the result of ReadToken.String.
func ParseReadToken(text string) (ReadToken, error) {
	parts := strings.Split(text, ".")
	var t ReadToken
	err := t.token.LineageID.UnmarshalText([]byte(parts[0]))
	if err != nil || len(parts) < 2 || len(parts)-2 > epaxos.VotersMax {
		return ReadToken{}, fmt.Errorf("token %q: want the output of ReadToken.String", text)
	}
	epoch, err := strconv.ParseUint(parts[1], 10, 32)
	if err != nil {
		return ReadToken{}, fmt.Errorf("token %q: want the output of ReadToken.String", text)
	}
	t.token.Epoch = epaxos.Epoch(epoch)
	for _, part := range parts[2:] {
		slot, err := strconv.ParseUint(part, 10, 64)
		if err != nil {
			return ReadToken{}, fmt.Errorf("token %q: want the output of ReadToken.String", text)
		}
		t.token.Deps = append(t.token.Deps, epaxos.Slot(slot))
	}
	return t, nil
}

// MarshalText returns String.
func (t ReadToken) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText is like ParseReadToken.
func (t *ReadToken) UnmarshalText(text []byte) (err error) {
	*t, err = ParseReadToken(string(text))
	return err
}

// merge makes the token cover another one, too.
func (t *ReadToken) merge(other wire.ReadToken) {
	other.Deps = other.Deps.Clone()
	t.token.Merge(other)
}

func (t ReadToken) isZero() bool { return t.token.Epoch == 0 }

func (t ReadToken) clone() ReadToken {
	t.token.Deps = t.token.Deps.Clone()
	return t
}
