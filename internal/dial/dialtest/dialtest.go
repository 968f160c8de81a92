// Package dialtest replaces the name servers in tests.
package dialtest

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/dial"
)

// SetNames makes each lookup take a time, and only find these names. The test must not be parallel.
func SetNames(t testing.TB, delay time.Duration, names map[string][]string) {
	before := dial.LookupHost
	t.Cleanup(func() { dial.LookupHost = before })
	dial.LookupHost = func(ctx context.Context, host string) ([]string, error) {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if names[host] == nil {
			return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
		}
		return names[host], nil
	}
}
