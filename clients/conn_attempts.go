package clients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/internal/dial"
)

// The results of the dialers' attempts, for which Dial waits.

// awaitReplicas waits until the client can be used.
func (c *Client) awaitReplicas(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialTimeout)
		defer cancel()
	}
	for {
		c.mu.Lock()
		connected := c.hasConnected
		allRefused := !slices.ContainsFunc(c.dialers, func(d *dialer) bool { return !d.isRefused() })
		c.mu.Unlock()
		switch {
		case connected:
			return nil
		case allRefused:
			return fmt.Errorf("dial: every replica rejected the client: %w", c.dialErrors())
		}
		select {
		case <-c.dialProgress:
		case <-ctx.Done():
			return fmt.Errorf("dial: no replica answered: %w", errors.Join(ctx.Err(), c.dialErrors()))
		}
	}
}

// dialErrors names each address that is not connected, with the cause.
func (c *Client) dialErrors() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for _, d := range c.dialers {
		if d.lookupErr != nil {
			errs = append(errs, d.describe(d.lookupErr))
		} else if d.addrs == nil {
			errs = append(errs, d.describe(errors.New("the lookup of its name has not ended")))
		}
		for _, addr := range d.addrs {
			if err, ended := d.results[addr.String()]; !ended {
				errs = append(errs, d.describe(fmt.Errorf("%s: %w", addr, dial.ErrSilent)))
			} else if err != nil {
				errs = append(errs, d.describe(err))
			}
		}
	}
	return errors.Join(errs...)
}

// describe adds the endpoint to an error, unless that begins with it.
func (d *dialer) describe(err error) error {
	if strings.HasPrefix(err.Error(), d.endpoint+": ") {
		return fmt.Errorf("connect to %w", err)
	}
	return fmt.Errorf("connect to %s: %w", d.endpoint, err)
}

// isRefused reports whether the last attempts have failed permanently, apart from silent addresses of a name that has
// others. mu must be held.
func (d *dialer) isRefused() bool {
	refused := false
	for _, err := range d.results {
		if refused = refused || isPermanent(err); !isPermanent(err) && !errors.Is(err, dial.ErrSilent) {
			return false
		}
	}
	return refused && d.lookupErr == nil && len(d.results) == len(d.addrs)
}

func (c *Client) isRefusedBy(d *dialer) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return d.isRefused()
}

// recordLookup records the addresses of an endpoint, or why it has none.
func (c *Client) recordLookup(d *dialer, addrs []*net.UDPAddr, err error) {
	if c.ctx.Err() != nil {
		return
	}
	if err != nil {
		c.log.Debug("cannot connect", "error", d.describe(err))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	d.addrs, d.lookupErr = addrs, err
	maps.DeleteFunc(d.results, func(known string, _ error) bool {
		return !slices.ContainsFunc(addrs, func(addr *net.UDPAddr) bool { return addr.String() == known })
	})
	c.signalDialProgress()
}

// recordAttempt records why an address of an endpoint cannot be used, or nil if it is connected.
func (c *Client) recordAttempt(d *dialer, addr *net.UDPAddr, err error) {
	if isPermanent(err) { // an operator has to act, for example replace a certificate
		c.log.Warn("cannot connect", "error", d.describe(err))
	} else if err != nil {
		c.log.Debug("cannot connect", "error", d.describe(err))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	d.results[addr.String()] = err
	if denied, ok := errors.AsType[*Error](err); ok && denied.Code == CodeForbidden {
		c.forbiddenErr = denied
	}
	c.signalDialProgress()
}

func (c *Client) signalDialProgress() {
	select {
	case c.dialProgress <- struct{}{}:
	default:
	}
}
