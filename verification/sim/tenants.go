package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, two users, the tenants, read and write keys with leases while an administrator changes their rights.
// They also use each other's keys and leases, and revoked certificates. They do not retry. accessModel checks the
// results.

const (
	tenantKeyPrefix   = "~" // the prefix of all keys of tenants, which thus sort after other keys
	tenantActionCount = 60
)

var (
	tenantNames    = [...]string{"ann", "bob"}
	tenantQuotas   = [...]uint64{0, 100, 1 << 20} // two keys are enough to reach the quota of 100
	tenantPrefixes = [...]string{tenantKeyPrefix + "\x80", tenantKeyPrefix + "\x81"}
)

// tenantWorkload is the workload of the users and their administrator.
type tenantWorkload struct {
	sim                *simulator
	rand               *rand.Rand
	acknowledgedChange int // index in accessModel.rightsHistory of the last acknowledged change
	serial             uint64
	leases             [len(tenantNames)]epaxos.SessionID // the newest lease of each user
	lastPut            epaxos.Request                     // the last put with a request ID
	changeAtLastPut    int                                // the value of acknowledgedChange when lastPut was first sent
}

func (sim *simulator) startTenants() {
	if !sim.setup.withTenants {
		return
	}
	t := &tenantWorkload{sim: sim, rand: randomStream(sim.options.Seed, streamTenants, 0)}
	sim.tenantActionsLeft = tenantActionCount
	sim.schedule(0, t.run)
}

// run sends two requests and schedules itself again, until tenantActionsLeft is used up. While faults are active and
// earlier requests have no answer, it mostly skips its turn. The stuck requests may be the ones that grant rights or
// leases. If we continued at full speed, most of the remaining requests would then come from a user without rights or
// without a lease, and would only be denied.
func (t *tenantWorkload) run() {
	sim := t.sim
	stuck := slices.ContainsFunc(sim.hosts, func(h *host) bool { return len(h.tenantRequests) > 0 })
	if !stuck || !sim.faultsActive || t.rand.IntN(6) == 0 {
		t.sendRequest()
		t.sendRequest() // so that requests overlap
	}
	if sim.tenantActionsLeft > 0 {
		sim.schedule(randomDuration(t.rand, 0, 300*time.Millisecond), t.run)
	}
}

// sendRequest sends one random request to a random replica.
func (t *tenantWorkload) sendRequest() {
	sim, model := t.sim, t.sim.checker.access
	i, user := t.rand.IntN(len(sim.hosts)), t.rand.IntN(len(tenantNames))
	for tries := 0; !sim.acceptsRequests(i); i = (i + 1) % len(sim.hosts) {
		tries++
		if tries > len(sim.hosts) {
			return
		}
	}
	now := model.currentRights()[user]
	request := epaxos.Request{User: tenantNames[user], CertIssuedAt: max(now.notBefore, 1)}
	if t.rand.IntN(8) == 0 {
		request.CertIssuedAt = 1
	}
	lease := t.leases[user]
	if t.rand.IntN(8) == 0 {
		lease = t.leases[1-user]
	}
	t.serial++
	sim.tenantActionsLeft--
	switch n := t.rand.IntN(20); {
	case n == 0, now.readMask == 0 && n < 14:
		t.changeRights(i, user)
	case n == 1, lease.IsZero(), sim.checker.sessions.byID[lease].ended && n < 10:
		t.grantLease(i, user, request)
	case n < 6:
		kinds := []wire.SessionOpKind{wire.SessionKeepAlive, wire.SessionKeepAlive, wire.SessionKeepAlive, wire.SessionClose}
		request.Session, request.Payload = lease, wire.AppendSessionOp(nil, &wire.SessionOp{Kind: kinds[n-2]})
		t.propose(i, request, nil, t.statusChecker(i, request, t.acknowledgedChange))
	case n == 6:
		request.Session, request.Payload = lease, wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionInspect})
		t.propose(i, request, nil, t.statusChecker(i, request, t.acknowledgedChange))
	case n == 7:
		control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 100}
		request.Payload = wire.AppendControl(nil, &control)
		t.propose(i, request, control.Footprint(), func(*replica.Answer) {}) // checkSnapshot compares the states
	case n < 16:
		t.put(i, request, lease)
	default:
		t.read(i, request)
	}
	sim.turn(i)
}

// submit queues a request at a replica. answered is called if the replica executes or denies it.
func (t *tenantWorkload) submit(
	i int, ticket admission.Ticket, start func(time.Duration, epaxos.ProposalID) error, answered func(*replica.Answer),
) {
	r := &queuedRequest{ticket: ticket}
	r.start = func() {
		t.sim.seq++
		id := epaxos.ProposalID(t.sim.seq)
		if start(t.sim.localTime(i), id) != nil {
			r.ticket.Release()
			return
		}
		t.sim.hosts[i].tenantRequests[id] = func(a *replica.Answer) {
			r.ticket.Release()
			if a.Snapshot != nil {
				a.Snapshot.Close()
			}
			if !a.Aborted && !a.Unknown {
				answered(a)
			}
		}
	}
	t.sim.admit(i, r)
}

func (t *tenantWorkload) propose(i int, request epaxos.Request, f epaxos.Footprint, answered func(*replica.Answer)) {
	ticket := admission.Ticket{User: request.User, Cost: admission.SizeOf(request.Payload, f).Cost()}
	t.submit(i, ticket, func(now time.Duration, id epaxos.ProposalID) error {
		err := t.sim.hosts[i].node.Propose(now, newRequest(id, request, f))
		if len(f) > 0 && f[0].Mode == epaxos.Write && (err == nil || errors.Is(err, replica.ErrQuotaExceeded)) {
			t.checkQuota(i, &request, err != nil)
		}
		return err
	}, answered)
}

// checkQuota compares the decision of a replica about a put with the keys that it stores for the user (rule U9).
func (t *tenantWorkload) checkQuota(i int, request *epaxos.Request, refused bool) {
	st, user := t.sim.hosts[i].node.State(), request.User
	u, err := st.User(user)
	if err != nil {
		return
	}
	counted := st.Usage(user)
	if refused != (u.Quota > 0 && counted >= u.Quota && !t.sim.isRetry(i, request)) {
		t.sim.failf("boundedness", "r%d counts %d of %d bytes for %s, refused: %v", replicaOf(i), counted, u.Quota, user,
			refused)
	}
	complete, err := st.MeasureUsage(0)
	var stored uint64
	for _, prefix := range u.Write {
		keys := state.Scan{Space: epaxos.SpaceState, From: prefix, To: wire.PrefixEnd(prefix)}
		_, scanErr := st.Scan(keys, func(k string, v []byte) bool {
			stored += uint64(state.KeyOverhead + len(k) + len(v))
			return true
		})
		err = errors.Join(err, scanErr)
	}
	if err == nil && (refused && stored < u.Quota || complete && u.Quota > 0 && st.Usage(user) != stored) {
		t.sim.failf("boundedness", "r%d counts %d bytes for %s, but stores %d", replicaOf(i), counted, user, stored)
	}
}

// statusChecker returns a function that checks the answer to a request, see accessModel.checkStatus.
func (t *tenantWorkload) statusChecker(i int, request epaxos.Request, since int) func(*replica.Answer) {
	return func(a *replica.Answer) { t.sim.checker.access.checkStatus(i, &request, since, a.Status) }
}

func (t *tenantWorkload) changeRights(i, user int) {
	u := wire.User{Name: tenantNames[user], NotBefore: 1 + t.serial, Quota: tenantQuotas[t.serial%3]}
	for _, prefix := range tenantPrefixes {
		switch t.rand.IntN(6) {
		case 0, 1:
		case 2:
			u.Read = append(u.Read, prefix)
		default:
			u.Write = append(u.Write, prefix)
		}
	}
	control := wire.Control{Kind: wire.ControlUser, User: &u}
	request := epaxos.Request{Payload: wire.AppendControl(nil, &control), User: wire.FirstUser}
	t.propose(i, request, control.Footprint(), func(a *replica.Answer) {
		t.acknowledgedChange = max(t.acknowledgedChange, t.sim.checker.access.rightsIndexAfter[a.Led.ID])
	})
}

func (t *tenantWorkload) grantLease(i, user int, request epaxos.Request) {
	op := wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 300 + t.rand.Uint64N(shortTTLMillisMax-300)}
	if t.rand.IntN(12) == 0 {
		op.TTLMillis = wire.LeaseTTLMillisMax
	}
	request.Session = epaxos.NewSessionID(0, [12]byte(binary.BigEndian.AppendUint64([]byte("user"), t.serial)))
	request.Payload = wire.AppendSessionOp(nil, &op)
	check := t.statusChecker(i, request, t.acknowledgedChange)
	t.propose(i, request, nil, func(a *replica.Answer) {
		check(a)
		if t.sim.checker.sessions.byID[request.Session] != nil {
			t.leases[user] = request.Session
		}
	})
}

func (t *tenantWorkload) randomPrefix() string {
	return tenantPrefixes[t.rand.IntN(len(tenantPrefixes))]
}

// put writes a key, usually with the lease. Some puts use the lease as their session, and are repeated much later.
func (t *tenantWorkload) put(i int, request epaxos.Request, lease epaxos.SessionID) {
	op := wire.Op{
		Kind: wire.OpPut, Key: fmt.Append(nil, t.randomPrefix(), t.rand.IntN(2)), Value: fmt.Append(nil, t.serial),
	}
	if t.rand.IntN(4) > 0 {
		op.Lease = lease
	}
	request.Payload = wire.AppendOp(nil, &op)
	switch n := t.rand.IntN(6); {
	case n == 0:
		request.Session, request.Number = lease, t.serial
		t.lastPut, t.changeAtLastPut = request, t.acknowledgedChange
	case n == 1 && t.lastPut.Number != 0:
		request = t.lastPut
	}
	footprint := t.footprint(request.Payload)
	if request.Number != 0 {
		footprint = state.SessionFootprint(&request, footprint)
	}
	since, first := t.acknowledgedChange, t.changeAtLastPut
	t.propose(i, request, footprint, func(a *replica.Answer) {
		// The put was forwarded, so the answer may be that of an earlier copy (rule N3). That copy was executed with the
		// rights of its time.
		if request.Number != 0 && a.Led.Proposals == nil {
			since = first
		}
		t.statusChecker(i, request, since)(a)
	})
}

func (t *tenantWorkload) footprint(payload []byte) epaxos.Footprint {
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		t.sim.failf("integrity", "the state machine rejects %x: %v", payload, err)
	}
	return footprint
}

// read reads a prefix or a counter, in most cases without a command.
func (t *tenantWorkload) read(i int, request epaxos.Request) {
	request.CertIssuedAt = 0 // for reads, the server checks the certificate (rule U12)
	prefix, kind := t.randomPrefix(), t.rand.IntN(4)
	op := getOp([]byte(prefix + "sum"))
	if kind == 0 {
		op = wire.Op{Kind: wire.OpRange, Key: []byte(prefix), End: []byte(wire.PrefixEnd(prefix))}
	}
	request.Payload = wire.AppendOp(nil, &op)
	read := replica.Request{
		Payload: request.Payload, User: request.User, Footprint: t.footprint(request.Payload), Consistency: wire.Linearizable,
	}
	check := t.statusChecker(i, request, t.acknowledgedChange)
	switch kind {
	case 0:
		if t.rand.IntN(2) == 0 {
			t.propose(i, request, read.Footprint, check)
			return
		}
	case 1:
		read.Consistency, check = wire.Stale, t.statusChecker(i, request, 0)
	case 2:
		t.addToCounter(i, op.Key, 4)
	}
	ticket := admission.Ticket{User: read.User, Cost: admission.SizeOf(read.Payload, read.Footprint).Cost()}
	t.submit(i, ticket, func(now time.Duration, id epaxos.ProposalID) error {
		read.Proposal = id
		return t.sim.hosts[i].node.Read(now, read)
	}, check)
}

// addToCounter adds to a counter several times in a row, so that a read of it is repeated and becomes a command (rule
// Q2).
func (t *tenantWorkload) addToCounter(i int, key []byte, times int) {
	if times == 0 || !t.sim.acceptsRequests(i) {
		return
	}
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpAdd, Key: key, Delta: 1})
	t.propose(i, epaxos.Request{Payload: payload}, t.footprint(payload), func(*replica.Answer) {
		t.addToCounter(i, key, times-1)
	})
}
