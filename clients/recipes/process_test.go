package recipes

import (
	"context"
	"errors"
	"hash/fnv"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// process is a client process in a simulation. Like clients.Client, it sends copies of a request until there is a
// response, and reports unknown outcomes. It can be suspended, disconnected and killed.
type process struct {
	sim  *simulation
	seed uint64
	dead chan struct{}

	// simulation.mu protects these fields.
	partitioned         bool
	pausedUntil         time.Duration
	sessionless         bool // whether the process has no session on the cluster
	session             epaxos.SessionID
	nextNumber          uint64
	unresolved          map[uint64]bool // request numbers with an unknown outcome
	sessionFloor        uint64
	unknownOutcomeCount int
	pauseCount          int
	// chooseFault, if set, decides what happens to the next copy of a request.
	chooseFault func(op *wire.Op) messageFault
}

type messageFault uint8

const (
	noFault messageFault = iota
	requestLost
	responseLost
	requestDelayed // the request arrives after requestDelay
)

// requestDelay is longer than any process waits for a response.
const requestDelay = 20 * time.Second

func (s *simulation) newProcess(seed uint64) *process {
	return &process{
		sim: s, seed: seed, dead: make(chan struct{}),
		nextNumber: 1, sessionFloor: 1, unresolved: map[uint64]bool{},
	}
}

const (
	callTimeout      = 3100 * time.Millisecond // not a multiple of resendInterval, so that two timeouts do not coincide
	resendInterval   = 500 * time.Millisecond
	clientSessionTTL = 5 * time.Second // TTL of the session that numbers the requests
)

// randFor returns the random numbers for one message. They only depend on its content and the time, so that goroutines
// that send at the same time do not affect each other.
func (p *process) randFor(message []byte) *rand.Rand {
	digest := fnv.New64a()
	_, _ = digest.Write(message)
	return rand.New(rand.NewPCG(p.seed^digest.Sum64(), uint64(p.sim.now())))
}

// waitWhilePaused blocks while the process is suspended. After that, its goroutines continue one after the other, in an
// order that depends on what they are doing.
func (p *process) waitWhilePaused(key []byte) {
	for {
		p.sim.mu.Lock()
		left := p.pausedUntil - p.sim.now()
		if left > 0 {
			left += time.Duration(p.randFor(key).IntN(int(time.Millisecond)))
		}
		p.sim.mu.Unlock()
		if left <= 0 {
			return
		}
		time.Sleep(left)
	}
}

func (p *process) pause(d time.Duration) {
	p.pausedUntil = p.sim.now() + d
	p.pauseCount++
}

func (p *process) killed() bool {
	select {
	case <-p.dead:
		return true
	default:
		return false
	}
}

type callFailure struct {
	cause        error // why the call failed
	maybeApplied bool  // whether a copy may have been executed, or may still be
}

var (
	errRefused    = errors.New("a replica rejected it")
	errNoResponse = errors.New("no response yet")
)

// call sends a request until there is a response. It only sends several copies if the request can be repeated.
func (p *process) call(ctx context.Context, request epaxos.Request, repeats bool) (replica.Answer, *callFailure) {
	p.waitWhilePaused(request.Payload)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answers, refusals := make(chan replica.Answer, 1), make(chan error, 1)
	for sent, refused := 0, 0; ; {
		switch {
		case p.killed():
			return replica.Answer{}, &callFailure{cause: clients.ErrClosed, maybeApplied: sent > refused}
		case ctx.Err() != nil:
			return replica.Answer{}, &callFailure{cause: ctx.Err(), maybeApplied: sent > refused}
		}
		if sent == refused || repeats {
			p.send(request, answers, refusals)
			sent++
		}
		a, err := p.awaitResponse(ctx, answers, refusals)
		p.waitWhilePaused(request.Payload)
		switch err {
		case nil:
			return a, nil
		case errRefused:
			refused++
		case errNoResponse:
		default:
			return replica.Answer{}, &callFailure{cause: err, maybeApplied: sent > refused}
		}
	}
}

// awaitResponse waits up to resendInterval for an answer. It returns errRefused if the replica rejects the request, and
// errNoResponse if the outcome stays unknown.
func (p *process) awaitResponse(ctx context.Context, answers <-chan replica.Answer, refusals <-chan error) (replica.Answer, error) {
	again := time.NewTimer(resendInterval)
	defer again.Stop()
	select {
	case a := <-answers:
		switch {
		case a.Aborted:
			return a, errRefused
		case a.Unknown:
			return a, errNoResponse
		}
		return a, nil
	case <-refusals:
		time.Sleep(resendInterval / 10)
		return replica.Answer{}, errRefused
	case <-again.C:
		return replica.Answer{}, errNoResponse
	case <-ctx.Done():
		return replica.Answer{}, ctx.Err()
	case <-p.dead:
		return replica.Answer{}, clients.ErrClosed
	}
}

func (p *process) send(request epaxos.Request, answers chan<- replica.Answer, refusals chan<- error) {
	w := p.sim
	w.mu.Lock()
	defer w.mu.Unlock()
	fate := noFault
	if p.chooseFault != nil && (request.Number > 0 || request.Session.IsZero()) && request.Number != openSessionNumber {
		if op, err := wire.DecodeOp(request.Payload); err == nil {
			fate = p.chooseFault(&op)
		}
	}
	r := p.randFor(request.Payload)
	if p.partitioned || w.dropsMessage(r) || fate == requestLost {
		return
	}
	delay := w.messageDelay(r)
	if fate == requestDelayed {
		delay += requestDelay
	}
	w.afterWithRand(r, delay, func() {
		if p.partitioned || w.partitioned {
			return
		}
		err := w.propose(request, func(a replica.Answer) {
			if fate == responseLost {
				return
			}
			w.sendResponse(p, func() {
				select {
				case answers <- a:
				default: // another copy was faster
				}
			})
		})
		if err != nil {
			w.sendResponse(p, func() {
				select {
				case refusals <- err:
				default:
				}
			})
		}
	})
}

// sendResponse calls arrives when a response reaches the process, unless it is lost.
func (s *simulation) sendResponse(p *process, arrives func()) {
	if s.dropsMessage(s.rand) {
		return
	}
	s.after(s.messageDelay(s.rand), func() {
		if !p.partitioned && !s.partitioned {
			arrives()
		}
	})
}

// txnEncoder is a nil client, which suffices to encode transactions.
var txnEncoder *clients.Client

func (p *process) commit(ctx context.Context, t txn) (clients.TxnResult, error) {
	payload := txnEncoder.Txn(ctx).If(t.conditions...).Then(t.then...).Else(t.otherwise...).Payload()
	reads := isReadOnly(payload)
	request := epaxos.Request{Payload: payload}
	if !reads {
		if err := p.assignRequestID(ctx, &request); err != nil {
			return clients.TxnResult{}, err
		}
	}
	a, end := p.call(ctx, request, reads || request.Number > 0)
	if end != nil {
		if reads || !end.maybeApplied {
			p.markResolved(request.Number)
			return clients.TxnResult{}, clientError(clients.CodeTimeout, clients.NotApplied, request, end.cause)
		}
		return clients.TxnResult{}, p.unknownOutcome(clients.CodeTimeout, request, end.cause)
	}
	if a.Status != state.Executed {
		if a.Status == state.SessionGone {
			p.dropSession(request.Session)
		}
		return clients.TxnResult{}, p.unknownOutcome(clients.CodeSessionGone, request, errors.New("not executed"))
	}
	p.markResolved(request.Number)
	return decodeTxnResult(a.Result)
}

func isReadOnly(payload []byte) bool {
	op, err := wire.DecodeOp(payload)
	if err != nil {
		panic(err)
	}
	for _, ops := range [][]wire.Op{op.Then, op.Else} {
		for i := range ops {
			if ops[i].Kind != wire.OpGet && ops[i].Kind != wire.OpRange {
				return false
			}
		}
	}
	return true
}

func (p *process) unknownOutcome(code clients.Code, request epaxos.Request, cause error) error {
	p.sim.mu.Lock()
	p.unknownOutcomeCount++
	p.sim.mu.Unlock()
	return clientError(code, clients.Unknown, request, cause)
}

func clientError(code clients.Code, outcome clients.Outcome, request epaxos.Request, cause error) error {
	if errors.Is(cause, clients.ErrClosed) {
		code = clients.CodeClosed
	}
	return &clients.Error{
		Code: code, Outcome: outcome, Detail: cause.Error(),
		Retryable: outcome == clients.NotApplied && code != clients.CodeClosed,
		Request:   clients.RequestID{Session: request.Session, Number: request.Number},
	}
}

// decodeTxnResult decodes a response like Txn.Commit.
func decodeTxnResult(body []byte) (clients.TxnResult, error) {
	result, err := wire.DecodeResult(body)
	if err != nil {
		return clients.TxnResult{}, err
	}
	if result.Status == wire.OpLeaseGone {
		return clients.TxnResult{}, clients.ErrLeaseGone
	}
	txn := clients.TxnResult{Succeeded: result.Succeeded}
	for i := range result.Results {
		one, err := clients.Resolution{Result: wire.AppendResult(nil, &result.Results[i])}.Value()
		if err != nil {
			return clients.TxnResult{}, err
		}
		txn.Results = append(txn.Results, one)
	}
	return txn, nil
}

// assignRequestID assigns a request ID if the process has a session.
func (p *process) assignRequestID(ctx context.Context, request *epaxos.Request) error {
	if p.sessionless {
		return nil
	}
	p.sim.mu.Lock()
	session, covered := p.session, p.nextNumber-p.sessionFloor > 200
	p.sim.mu.Unlock()
	if session.IsZero() {
		r, err := p.doSessionOp(ctx, session, wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: uint64(clientSessionTTL.Milliseconds())})
		if err != nil {
			return err
		}
		p.sim.mu.Lock()
		if p.session.IsZero() {
			p.session, p.nextNumber, p.sessionFloor, p.unresolved = r.ID, 1, 1, map[uint64]bool{}
		}
		p.sim.mu.Unlock()
	} else if covered {
		p.checkpoint(ctx, session)
	}
	p.sim.mu.Lock()
	defer p.sim.mu.Unlock()
	request.Session, request.Number = p.session, p.nextNumber
	p.unresolved[p.nextNumber] = true
	p.nextNumber++
	if request.Session.IsZero() { // it was lost in the meantime
		return clientError(clients.CodeUnavailable, clients.NotApplied, *request, errors.New("no session"))
	}
	return nil
}

func (p *process) checkpoint(ctx context.Context, session epaxos.SessionID) {
	p.sim.mu.Lock()
	floor := p.nextNumber
	for number := range p.unresolved {
		floor = min(floor, number)
	}
	p.sim.mu.Unlock()
	_, err := p.doSessionOp(ctx, session, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: floor})
	p.sim.mu.Lock()
	defer p.sim.mu.Unlock()
	if err == nil && p.session == session {
		p.sessionFloor = floor
	}
}

func (p *process) markResolved(number uint64) {
	p.sim.mu.Lock()
	delete(p.unresolved, number)
	p.sim.mu.Unlock()
}

func (p *process) dropSession(id epaxos.SessionID) {
	p.sim.mu.Lock()
	if p.session == id {
		p.session = epaxos.SessionID{}
	}
	p.sim.mu.Unlock()
}

// doSessionOp executes an operation on a session, which may happen more than once.
func (p *process) doSessionOp(
	ctx context.Context, id epaxos.SessionID, op wire.SessionOp,
) (wire.SessionResult, error) {
	request := epaxos.Request{Session: id, Payload: wire.AppendSessionOp(nil, &op)}
	if op.Kind.Opens() {
		request.Number = openSessionNumber
	}
	a, end := p.call(ctx, request, true)
	if end != nil {
		return wire.SessionResult{}, clientError(clients.CodeTimeout, clients.NotApplied, epaxos.Request{}, end.cause)
	}
	return wire.DecodeSessionResult(a.Result)
}

func (p *process) resolveOutcome(ctx context.Context, id clients.RequestID) (clients.Outcome, error) {
	r, err := p.doSessionOp(ctx, id.Session, wire.SessionOp{Kind: wire.SessionSettle, Number: id.Number})
	switch {
	case err != nil:
		return clients.Unknown, err
	case r.NotFound:
		p.dropSession(id.Session)
		return clients.Unknown, nil
	}
	p.sim.mu.Lock()
	if p.session == id.Session {
		delete(p.unresolved, id.Number)
	}
	p.sim.mu.Unlock()
	if r.Outcome == wire.OutcomeApplied || r.Outcome == wire.OutcomeNotApplied {
		return clients.Outcome(r.Outcome), nil
	}
	return clients.Unknown, nil
}

func (p *process) user() string { return "simulation" }

// readLocally reads the state of the replica, unless a fault prevents that. The result is stale when it arrives.
func (p *process) readLocally(ctx context.Context, reads ...clients.Op) ([]clients.Result, error) {
	payload := txnEncoder.Txn(ctx).Then(reads...).Payload()
	op, err := wire.DecodeOp(payload)
	if err != nil {
		return nil, err
	}
	p.waitWhilePaused(payload)
	p.sim.mu.Lock()
	r := p.randFor(payload)
	result, delay := wire.Result{}, p.sim.messageDelay(r)
	switch {
	case p.killed():
		err = clientError(clients.CodeClosed, clients.NotApplied, epaxos.Request{}, clients.ErrClosed)
	case p.partitioned || p.sim.partitioned || p.sim.node == nil || p.sim.dropsMessage(r):
		err = clientError(clients.CodeTimeout, clients.NotApplied, epaxos.Request{}, errNoResponse)
	default:
		result, err = p.sim.read(&op)
	}
	p.sim.mu.Unlock()
	time.Sleep(delay)
	p.waitWhilePaused(payload)
	if err != nil {
		return nil, err
	}
	decoded, err := decodeTxnResult(wire.AppendResult(nil, &result))
	return decoded.Results, err
}

func (p *process) awaitState(ctx context.Context, key string, ends func(clients.Pair) bool) (clients.Pair, error) {
	for {
		results, err := p.readLocally(ctx, clients.OpGet(key))
		if err != nil {
			return clients.Pair{}, err
		}
		state := clients.Pair{Key: key, Value: results[0].Value, Version: results[0].Version}
		if ends(state) {
			return state, nil
		}
		if err := p.awaitChange(ctx, key, state.Version); err != nil {
			return clients.Pair{}, err
		}
	}
}

// awaitChange polls a key until its version has been changed.
func (p *process) awaitChange(ctx context.Context, key string, version uint64) error {
	for {
		p.waitWhilePaused([]byte(key))
		changed := make(chan struct{}, 1)
		p.sim.mu.Lock()
		p.subscribe(key, version, changed)
		p.sim.mu.Unlock()
		again := time.NewTimer(2 * time.Second)
		select {
		case <-changed:
			again.Stop()
			p.waitWhilePaused([]byte(key))
			return nil
		case <-again.C:
		case <-ctx.Done():
			again.Stop()
			return clientError(clients.CodeCanceled, clients.NotApplied, epaxos.Request{}, ctx.Err())
		case <-p.dead:
			again.Stop()
			return clientError(clients.CodeClosed, clients.NotApplied, epaxos.Request{}, clients.ErrClosed)
		}
	}
}

func (p *process) subscribe(key string, version uint64, changed chan<- struct{}) {
	w := p.sim
	r := p.randFor([]byte(key))
	if p.partitioned || w.dropsMessage(r) {
		return
	}
	w.afterWithRand(r, w.messageDelay(r), func() {
		if p.partitioned || w.partitioned || w.node == nil {
			return
		}
		notify := func() {
			w.sendResponse(p, func() {
				select {
				case changed <- struct{}{}:
				default:
				}
			})
		}
		if w.versionOfKey(key) != version {
			notify()
			return
		}
		w.watches = append(w.watches, &keyWatch{key: key, version: version, done: notify})
	})
}
