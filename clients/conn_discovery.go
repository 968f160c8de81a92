package clients

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// The reasons for not using a replica.
var (
	errNotMember  = errors.New("the replica is not a member of the cluster")
	errOldHistory = errors.New("the cluster was restored or continued without this replica")
	errRevoked    = errors.New("the replica was removed, and its certificate is revoked")
)

// updateMembers records the hello of a replica, and follows the newest history and members that any replica has
// announced whose certificate is not revoked. It connects to new members, forgets the endpoints of removed ones and
// returns the connections that get no new operations. mu must be held. After unlocking it, the caller must pass the
// result to rerouteAll.
func (c *Client) updateMembers(from *conn, hello *wire.ServerHello) (removed []*conn) {
	c.reports = c.reports.with(report{from.certificate, hello})
	newest := c.reports.newest()
	history := max(newest.HistoryID, c.options.historyID)
	if c.historyID != 0 && history > c.historyID {
		c.log.Warn("the cluster has a new history: it was restored from a snapshot or continued by one replica",
			"history", history, "before", c.historyID)
	}
	c.historyID, c.epoch, c.members = history, 0, nil
	if newest.HistoryID == history && len(newest.Members) > 0 {
		c.epoch, c.members = newest.Epoch, newest.Members
	}
	for _, m := range c.members {
		if m.Endpoint != "" && len(c.dialers) < endpointsMax {
			c.addDialer(m.Endpoint, false)
		}
		c.selector.setVoter(m.Replica, m.Role == wire.RoleVoter)
	}
	for _, d := range c.dialers {
		d.wake() // the dialer then checks whether it is still needed
	}
	return c.drainConns(func(cn *conn) bool { return c.checkMember(cn) != nil })
}

// checkMember returns an error unless the replica of a connection may be a member, as far as we know. mu must be held.
func (c *Client) checkMember(cn *conn) error {
	id, name := cn.hello.Replica, cn.certificate.name
	i := slices.IndexFunc(c.members, func(m wire.MemberInfo) bool { return m.Replica == id })
	switch revoker := c.reports.revoker(cn.certificate); {
	case revoker != "":
		return fmt.Errorf("%w: %s says so of %s: delete the removed replica from the endpoints", errRevoked, revoker, name)
	case cn.hello.HistoryID != c.historyID:
		return fmt.Errorf("%w: stop replica %d, which is in history %v, and the cluster in %v", errOldHistory, id,
			cn.hello.HistoryID, c.historyID)
	case !c.isMember(id):
		return errNotMember
	case name != "" && i >= 0 && c.members[i].Name != name:
		return fmt.Errorf("%w hello: it names replica %d, which is %s, but the certificate belongs to %s",
			wire.ErrMalformed, id, c.members[i].Name, name)
	}
	return nil
}

// drainConns stops using the connections that meet a condition and returns them. mu must be held.
func (c *Client) drainConns(match func(*conn) bool) (removed []*conn) {
	for _, cn := range slices.Clone(c.conns) {
		if !match(cn) {
			continue
		}
		removed = append(removed, cn)
		c.conns = slices.DeleteFunc(c.conns, func(other *conn) bool { return other == cn })
		c.drainingConns = append(c.drainingConns, cn)
		c.selector.remove(cn.hello.Replica)
		c.hasConnected = len(c.conns) > 0
		c.log.Info("replica left the cluster", "replica", cn.hello.Replica, "epoch", c.epoch)
	}
	return removed
}

// rerouteAll moves operations from removed members to other replicas if this is safe. The removed members still respond
// to the rest. The timer loop closes their connections when nothing is in flight.
func (c *Client) rerouteAll(removed []*conn) {
	for _, cn := range removed {
		for _, f := range cn.takeReroutable() {
			c.reroute(f, cn.hello.Replica)
		}
	}
	if len(removed) > 0 {
		c.wakeTimerLoop()
	}
}

// isMember reports whether a replica may be a member, as far as we know. Members without an epoch may be of any age, so
// they exclude nobody. mu must be held.
func (c *Client) isMember(replica ReplicaID) bool {
	return c.epoch == 0 || slices.ContainsFunc(c.members, func(m wire.MemberInfo) bool { return m.Replica == replica })
}

// isVoter reports whether a replica may be a voter, as far as we know. mu must be held.
func (c *Client) isVoter(replica ReplicaID) bool {
	return !slices.ContainsFunc(c.members, func(m wire.MemberInfo) bool {
		return m.Replica == replica && m.Role != wire.RoleVoter
	})
}

// dialState specifies whether a dialer without a connection is needed.
type dialState uint8

const (
	dialNeeded dialState = iota
	dialPaused
	dialObsolete
)

// dialStateOf decides whether a dialer is needed. If an endpoint was passed to Dial but belongs to a removed member, it
// is a last resort. It is only used if no other replica is connected, since its name may refer to a different replica
// by now.
func (c *Client) dialStateOf(d *dialer) dialState {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.epoch == 0, slices.ContainsFunc(c.members, func(m wire.MemberInfo) bool { return m.Endpoint == d.endpoint }):
		return dialNeeded
	case !d.isSeed:
		return dialObsolete
	case d.replica != 0 && !c.isMember(d.replica) && len(c.conns) > 0:
		return dialPaused
	default:
		return dialNeeded
	}
}

// addDialer connects to an endpoint, unless there is already a dialer. mu must be held.
func (c *Client) addDialer(endpoint string, given bool) {
	if c.closed || slices.ContainsFunc(c.dialers, func(d *dialer) bool { return d.endpoint == endpoint }) {
		return
	}
	d := &dialer{client: c, endpoint: endpoint, isSeed: given, wakeup: make(chan struct{}, 1), results: map[string]error{}}
	c.dialers = append(c.dialers, d)
	c.wg.Add(1)
	go d.dialLoop()
}

// removeDialer removes a dialer from c.dialers when its dialLoop has returned.
func (c *Client) removeDialer(d *dialer) {
	c.mu.Lock()
	c.dialers = slices.DeleteFunc(c.dialers, func(other *dialer) bool { return other == d })
	c.mu.Unlock()
}

// closeDrainedConns expires the overdue operations on the connections of removed members, and closes the connections
// that are idle.
func (c *Client) closeDrainedConns(now time.Time, full bool) {
	c.mu.Lock()
	draining := slices.Clone(c.drainingConns)
	c.mu.Unlock()
	for _, cn := range draining {
		cn.expireOverdue(now, full)
		cn.closeIfIdle(errNotMember)
	}
}
