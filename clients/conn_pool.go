package clients

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/wire"
)

// connPool keeps a connection to each member of a cluster, and chooses the one for an operation. It is safe for
// concurrent use. The rest of the package only uses its methods, and none that needs mu to be held.
//
// conn_dial.go opens the connections, conn_discovery.go follows the members, conn_health.go probes them, and
// conn_select.go chooses between them.
type connPool struct {
	*options
	ctx          context.Context // done when the client is closed
	onChange     func()          // called without mu when the connections have changed, so that tick is due
	wg           sync.WaitGroup
	closeOnce    sync.Once
	quicDialer   dial.Dialer
	dialProgress chan struct{}        // signals to awaitInitialConns that a lookup or an attempt has a result
	currentConn  atomic.Pointer[conn] // serves operations that name no replica; nil if no replica is connected
	formatLevel  atomic.Uint32        // the lowest format level that a connected replica reports for the cluster
	clockError   atomic.Int64         // by the last hello or probe; see Client.ClockError

	// mu must be locked before the mu of a conn. Neither of them is held while an operation is being finished.
	mu                sync.Mutex
	cluster           [16]byte // all zero until known
	dialers           []*dialer
	conns             []*conn        // at most one per replica, only with members
	hasConnected      bool           // whether there has been such a connection, and not all have become formerMemberConns
	formerMemberConns []*conn        // connections with former members, until their last response
	reports           clusterReports // what the replicas have announced; the next three fields follow from it
	members           []wire.MemberInfo
	epoch             epaxos.Epoch     // the newest known epoch, to which members belongs; 0 if unknown
	lineageID         epaxos.LineageID // the newest known lineage; we do not use replicas of earlier ones
	selector          replicaSelector
	quorum            quorumTracker
	forbiddenErr      *Error // why a replica has rejected the user; nil once any replica has accepted the user
}

func newConnPool(ctx context.Context, o *options, onChange func()) *connPool {
	return &connPool{
		options:      o,
		ctx:          ctx,
		onChange:     onChange,
		cluster:      o.cluster,
		lineageID:    o.lineageID,
		selector:     newSelector(o.policy),
		quorum:       quorumTracker{longLossLatch: newLatch()},
		dialProgress: make(chan struct{}, 1),
	}
}

// start begins to connect to the endpoints.
func (p *connPool) start(endpoints []string) (err error) {
	if p.quicDialer, err = p.newQUICDialer(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, endpoint := range endpoints {
		p.addDialer(endpoint, true)
	}
	return nil
}

func (p *connPool) isClosed() bool { return p.ctx.Err() != nil }

// close closes all connections, and waits for their goroutines. The context of the pool must have ended.
func (p *connPool) close() (err error) {
	p.closeOnce.Do(func() {
		p.mu.Lock()
		p.currentConn.Store(nil)
		conns := slices.Concat(p.conns, p.formerMemberConns)
		p.mu.Unlock()
		for _, cn := range conns {
			cn.close(ErrClosed)
		}
		p.wg.Wait()
		if t := p.quicDialer.Transport; t != nil {
			err = errors.Join(t.Close(), ignoreClosed(t.Conn.Close()))
		}
	})
	return err
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// enqueueAtCurrent passes operations to the current replica, and reports whether there is one. It does not lock mu.
func (p *connPool) enqueueAtCurrent(futures ...*Future) bool {
	cn := p.currentConn.Load()
	return cn != nil && cn.enqueue(futures...)
}

// enqueue passes an operation to the connection that suits it, and reports whether there is one. denied is set if there
// is no connection because the replicas reject the user.
func (p *connPool) enqueue(f *Future) (ok bool, denied *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.isClosed():
		return false, nil
	case len(p.conns) == 0:
		return false, p.forbiddenErr
	}
	cn := p.pickConn(f, time.Now())
	return cn != nil && cn.enqueue(f), nil
}

// pickConn returns the connection for an operation, or nil. mu must be held.
func (p *connPool) pickConn(f *Future, now time.Time) *conn {
	switch {
	case f.request.Replica != 0:
		return p.connTo(f.request.Replica)
	case !f.request.Snapshot.IsZero():
		return p.connTo(p.selector.bestUntriedVoter(f.replicasLackingSnapshot, f.avoidReplica, now))
	case f.request.Consistency == Stale:
		if nearest := p.selector.nearestHealthy(f.avoidReplica, now); nearest != 0 {
			return p.connTo(nearest)
		}
	case f.avoidReplica != 0:
		if other := p.selector.bestHealthyExcept(f.avoidReplica, now); other != 0 {
			return p.connTo(other)
		}
	}
	return p.currentConn.Load()
}

func (p *connPool) connTo(replica ReplicaID) *conn {
	for _, cn := range p.conns {
		if cn.firstHello.Replica == replica {
			return cn
		}
	}
	return nil
}

// reselect chooses a replica and redirects new operations to it. mu must be held.
func (p *connPool) reselect(now time.Time) {
	previous := p.selector.current
	choice := p.selector.choose(now)
	p.quorum.update(p.selector.anyVoterHasQuorum(now), now)
	cn := p.connTo(p.selector.fallbackIfLate(choice, now))
	if p.isClosed() || cn == p.currentConn.Load() {
		return
	}
	p.currentConn.Store(cn)
	if previous != choice && previous != 0 {
		p.log.Info("moved", "from", previous, "to", choice)
	}
}

// penalize records that a replica could not serve an operation, so that the next operations avoid it.
func (p *connPool) penalize(replica ReplicaID) {
	now := time.Now()
	p.mu.Lock()
	p.selector.penalize(replica, now)
	p.reselect(now)
	p.mu.Unlock()
}

// isUnavailable reports whether a replica is disconnected or silent, or has announced that it refuses requests.
func (p *connPool) isUnavailable(replica ReplicaID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.selector.lookup(replica)
	return r == nil || p.selector.faultRank(r, time.Now()) > rankPenalized
}

// hasUntriedVoters reports whether a voter that is not in tried is connected, and whether the cluster may have one.
func (p *connPool) hasUntriedVoters(tried []ReplicaID) (connected, exist bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	isUntried := func(m wire.MemberInfo) bool { return m.Role == wire.RoleVoter && !slices.Contains(tried, m.Replica) }
	connected = p.selector.bestUntriedVoter(tried, 0, time.Now()) != 0
	return connected, p.epoch == 0 || slices.ContainsFunc(p.members, isUntried)
}

// lineage returns the newest known lineage of the cluster.
func (p *connPool) lineage() LineageID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lineageID
}

// currentHasLineage reports whether there is a current replica, and it belongs to a lineage. It does not lock mu.
func (p *connPool) currentHasLineage(lineage LineageID) bool {
	cn := p.currentConn.Load()
	return cn != nil && cn.firstHello.LineageID == lineage
}

// replicas returns the connected replicas in the order of their IDs.
func (p *connPool) replicas() []ReplicaInfo {
	p.mu.Lock()
	defer p.mu.Unlock()
	infos := make([]ReplicaInfo, 0, len(p.selector.replicas))
	for i := range p.selector.replicas {
		r := &p.selector.replicas[i]
		info := ReplicaInfo{
			Replica: r.replica, RTT: r.rtt, Draining: r.draining, Learner: r.learner,
			Current: r.replica == p.selector.current,
		}
		if cn := p.connTo(r.replica); cn != nil {
			info.Via = cn.endpoint
		}
		for _, m := range p.members {
			if m.Replica == r.replica {
				info.Endpoint, info.Name = m.Endpoint, m.Name
			}
		}
		infos = append(infos, info)
	}
	return infos
}
