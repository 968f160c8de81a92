package clients

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/epaxos/epaxos/internal/wire"
)

// WithIdempotencyKey returns a context for exactly one write. If the same user sends the same write with the same key
// within an hour, from any process, it takes effect once, and each call returns the first result. Another write with
// this key fails with ErrRequestIDReused. Only its TTLs may differ. So if the outcome is unknown, repeat the write with
// a new context for the same key, unless the error is permanent (Error.IsPermanent).
//
// The key is any string that is not empty, such as a UUID. It needs no session. The cluster keeps
// up to 128 MiB of results for the keys of a user, and then refuses new keys with ErrQuota.
//
// One form is reserved: 32 hexadecimal digits, a slash and a number name a request of a session, as for WithRequestID.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	id, err := ParseRequestID(key)
	switch {
	case blankKeyPattern.MatchString(key):
		err = fmt.Errorf("the idempotency key %q is empty, or lacks the session before its number", key)
		return context.WithValue(ctx, requestIDKey{}, &callerRequestID{err: err})
	case err != nil:
		id = RequestID{Session: wire.IdempotencyKeyHash(key), Number: wire.KeyedRequestNumber}
	}
	return WithRequestID(ctx, id)
}

// IsKeyed reports whether the ID stands for an idempotency key. Client.Outcome refuses such an ID.
func (id RequestID) IsKeyed() bool { return id.Number == wire.KeyedRequestNumber }

// blankKeyPattern matches what a shell makes of "$KEY" or "$SESSION/1" if the variable is not set. We refuse such an
// idempotency key, because the next run of the script would get the results of this one.
var blankKeyPattern = regexp.MustCompile(`^\s*(/\d+)?$`)

var errHasIdempotencyKey = errors.New("the request has an idempotency key: repeat it with this key to get its result")
