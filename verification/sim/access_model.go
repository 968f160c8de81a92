package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// accessModel is a model of leases and users (rules T and U), on top of sessionModel. Like sessionModel, it evaluates
// each request when the first replica executes it. Tenants are the restricted users of tenants.go. The model predicts
// all puts and deletes of their keys, so the events that watchers receive for these keys can be checked, too.
type accessModel struct {
	sim              *simulator
	rightsHistory    [][len(tenantNames)]userRights // the rights of all users at the start, and after each change
	rightsIndexAfter map[epaxos.InstanceID]int      // index in rightsHistory after the command
	owners           map[epaxos.SessionID]*sessionOwnership
	keys             map[string]leasedKey
	takesEffect      map[requestPosition]bool   // whether the state machine gets the request
	putVersions      map[requestPosition]uint64 // the version that a put returns; 0 if its lease is gone
	clockSkewed      bool                       // whether some clock has been wrong
}

// userRights contains what one user may read and write, and the revocations of the user.
type userRights struct {
	readMask, writeMask uint // a bit for each of tenantPrefixes; read includes write
	notBefore           uint64
	revocationCount     int
}

// sessionOwnership is what rules T and U add to a session.
type sessionOwnership struct {
	user              string
	revocationsAtOpen int // the user's revocation count when the session was opened
	ttl               time.Duration
	renewedAt         time.Duration // when the first replica executed its opening or last keep-alive
	attachedKeys      []string      // keys that were put with this lease
}

type leasedKey struct {
	version uint64
	lease   epaxos.SessionID
}

func newAccessModel(sim *simulator) *accessModel {
	return &accessModel{
		sim: sim, rightsHistory: make([][len(tenantNames)]userRights, 1), rightsIndexAfter: map[epaxos.InstanceID]int{},
		owners: map[epaxos.SessionID]*sessionOwnership{}, keys: map[string]leasedKey{},
		takesEffect: map[requestPosition]bool{}, putVersions: map[requestPosition]uint64{},
	}
}

func (m *accessModel) currentRights() [len(tenantNames)]userRights {
	return m.rightsHistory[len(m.rightsHistory)-1]
}

// tenantOf returns the index of a user, or -1 for one without restrictions.
func tenantOf(user string) int { return slices.Index(tenantNames[:], user) }

// prefixBits returns the prefixes to which some keys belong, see userRights.
func prefixBits(keys ...string) (bits uint) {
	for i, prefix := range tenantPrefixes {
		if slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, prefix) }) {
			bits |= 1 << i
		}
	}
	return bits
}

// applyControl applies the changes of rights in a command (rules U1, U11 and U13).
func (m *accessModel) applyControl(v *graph.Vertex) {
	if m.rightsIndexAfter[v.ID] != 0 {
		return
	}
	for i := range v.Command.Requests {
		c, err := wire.DecodeControl(v.Command.Requests[i].Payload)
		if err != nil || c.User == nil {
			continue
		}
		all := m.currentRights()
		r := &all[tenantOf(c.User.Name)]
		old := *r
		r.writeMask = prefixBits(c.User.Write...)
		r.readMask = r.writeMask | prefixBits(c.User.Read...)
		if r.readMask == 0 {
			r.notBefore = max(c.User.NotBefore, old.notBefore+uint64(min(old.readMask, 1)))
		}
		if old.readMask&^r.readMask != 0 || old.writeMask&^r.writeMask != 0 {
			r.revocationCount++
			for id, o := range m.owners {
				if o.user == c.User.Name {
					o.ttl, m.sim.checker.sessions.byID[id].mustExpire = min(o.ttl, 10*time.Second), true
				}
			}
		}
		m.rightsIndexAfter[v.ID], m.rightsHistory = len(m.rightsHistory), append(m.rightsHistory, all)
	}
}

// authorize returns Executed if a request of a tenant is permitted with the rights r, and otherwise the status of the
// denial. recorded reports whether the session records the denial, which also rules out other copies (rule U4).
func (m *accessModel) authorize(request *epaxos.Request, r userRights) (status state.Status, recorded bool) {
	foreign := func(id epaxos.SessionID) bool {
		return m.owners[id] != nil && m.owners[id].user != request.User && !m.sim.checker.sessions.byID[id].ended
	}
	operates := request.Number == 0 && !request.Session.IsZero()
	switch o := m.owners[request.Session]; {
	case r.readMask == 0, request.CertIssuedAt != 0 && request.CertIssuedAt < r.notBefore,
		operates && foreign(request.Session):
		return state.Forbidden, false
	case operates:
		return state.Executed, false
	case o != nil && (o.user != request.User || o.revocationsAtOpen != r.revocationCount):
		return state.SessionGone, false
	}
	op, _ := wire.DecodeOp(request.Payload) // tenants only send valid ones
	bit := prefixBits(string(op.Key))
	if r.readMask&bit == 0 || !op.ReadsOnly() && r.writeMask&bit == 0 || foreign(op.Lease) {
		return state.Forbidden, request.Number != 0
	}
	return state.Executed, false
}

// checkStatus checks the status of an answer against rightsHistory[since:]. A request may only succeed if one of these
// versions of the rights permits it, and a read may only be denied if one of them forbids it (rules U1 and U5). Writes
// are checked exactly when they execute.
func (m *accessModel) checkStatus(host int, request *epaxos.Request, since int, got state.Status) {
	if got == state.Forbidden {
		m.sim.report.DeniedRequests++
	}
	if op, err := wire.DecodeOp(request.Payload); got != state.Executed && (err != nil || !op.ReadsOnly()) {
		return
	}
	for _, all := range m.rightsHistory[since:] {
		if want, _ := m.authorize(request, all[tenantOf(request.User)]); want == got {
			return
		}
	}
	m.sim.failf("rights", "r%d answers %+v with status %d; the rights of %v were %+v",
		replicaOf(host), *request, got, tenantNames, m.rightsHistory[since:])
}

// applies reports whether the state machine must get a request.
func (m *accessModel) applies(v *graph.Vertex, i int) bool {
	request, at := &v.Command.Requests[i], requestPosition{v.ID, i}
	if state.IsKeyed(request) {
		return m.sim.checker.keyed.takesEffect[at]
	}
	if request.User == "" && (request.Number != 0 || request.Session.IsZero()) {
		return m.sim.checker.sessions.applies(v, i)
	}
	if _, cached := m.takesEffect[at]; !cached {
		m.takesEffect[at] = m.applyRequest(v, i)
	}
	return m.takesEffect[at]
}

func (m *accessModel) applyRequest(v *graph.Vertex, i int) bool {
	request, sessions := &v.Command.Requests[i], m.sim.checker.sessions
	if user := tenantOf(request.User); user >= 0 {
		status, recorded := m.authorize(request, m.currentRights()[user])
		if recorded {
			sessions.byID[request.Session].apply(&wire.SessionOp{Kind: wire.SessionSettle, Number: request.Number})
		}
		if status != state.Executed {
			return false
		}
	}
	if request.Number == 0 && !request.Session.IsZero() {
		m.applySessionOp(v, i)
		return false
	}
	applies := sessions.applies(v, i)
	if op, _ := wire.DecodeOp(request.Payload); applies && op.Kind == wire.OpPut {
		m.applyPut(requestPosition{v.ID, i}, &op)
	}
	return applies
}

// revocationCount returns how often a user has lost a right.
func (m *accessModel) revocationCount(user string) int {
	if i := tenantOf(user); i >= 0 {
		return m.currentRights()[i].revocationCount
	}
	return 0
}

// applyPut applies a permitted put (rules T1 and T2).
func (m *accessModel) applyPut(at requestPosition, op *wire.Op) {
	check, key := &m.sim.checker, string(op.Key)
	check.keyHistories.recordedRequests[at], m.putVersions[at] = true, 0
	if o := m.owners[op.Lease]; o != nil {
		if check.sessions.byID[op.Lease].ended || o.revocationsAtOpen != m.revocationCount(o.user) {
			return
		}
		if !slices.Contains(o.attachedKeys, key) {
			o.attachedKeys = append(o.attachedKeys, key)
		}
	}
	version := m.keys[key].version + 1
	m.keys[key], m.putVersions[at] = leasedKey{version, op.Lease}, version
	check.keyHistories.add(key, keyWrite{id: at.id, kind: writePut, value: string(op.Value), version: version})
}

// applySessionOp applies a permitted operation on a session or lease (rules T3 to T6).
func (m *accessModel) applySessionOp(v *graph.Vertex, i int) {
	request, sessions := &v.Command.Requests[i], m.sim.checker.sessions
	op, _ := wire.DecodeSessionOp(request.Payload) // a malformed one has no effect
	id, o := request.Session, m.owners[request.Session]
	omitted := func(key string) bool {
		return !v.Command.Footprint.Interferes(epaxos.Footprint{{Mode: epaxos.Read, Key: key}})
	}
	switch {
	case o == nil && op.Kind.Opens():
		o = &sessionOwnership{
			user: request.User, revocationsAtOpen: m.revocationCount(request.User),
			ttl: time.Duration(op.TTLMillis) * time.Millisecond,
		}
		m.owners[id], o.renewedAt = o, m.sim.now
	case o == nil, sessions.byID[id].ended,
		op.Kind == wire.SessionKeepAlive && o.revocationsAtOpen != m.revocationCount(o.user):
		return
	case op.Kind == wire.SessionKeepAlive:
		o.renewedAt = m.sim.now
	case op.Kind == wire.SessionInspect &&
		(tenantOf(request.User) < 0 || o.revocationsAtOpen == m.revocationCount(o.user)):
		// An inspection removes the keys that are detached and in its footprint, unless the list has doubled (rule T3).
		others := func(a epaxos.Access) bool { return a.Space != epaxos.SpaceState }
		if len(o.attachedKeys) > 2*len(slices.DeleteFunc(slices.Clone(v.Command.Footprint), others)) {
			break
		}
		o.attachedKeys = slices.DeleteFunc(o.attachedKeys, func(key string) bool {
			return m.keys[key].lease != id && v.Command.Footprint.Interferes(epaxos.Footprint{{Mode: epaxos.Write, Key: key}})
		})
	case (op.Kind == wire.SessionClose || op.Kind == wire.SessionExpire) && slices.ContainsFunc(o.attachedKeys, omitted):
		return
	}
	sessions.applies(v, i)
	if !sessions.byID[id].ended {
		return
	}
	if silent := m.sim.now - o.renewedAt; op.Kind == wire.SessionExpire && silent < o.ttl && !m.clockSkewed {
		m.sim.failf("leases", "%v expires session %v after %v, but its TTL is %v", v.ID, id, silent, o.ttl)
	}
	for _, key := range o.attachedKeys {
		if k := m.keys[key]; k.lease == id {
			m.keys[key] = leasedKey{version: k.version + 1}
			m.sim.checker.keyHistories.add(key, keyWrite{id: v.ID, kind: writeDelete, version: k.version + 1})
			m.sim.report.LeasedKeysDeleted++
		}
	}
}

// checkResult checks the result of a tenant's put. Its version shows whether leases have deleted the key as often as
// they must.
func (m *accessModel) checkResult(host int, at requestPosition, body []byte) {
	want, predicted := m.putVersions[at]
	if !predicted {
		return
	}
	got, err := wire.DecodeResult(body)
	if err != nil || (want == 0) != (got.Status == wire.OpLeaseGone) || want != 0 && got.Version != want {
		m.sim.failf("leases", "request %d of %v returns %+v at r%d, want version %d (0 if its lease is gone)",
			at.requestIndex, at.id, got, replicaOf(host), want)
	}
}

// checkKeys compares the keys of tenants on an idle replica with the model.
func (m *accessModel) checkKeys(host int) {
	for _, key := range m.sim.checker.keyHistories.keysInOrder {
		want, predicted := m.keys[key]
		if !predicted {
			continue
		}
		op, f := getOp([]byte(key)), epaxos.Footprint{{Mode: epaxos.Read, Key: key}}
		body, err := state.Query(m.sim.hosts[host].disk.Store, nil, state.NewMachine(kv.Machine{}), f, wire.Format,
			wire.AppendOp(nil, &op))
		got, _ := wire.DecodeResult(body)
		writes := m.sim.checker.keyHistories.keys[key].writes
		exists := writes[len(writes)-1].kind == writePut
		if err != nil || got.Found != exists || exists && want != (leasedKey{got.Version, got.Lease}) {
			m.sim.failf("leases", "r%d ends with %q as %+v, %v; want %+v, found %v",
				replicaOf(host), key, got, err, want, exists)
		}
	}
}
