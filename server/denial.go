package server

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
)

// Execution only says "permission denied", which is of little help for a transaction with fifty keys. So the replica
// that responds looks for the key that its user may not access, and names it.

// deniedKeyError is a denial that names a key, or the beginning of a range.
type deniedKeyError struct {
	error
	key string
}

func (e *deniedKeyError) Unwrap() error { return e.error }

// addDeniedKey adds to state.Forbidden the first key of the request that its user may not access. It returns other
// errors as they are.
func (l *loop) addDeniedKey(req *request, err error) error {
	if !errors.Is(err, state.Forbidden) {
		return err
	}
	footprint, user := req.Footprint, req.User
	for i := range footprint {
		a, verb := &footprint[i], "read"
		if a.Space != epaxos.SpaceState || !l.node.Forbids(&req.Request.Request, footprint[i:i+1]) {
			continue
		}
		if a.Mode != epaxos.Read {
			verb = "write"
		}
		keys := fmt.Sprintf("key %.200q", a.Key)
		switch {
		case a.Mode == epaxos.Everything:
			keys = "all keys"
		case a.Range && a.End == "":
			keys = fmt.Sprintf("all keys from %.200q", a.Key)
		case a.Range:
			keys = fmt.Sprintf("all keys from %.200q to %.200q", a.Key, a.End)
		}
		return &deniedKeyError{fmt.Errorf("user %q may not %s %s: %w", user, verb, keys, err), a.Key}
	}
	return err
}
