package clients

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/dial"
)

// This file records how each attempt to connect has ended, and decides from these results when Dial returns.

// A removed replica or one of an old lineage may answer first, so Dial gives the other endpoints time to contradict it.
const (
	// waitAfterMajority is how long Dial still waits once a majority is connected. That suffices within a site, and is the
	// longest delay that a distant or crashed replica causes.
	waitAfterMajority = 50 * time.Millisecond
	// waitAfterFirstConn is how long Dial waits for further replicas after the first connection. It suffices for a
	// handshake and a hello between any two regions.
	waitAfterFirstConn = time.Second
)

// awaitInitialConns waits until the client can be used.
func (p *connPool) awaitInitialConns(ctx context.Context) error {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(dialTimeout)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	var minorityWait, majorityWait <-chan time.Time
	for waited := false; ; {
		switch now := p.summarizeDials(); {
		case now.connected && (now.allSeedsHaveResults || waited):
			return nil
		case !now.connected && now.allRefused:
			return fmt.Errorf("dial: every replica rejected the client: %w", p.dialErrors())
		case now.hasMajority && majorityWait == nil:
			majorityWait = time.After(min(waitAfterMajority, time.Until(deadline)/2))
		case now.connected && minorityWait == nil:
			minorityWait = time.After(min(waitAfterFirstConn, time.Until(deadline)/2))
		}
		select {
		case <-p.dialProgress:
		case <-minorityWait:
			waited = true
		case <-majorityWait:
			waited = true
		case <-ctx.Done():
			what := "no replica answered"
			if p.summarizeDials().anyErrorFromReplica {
				what = "no replica that answered can serve this client"
			}
			return fmt.Errorf("dial: %s: %w", what, errors.Join(ctx.Err(), p.dialErrors()))
		}
	}
}

// dialSummary describes how far the dialers have come.
type dialSummary struct {
	connected           bool
	hasMajority         bool // whether there are connections to as many members as a majority of the endpoints of Dial
	allSeedsHaveResults bool // whether each address of these endpoints has a result
	allRefused          bool
	anyErrorFromReplica bool // whether an attempt has failed although a replica has answered it
}

func (p *connPool) summarizeDials() dialSummary {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := dialSummary{connected: p.hasConnected, allSeedsHaveResults: true, allRefused: true}
	seeds, addrsMax := 0, 0
	for _, d := range p.dialers {
		now.allRefused = now.allRefused && d.isRefused()
		for _, err := range d.lastErrByAddr {
			now.anyErrorFromReplica = now.anyErrorFromReplica || isErrorFromReplica(err)
		}
		if !d.isSeed {
			continue
		}
		hasAllResults := d.addrs != nil && len(d.lastErrByAddr) == len(d.addrs)
		now.allSeedsHaveResults = now.allSeedsHaveResults && (d.lookupErr != nil || hasAllResults)
		families := dial.ByFamily(d.addrs) // one name may stand for all replicas
		seeds, addrsMax = seeds+1, max(addrsMax, len(families[0]), len(families[1]))
	}
	now.hasMajority = 2*len(p.conns) > max(seeds, addrsMax)
	return now
}

// isErrorFromReplica reports whether an attempt has failed although a replica has answered it.
func isErrorFromReplica(err error) bool {
	closed, ok := errors.AsType[*quic.ApplicationError](err)
	isClosedByReplica := ok && closed.Remote
	isRefused := isPermanentDialError(err) || errors.Is(err, dial.ErrBusy) || errors.Is(err, errRevoked)
	return isClosedByReplica || isRefused
}

// dialErrors names each address that is not connected, with the cause.
func (p *connPool) dialErrors() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, d := range p.dialers {
		if d.lookupErr != nil {
			errs = append(errs, d.errorWithEndpoint(d.lookupErr))
		} else if d.addrs == nil {
			errs = append(errs, d.errorWithEndpoint(errors.New("the lookup of its name has not ended")))
		}
		for _, addr := range d.addrs {
			if err, ended := d.lastErrByAddr[addr.String()]; !ended {
				errs = append(errs, d.errorWithEndpoint(fmt.Errorf("%s: %w", addr, dial.ErrNoResponse)))
			} else if err != nil {
				errs = append(errs, d.errorWithEndpoint(err))
			}
		}
	}
	return errors.Join(errs...)
}

// errorWithEndpoint adds the endpoint to an error, unless that begins with it.
func (d *dialer) errorWithEndpoint(err error) error {
	if strings.HasPrefix(err.Error(), d.endpoint+": ") {
		return fmt.Errorf("connect to %w", err)
	}
	return fmt.Errorf("connect to %s: %w", d.endpoint, err)
}

// isRefused reports whether it is useless to dial the endpoint again: at least one of its addresses has failed
// permanently, and all others have done so too, or are silent. mu must be held.
func (d *dialer) isRefused() bool {
	refused := false
	for _, err := range d.lastErrByAddr {
		refused = refused || isPermanentDialError(err)
		if !isPermanentDialError(err) && !errors.Is(err, dial.ErrNoResponse) {
			return false
		}
	}
	return refused && d.lookupErr == nil && len(d.lastErrByAddr) == len(d.addrs)
}

func (p *connPool) isRefusedBy(d *dialer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return d.isRefused()
}

// recordLookup records the addresses of an endpoint, or why it has none.
func (p *connPool) recordLookup(d *dialer, addrs []*net.UDPAddr, err error) {
	if p.ctx.Err() != nil {
		return
	}
	if err != nil {
		p.log.Debug("cannot connect", "error", d.errorWithEndpoint(err))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	d.addrs, d.lookupErr = addrs, err
	maps.DeleteFunc(d.lastErrByAddr, func(known string, _ error) bool {
		return !slices.ContainsFunc(addrs, func(addr *net.UDPAddr) bool { return addr.String() == known })
	})
	p.signalDialProgress()
}

// recordDialResult records why an address of an endpoint cannot be used, or nil if it is connected.
func (p *connPool) recordDialResult(d *dialer, addr *net.UDPAddr, err error) {
	if isPermanentDialError(err) || errors.Is(err, errRevoked) { // an operator has to act, for example on a certificate
		p.log.Warn("cannot connect", "error", d.errorWithEndpoint(err))
	} else if err != nil {
		p.log.Debug("cannot connect", "error", d.errorWithEndpoint(err))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	d.lastErrByAddr[addr.String()] = err
	if denied, ok := errors.AsType[*Error](err); ok && denied.Code == CodeForbidden {
		p.forbiddenErr = denied
	}
	p.signalDialProgress()
}

func (p *connPool) signalDialProgress() {
	select {
	case p.dialProgress <- struct{}{}:
	default:
	}
}
