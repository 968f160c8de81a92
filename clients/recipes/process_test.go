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
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// process is a client process in a world. Like clients.Client, it sends copies of a request until there is a
// response, and reports unknown outcomes. It can be suspended, disconnected and killed.
type process struct {
	w    *world
	seed uint64
	dead chan struct{}

	// Protected by w.mu.
	cut         bool
	pausedUntil time.Duration
	unnamed     bool // has no session on the cluster
	session     epaxos.SessionID
	next        uint64
	open        map[uint64]bool // request numbers with an unknown outcome
	floor       uint64
	unknowns    int
	pauses      int
	// tamper, if set, decides what should happen to the next copy of a request.
	tamper func(op *wire.Op) fate
}

type fate uint8

const (
	arrives fate = iota
	requestLost
	answerLost
	late // by lateBy
)

// lateBy is longer than any process will wait for a response.
const lateBy = 20 * time.Second

func (w *world) process(seed uint64) *process {
	return &process{
		w: w, seed: seed, dead: make(chan struct{}),
		next: 1, floor: 1, open: map[uint64]bool{},
	}
}

const (
	callTimeout = 3100 * time.Millisecond // not a multiple of the next one, so that two timeouts do not coincide
	copyEvery   = 500 * time.Millisecond
	namesTTL    = 5 * time.Second // of the session that numbers the requests
)

// chance returns the random numbers for one message. They only depend on its content and the time, to ensure that
// goroutines that send at the same time do not affect each other.
func (p *process) chance(message []byte) *rand.Rand {
	digest := fnv.New64a()
	_, _ = digest.Write(message)
	return rand.New(rand.NewPCG(p.seed^digest.Sum64(), uint64(p.w.now())))
}

// gate blocks while the process is suspended. After that, its goroutines continue one after the other, in an order
// that depends on what they are doing.
func (p *process) gate(about []byte) {
	for {
		p.w.mu.Lock()
		left := p.pausedUntil - p.w.now()
		if left > 0 {
			left += time.Duration(p.chance(about).IntN(int(time.Millisecond)))
		}
		p.w.mu.Unlock()
		if left <= 0 {
			return
		}
		time.Sleep(left)
	}
}

func (p *process) pause(d time.Duration) {
	p.pausedUntil = p.w.now() + d
	p.pauses++
}

func (p *process) killed() bool {
	select {
	case <-p.dead:
		return true
	default:
		return false
	}
}

type end struct {
	cause     error
	uncertain bool // a copy may have been executed, or may still be
}

var (
	errRefused = errors.New("a replica rejected it")
	errSilent  = errors.New("no response yet")
)

// call sends a request until there is a response. It only sends several copies if the request can be repeated.
func (p *process) call(ctx context.Context, request epaxos.Request, repeats bool) (replica.Answer, *end) {
	p.gate(request.Payload)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answers, refusals := make(chan replica.Answer, 1), make(chan error, 1)
	for sent, refused := 0, 0; ; {
		switch {
		case p.killed():
			return replica.Answer{}, &end{cause: clients.ErrClosed, uncertain: sent > refused}
		case ctx.Err() != nil:
			return replica.Answer{}, &end{cause: ctx.Err(), uncertain: sent > refused}
		}
		if sent == refused || repeats {
			p.send(request, answers, refusals)
			sent++
		}
		a, err := p.hear(ctx, answers, refusals)
		p.gate(request.Payload)
		switch err {
		case nil:
			return a, nil
		case errRefused:
			refused++
		case errSilent:
		default:
			return replica.Answer{}, &end{cause: err, uncertain: sent > refused}
		}
	}
}

// hear waits for a response.
func (p *process) hear(ctx context.Context, answers <-chan replica.Answer, refusals <-chan error) (replica.Answer, error) {
	again := time.NewTimer(copyEvery)
	defer again.Stop()
	select {
	case a := <-answers:
		switch {
		case a.Aborted:
			return a, errRefused
		case a.Unknown:
			return a, errSilent
		}
		return a, nil
	case <-refusals:
		time.Sleep(copyEvery / 10)
		return replica.Answer{}, errRefused
	case <-again.C:
		return replica.Answer{}, errSilent
	case <-ctx.Done():
		return replica.Answer{}, ctx.Err()
	case <-p.dead:
		return replica.Answer{}, clients.ErrClosed
	}
}

func (p *process) send(request epaxos.Request, answers chan<- replica.Answer, refusals chan<- error) {
	w := p.w
	w.mu.Lock()
	defer w.mu.Unlock()
	fate := arrives
	if p.tamper != nil && (request.Number > 0 || request.Session.IsZero()) && request.Number != opens {
		if op, err := wire.DecodeOp(request.Payload); err == nil {
			fate = p.tamper(&op)
		}
	}
	r := p.chance(request.Payload)
	if p.cut || w.loses(r) || fate == requestLost {
		return
	}
	delay := w.delay(r)
	if fate == late {
		delay += lateBy
	}
	w.afterBy(r, delay, func() {
		if p.cut || w.cut {
			return
		}
		err := w.propose(request, func(a replica.Answer) {
			if fate == answerLost {
				return
			}
			w.back(p, func() {
				select {
				case answers <- a:
				default: // another copy was faster
				}
			})
		})
		if err != nil {
			w.back(p, func() {
				select {
				case refusals <- err:
				default:
				}
			})
		}
	})
}

// back sends a response.
func (w *world) back(p *process, arrives func()) {
	if w.loses(w.rand) {
		return
	}
	w.after(w.delay(w.rand), func() {
		if !p.cut && !w.cut {
			arrives()
		}
	})
}

// encoder is only used to encode payloads.
var encoder *clients.Client

func (p *process) commit(ctx context.Context, t txn) (clients.TxnResult, error) {
	payload := encoder.Txn(ctx).If(t.when...).Then(t.then...).Else(t.other...).Payload()
	reads := readsOnly(payload)
	request := epaxos.Request{Payload: payload}
	if !reads {
		if err := p.address(ctx, &request); err != nil {
			return clients.TxnResult{}, err
		}
	}
	a, end := p.call(ctx, request, reads || request.Number > 0)
	if end != nil {
		if reads || !end.uncertain {
			p.over(request.Number)
			return clients.TxnResult{}, failure(clients.CodeTimeout, clients.NotApplied, request, end.cause)
		}
		return clients.TxnResult{}, p.unknown(clients.CodeTimeout, request, end.cause)
	}
	if a.Status != state.Executed {
		if a.Status == state.SessionGone {
			p.forgetSession(request.Session)
		}
		return clients.TxnResult{}, p.unknown(clients.CodeSessionGone, request, errors.New("not executed"))
	}
	p.over(request.Number)
	return publicTxn(a.Result)
}

func readsOnly(payload []byte) bool {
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

func (p *process) unknown(code clients.Code, request epaxos.Request, cause error) error {
	p.w.mu.Lock()
	p.unknowns++
	p.w.mu.Unlock()
	return failure(code, clients.Unknown, request, cause)
}

func failure(code clients.Code, outcome clients.Outcome, request epaxos.Request, cause error) error {
	if errors.Is(cause, clients.ErrClosed) {
		code = clients.CodeClosed
	}
	return &clients.Error{
		Code: code, Outcome: outcome, Detail: cause.Error(),
		Retryable: outcome == clients.NotApplied && code != clients.CodeClosed,
		Request:   clients.RequestID{Session: request.Session, Number: request.Number},
	}
}

// publicTxn decodes a response like Txn.Commit.
func publicTxn(body []byte) (clients.TxnResult, error) {
	result, err := wire.DecodeResult(body)
	if err != nil {
		return clients.TxnResult{}, err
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

// address assigns a request ID if the process has a session.
func (p *process) address(ctx context.Context, request *epaxos.Request) error {
	if p.unnamed {
		return nil
	}
	p.w.mu.Lock()
	session, covered := p.session, p.next-p.floor > 200
	p.w.mu.Unlock()
	if session.IsZero() {
		r, err := p.operate(ctx, session, wire.SessionOp{Kind: wire.SessionOpen, TTL: uint64(namesTTL.Milliseconds())})
		if err != nil {
			return err
		}
		p.w.mu.Lock()
		if p.session.IsZero() {
			p.session, p.next, p.floor, p.open = r.ID, 1, 1, map[uint64]bool{}
		}
		p.w.mu.Unlock()
	} else if covered {
		p.checkpoint(ctx, session)
	}
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	request.Session, request.Number = p.session, p.next
	p.open[p.next] = true
	p.next++
	if request.Session.IsZero() { // it was lost in the meantime
		return failure(clients.CodeUnavailable, clients.NotApplied, *request, errors.New("no session"))
	}
	return nil
}

func (p *process) checkpoint(ctx context.Context, session epaxos.SessionID) {
	p.w.mu.Lock()
	floor := p.next
	for number := range p.open {
		floor = min(floor, number)
	}
	p.w.mu.Unlock()
	_, err := p.operate(ctx, session, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: floor})
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if err == nil && p.session == session {
		p.floor = floor
	}
}

func (p *process) over(number uint64) {
	p.w.mu.Lock()
	delete(p.open, number)
	p.w.mu.Unlock()
}

func (p *process) forgetSession(id epaxos.SessionID) {
	p.w.mu.Lock()
	if p.session == id {
		p.session = epaxos.SessionID{}
	}
	p.w.mu.Unlock()
}

// operate executes an operation on a session, which might happen more than once.
func (p *process) operate(
	ctx context.Context, id epaxos.SessionID, op wire.SessionOp,
) (wire.SessionResult, error) {
	request := epaxos.Request{Session: id, Payload: wire.AppendSessionOp(nil, &op)}
	if op.Kind.Opens() {
		request.Number = opens
	}
	a, end := p.call(ctx, request, true)
	if end != nil {
		return wire.SessionResult{}, failure(clients.CodeTimeout, clients.NotApplied, epaxos.Request{}, end.cause)
	}
	return wire.DecodeSessionResult(a.Result)
}

func (p *process) settle(ctx context.Context, id clients.RequestID) (clients.Outcome, error) {
	r, err := p.operate(ctx, id.Session, wire.SessionOp{Kind: wire.SessionSettle, Number: id.Number})
	switch {
	case err != nil:
		return clients.Unknown, err
	case r.Gone:
		p.forgetSession(id.Session)
		return clients.Unknown, nil
	}
	p.w.mu.Lock()
	if p.session == id.Session {
		delete(p.open, id.Number)
	}
	p.w.mu.Unlock()
	if r.Outcome == wire.OutcomeApplied || r.Outcome == wire.OutcomeNotApplied {
		return clients.Outcome(r.Outcome), nil
	}
	return clients.Unknown, nil
}

// changed polls a key until its version has been changed.
func (p *process) changed(ctx context.Context, key string, version uint64) error {
	for {
		p.gate([]byte(key))
		changed := make(chan struct{}, 1)
		p.w.mu.Lock()
		p.subscribe(key, version, changed)
		p.w.mu.Unlock()
		again := time.NewTimer(2 * time.Second)
		select {
		case <-changed:
			again.Stop()
			p.gate([]byte(key))
			return nil
		case <-again.C:
		case <-ctx.Done():
			again.Stop()
			return failure(clients.CodeCanceled, clients.NotApplied, epaxos.Request{}, ctx.Err())
		case <-p.dead:
			again.Stop()
			return failure(clients.CodeClosed, clients.NotApplied, epaxos.Request{}, clients.ErrClosed)
		}
	}
}

func (p *process) subscribe(key string, version uint64, changed chan<- struct{}) {
	w := p.w
	r := p.chance([]byte(key))
	if p.cut || w.loses(r) {
		return
	}
	w.afterBy(r, w.delay(r), func() {
		if p.cut || w.cut || w.node == nil {
			return
		}
		tell := func() {
			w.back(p, func() {
				select {
				case changed <- struct{}{}:
				default:
				}
			})
		}
		if w.version(key) != version {
			tell()
			return
		}
		w.waits = append(w.waits, &waiting{key: key, version: version, done: tell})
	})
}
