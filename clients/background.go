package clients

import "log/slog"

// Done returns a channel that is closed when the client is closed. It can end background work that uses the client.
func (c *Client) Done() <-chan struct{} { return c.ctx.Done() }

// Logger returns the logger of WithLogger, or nil if there is none.
func (c *Client) Logger() *slog.Logger { return c.givenLog }
