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
	errOldLineage = errors.New("the cluster was restored or continued without this replica")
	errRevoked    = errors.New("the replica was removed, and its certificate is revoked")
)

// checkHello checks that the replica belongs to our cluster, and uses a supported format. If the cluster is not known
// yet, the hello sets it.
func (p *connPool) checkHello(hello *wire.ServerHello) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cluster == ([16]byte{}) {
		p.cluster = hello.Cluster
	}
	switch {
	case hello.Cluster != p.cluster:
		return fmt.Errorf("%w: its cluster is %x, and this client needs %x: correct the endpoint or the cluster",
			errWrongCluster, hello.Cluster, p.cluster)
	case hello.Format < wire.FormatMin || hello.Format > wire.Format:
		return fmt.Errorf("%w hello: the replica uses format %d, and this client supports %d to %d: upgrade the older one",
			wire.ErrMalformed, hello.Format, wire.FormatMin, wire.Format)
	case hello.Replica == 0:
		return fmt.Errorf("%w: hello with replica ID 0", wire.ErrMalformed)
	}
	return nil
}

// addConn starts using a connection. If there is already a connection with the replica, that one is returned. An error
// is returned if the replica cannot be used.
func (p *connPool) addConn(d *dialer, cn *conn) (other *conn, err error) {
	now := time.Now()
	replica := cn.firstHello.Replica
	p.mu.Lock()
	d.lastReplica = replica
	if p.isClosed() {
		p.mu.Unlock()
		return nil, ErrClosed
	}
	removed := p.updateMembers(cn, &cn.firstHello)
	other, err = p.connTo(replica), p.checkMember(cn)
	if other == nil && err == nil {
		p.conns = append(p.conns, cn)
		p.hasConnected = true
		p.forbiddenErr = nil
		p.selector.add(replica)
		p.selector.setVoter(replica, p.mayBeVoter(replica))
		p.selector.recordRTT(replica, cn.helloRTT)
		p.selector.setDraining(replica, cn.firstHello.Draining)
		p.selector.setIsolated(replica, cn.firstHello.Isolated)
		p.selector.setCatchingUp(replica, cn.firstHello.CatchingUp)
		p.selector.setSlowness(replica, cn.firstHello.Slowness)
		cn.formatLevel = cn.firstHello.ClusterFormat
		p.updateFormatLevel()
	}
	p.reselect(now)
	p.mu.Unlock()
	p.rerouteFromRemoved(removed)
	if other != nil || err != nil {
		return other, err
	}
	p.onChange()
	return nil, nil
}

func (p *connPool) removeConn(cn *conn) {
	is := func(other *conn) bool { return other == cn }
	p.mu.Lock()
	p.formerMemberConns = slices.DeleteFunc(p.formerMemberConns, is)
	if i := slices.IndexFunc(p.conns, is); i >= 0 {
		p.conns = slices.Delete(p.conns, i, i+1)
		p.selector.remove(cn.firstHello.Replica)
		p.reselect(time.Now())
		p.updateFormatLevel()
	}
	if len(p.conns) == 0 {
		for _, d := range p.dialers {
			d.wake() // we need paused dialers again
		}
	}
	p.mu.Unlock()
	p.onChange()
}

// handleLaterHello handles another hello on a connection. It means that the replica is shutting down, that it has lost
// or found its quorum, that it is catching up or has caught up, or that its slowness or the members have changed.
func (p *connPool) handleLaterHello(cn *conn, hello *wire.ServerHello) {
	now, replica := time.Now(), cn.firstHello.Replica
	reroute := false
	p.mu.Lock()
	var removed []*conn
	if p.connTo(replica) == cn {
		p.selector.setDraining(replica, hello.Draining)
		p.selector.setSlowness(replica, hello.Slowness)
		lost, behind := p.selector.setIsolated(replica, hello.Isolated), p.selector.setCatchingUp(replica, hello.CatchingUp)
		reroute = (lost || behind) && p.selector.bestHealthyExcept(replica, now) != 0
		removed = p.updateMembers(cn, hello)
		cn.formatLevel = hello.ClusterFormat
		p.updateFormatLevel()
	}
	p.reselect(now)
	p.mu.Unlock()
	p.rerouteFromRemoved(removed)
	if reroute && !cn.hasLargeRequest() {
		cn.rerouteOperations()
	}
}

// updateMembers records the hello of a replica, and follows the newest lineage and members that any replica has
// announced whose certificate is not revoked. It connects to new members, forgets the endpoints of removed ones and
// returns the connections that get no new operations. mu must be held. After unlocking it, the caller must pass the
// result to rerouteFromRemoved.
func (p *connPool) updateMembers(from *conn, hello *wire.ServerHello) (removed []*conn) {
	p.reports = p.reports.withReport(clusterReport{from.certificate, hello})
	newest := p.reports.newest()
	lineage := max(newest.LineageID, p.options.lineageID)
	if p.lineageID != 0 && lineage > p.lineageID {
		p.log.Warn("the cluster has a new lineage: it was restored from a snapshot",
			"history", lineage, "before", p.lineageID)
	}
	p.lineageID = lineage
	p.epoch = 0
	p.members = nil
	if newest.LineageID == lineage && len(newest.Members) > 0 {
		p.epoch, p.members = newest.Epoch, newest.Members
	}
	for _, m := range p.members {
		if m.Endpoint != "" && len(p.dialers) < endpointsMax {
			p.addDialer(m.Endpoint, false)
		}
		p.selector.setVoter(m.Replica, m.Role == wire.RoleVoter)
	}
	for _, d := range p.dialers {
		d.wake() // the dialer then checks whether it is still needed
	}
	return p.stopUsingConns(func(cn *conn) bool { return p.checkMember(cn) != nil })
}

// checkMember returns an error unless the replica of a connection may be a member, as far as we know. mu must be held.
func (p *connPool) checkMember(cn *conn) error {
	id, name := cn.firstHello.Replica, cn.certificate.name
	i := slices.IndexFunc(p.members, func(m wire.MemberInfo) bool { return m.Replica == id })
	switch revoker := p.reports.credibleRevoker(cn.certificate); {
	case revoker != "":
		return fmt.Errorf("%w: %s says so of %s: delete the removed replica from the endpoints", errRevoked, revoker, name)
	case cn.firstHello.LineageID != p.lineageID:
		return fmt.Errorf("%w: stop replica %d, which is in lineage %v, and the cluster in %v", errOldLineage, id,
			cn.firstHello.LineageID, p.lineageID)
	case !p.mayBeMember(id):
		return errNotMember
	case name != "" && i >= 0 && p.members[i].Name != name:
		return fmt.Errorf("%w hello: it names replica %d, which is %s, but the certificate belongs to %s",
			wire.ErrMalformed, id, p.members[i].Name, name)
	}
	return nil
}

// stopUsingConns stops using the connections that meet a condition and returns them. mu must be held.
func (p *connPool) stopUsingConns(match func(*conn) bool) (removed []*conn) {
	for _, cn := range slices.Clone(p.conns) {
		if !match(cn) {
			continue
		}
		removed = append(removed, cn)
		p.conns = slices.DeleteFunc(p.conns, func(other *conn) bool { return other == cn })
		p.formerMemberConns = append(p.formerMemberConns, cn)
		p.selector.remove(cn.firstHello.Replica)
		p.hasConnected = len(p.conns) > 0
		p.log.Info("replica left the cluster", "replica", cn.firstHello.Replica, "epoch", p.epoch)
	}
	return removed
}

// rerouteFromRemoved moves operations from removed members to other replicas if this is safe. The removed members still
// respond to the rest. The timer loop closes their connections when nothing is in flight.
func (p *connPool) rerouteFromRemoved(removed []*conn) {
	for _, cn := range removed {
		cn.rerouteOperations()
	}
	if len(removed) > 0 {
		p.onChange()
	}
}

// mayBeMember reports whether a replica may be a member, as far as we know. A list of members without an epoch could be
// outdated, so every replica then counts as a member. mu must be held.
func (p *connPool) mayBeMember(replica ReplicaID) bool {
	return p.epoch == 0 || slices.ContainsFunc(p.members, func(m wire.MemberInfo) bool { return m.Replica == replica })
}

// mayBeVoter reports whether a replica may be a voter, as far as we know. mu must be held.
func (p *connPool) mayBeVoter(replica ReplicaID) bool {
	return !slices.ContainsFunc(p.members, func(m wire.MemberInfo) bool {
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
func (p *connPool) dialStateOf(d *dialer) dialState {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.epoch == 0, slices.ContainsFunc(p.members, func(m wire.MemberInfo) bool { return m.Endpoint == d.endpoint }):
		return dialNeeded
	case !d.isSeed:
		return dialObsolete
	case d.lastReplica != 0 && !p.mayBeMember(d.lastReplica) && len(p.conns) > 0:
		return dialPaused
	default:
		return dialNeeded
	}
}

// addDialer connects to an endpoint, unless there is already a dialer. mu must be held.
func (p *connPool) addDialer(endpoint string, given bool) {
	if p.isClosed() || slices.ContainsFunc(p.dialers, func(d *dialer) bool { return d.endpoint == endpoint }) {
		return
	}
	d := &dialer{
		pool:          p,
		endpoint:      endpoint,
		isSeed:        given,
		wakeup:        make(chan struct{}, 1),
		lastErrByAddr: map[string]error{},
	}
	p.dialers = append(p.dialers, d)
	p.wg.Add(1)
	go d.dialLoop()
}

// removeDialer removes a dialer from p.dialers when its dialLoop has returned.
func (p *connPool) removeDialer(d *dialer) {
	p.mu.Lock()
	p.dialers = slices.DeleteFunc(p.dialers, func(other *dialer) bool { return other == d })
	p.mu.Unlock()
}

// closeFormerMemberConns expires the overdue operations on the connections of removed members, and closes the
// connections that are idle.
func (p *connPool) closeFormerMemberConns(now time.Time, full bool) {
	p.mu.Lock()
	draining := slices.Clone(p.formerMemberConns)
	p.mu.Unlock()
	for _, cn := range draining {
		cn.expireOverdue(now, full)
		cn.closeIfIdle(errNotMember)
	}
}

// voters returns the known voters, connected or not.
func (p *connPool) voters() (voters []ReplicaID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.members {
		if p.members[i].Role == wire.RoleVoter {
			voters = append(voters, p.members[i].Replica)
		}
	}
	for _, cn := range p.conns {
		if p.mayBeVoter(cn.firstHello.Replica) && !slices.Contains(voters, cn.firstHello.Replica) {
			voters = append(voters, cn.firstHello.Replica) // needed if the cluster does not announce its members
		}
	}
	return voters
}
