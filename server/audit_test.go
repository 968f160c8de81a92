package server_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
)

// auditTrail is a slog.Handler that keeps a summary of each line with the attribute "audit".
type auditTrail struct {
	mu    sync.Mutex
	lines []string
}

func (*auditTrail) Enabled(context.Context, slog.Level) bool { return true }
func (a *auditTrail) WithAttrs([]slog.Attr) slog.Handler     { return a }
func (a *auditTrail) WithGroup(string) slog.Handler          { return a }

func (a *auditTrail) Handle(_ context.Context, r slog.Record) error {
	attrs := map[string]string{}
	for attr := range r.Attrs {
		attrs[attr.Key] = attr.Value.String()
	}
	line := attrs["audit"]
	if line == "" {
		return nil
	}
	for _, key := range []string{"user", "operation", "key", "name", "outcome", "left_out"} {
		if attrs[key] != "" {
			line += ", " + attrs[key]
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lines = append(a.lines, line)
	return nil
}

func (a *auditTrail) take() (lines []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	lines, a.lines = a.lines, nil
	return lines
}

func withAuditTrail(t *testing.T, test func(t *testing.T, trail *auditTrail, admin, shop *clients.Client)) {
	servertest.InVirtualTime(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		trail := &auditTrail{}
		c.Configure = func(config *server.Config) { config.Logger = slog.New(trail) }
		c.StartAll()
		admin := c.Dial(t.Context())
		require.NoError(t, admin.Admin().SetUser(t.Context(), clients.User{Name: "shop", Write: []string{"shop/"}}))
		require.Equal(t, []string{"act, admin, set rights, shop"}, trail.take())
		file, _, err := bootstrap.NewUser(c.Dir, "shop")
		require.NoError(t, err)
		c.Profile = file
		test(t, trail, admin, c.Dial(t.Context()))
	})
}

func TestAuditTrailHasActsAndDenials(t *testing.T) {
	withAuditTrail(t, func(t *testing.T, trail *auditTrail, admin, shop *clients.Client) {
		ctx := t.Context()
		must(shop.Put(ctx, "shop/1", []byte("value")))(t)
		must(shop.CreateSnapshot(ctx, time.Minute))(t)
		must(admin.Admin().Users(ctx))(t)
		require.Empty(t, trail.take())

		_, _ = shop.Get(ctx, "payroll/ann")
		_, _ = shop.Txn(ctx).Then(clients.OpPut("shop/2", nil), clients.OpPut("payroll/bob", nil)).Commit()
		_, _ = shop.Watch(ctx, clients.Prefix("payroll/"))
		_ = shop.Admin().SetUser(ctx, clients.User{Name: "shop", Admin: true})
		require.Equal(t, []string{
			"denial, shop, read, payroll/ann", "denial, shop, write, payroll/bob", "denial, shop, watch, payroll/",
			"denial, shop, set rights, shop",
		}, trail.take())

		require.NoError(t, must(admin.CreateSnapshot(ctx, time.Minute))(t).Save(ctx, io.Discard))
		require.Error(t, admin.Admin().SetUser(ctx, clients.User{Name: "admin", Read: []string{""}}))
		require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop"}))
		require.Equal(t, []string{
			"act, admin, create snapshot", "act, admin, save a backup", "act, admin, set rights, admin, refused",
			"act, admin, remove user, shop",
		}, trail.take())
	})
}

func TestFloodOfDenialsIsCountedAndDisplacesNoAct(t *testing.T) {
	withAuditTrail(t, func(t *testing.T, trail *auditTrail, admin, shop *clients.Client) {
		const requests, loggedDenials = 50, 30
		for i := range requests {
			_, _ = shop.Get(t.Context(), "payroll/ann")
			require.NoError(t, admin.Admin().SetUser(t.Context(), clients.User{Name: fmt.Sprint("user", i), Backup: true}))
		}
		require.Len(t, trail.take(), requests+loggedDenials)
		time.Sleep(time.Minute)
		_, _ = shop.Get(t.Context(), "payroll/ann")
		require.Equal(t, []string{fmt.Sprint("denial, shop, read, payroll/ann, ", requests-loggedDenials)}, trail.take())
	})
}
