// Package contexts has what package clients and its recipes must agree on about the context of a call.
package contexts

import (
	"context"
	"time"
)

// RequestIDKey is the key under which a context has the request ID or the idempotency key that the caller has chosen.
type RequestIDKey struct{}

// IsForOneWrite reports whether the caller has chosen the ID of the write. Another write with this context would fail.
func IsForOneWrite(ctx context.Context) bool { return ctx.Value(RequestIDKey{}) != nil }

// CleanUpTimeout is how long we try to release a lock or a lease if no context of the caller limits the time.
const CleanUpTimeout = 5 * time.Second

// ForCleanUp returns the context for a call that releases something. Programs defer such calls, and often return
// because their context has ended. In that case, the result lasts for CleanUpTimeout. Otherwise, it ends with ctx.
func ForCleanUp(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Err() == nil {
		return ctx, func() {}
	}
	return context.WithTimeout(context.WithoutCancel(ctx), CleanUpTimeout)
}
