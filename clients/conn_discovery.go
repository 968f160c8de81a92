package clients

import (
	"errors"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// errNotMember ends the connection to a replica that is not a member, or is no longer one.
var errNotMember = errors.New("the replica is not a member of the cluster")

// updateMembers applies the members that a replica announced, unless they are outdated. It connects to new members,
// forgets the endpoints of removed ones and returns the connections of removed members, which get no new operations. mu
// must be held. After unlocking it, the caller must pass the result to rerouteAll.
//
// Hellos without an epoch may be of any age, so they only add members.
func (c *Client) updateMembers(hello *wire.ServerHello) (removed []*conn) {
	if hello.HistoryID > c.historyID {
		removed = c.switchHistory(hello.HistoryID)
	}
	if hello.HistoryID < c.historyID || len(hello.Members) == 0 || hello.Epoch < c.epoch {
		return removed
	}
	c.epoch, c.members = hello.Epoch, slices.Clone(hello.Members)
	for i := range c.members {
		m := &c.members[i]
		if m.Endpoint != "" && len(c.dialers) < endpointsMax {
			c.addDialer(m.Endpoint, false)
		}
		c.selector.setVoter(m.Replica, m.Role == wire.RoleVoter)
	}
	removed = append(removed, c.drainConns(func(cn *conn) bool { return !c.isMember(cn.hello.Replica) })...)
	for _, d := range c.dialers {
		d.wake() // the dialer then checks whether it is still needed
	}
	return removed
}

// switchHistory starts a new history of the cluster, which was restored or continued by one replica. Its epochs may
// start from the beginning, so the members are forgotten. The connections with replicas in the old history are
// returned. mu must be held.
func (c *Client) switchHistory(history epaxos.HistoryID) (removed []*conn) {
	if c.historyID != 0 {
		c.log.Warn("the cluster has a new history: it was restored from a snapshot or continued by one replica",
			"history", history, "before", c.historyID)
	}
	c.historyID, c.epoch, c.members = history, 0, nil
	return c.drainConns(func(cn *conn) bool { return cn.hello.HistoryID != history })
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

// isMember reports whether a replica may be a member, as far as we know. mu must be held.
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
