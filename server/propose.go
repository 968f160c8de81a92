package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// PayloadBytesMax is the largest payload of a request.
const PayloadBytesMax = 4 << 20

// Outcome specifies whether a request took effect.
type Outcome = clients.Outcome

// The outcomes of a request.
const (
	Applied    = clients.Applied
	NotApplied = clients.NotApplied
	Unknown    = clients.Unknown
)

// Reply is the result of a request.
type Reply struct {
	Result  []byte
	Fast    bool    // the command was committed on the fast path
	Outcome Outcome // also valid if there is an error

	token []byte           // covers everything that the result may show
	home  epaxos.ReplicaID // the leader, if it is another replica
	age   uint64           // of a stale read
}

var (
	// ErrInvalid means that the state machine rejected the request.
	ErrInvalid = errors.New("the request is invalid")
	// ErrDeadline means that the deadline passed before the request was proposed. The request had no effect.
	ErrDeadline = errors.New("the deadline passed before the request was proposed")
)

// Execute replicates a request, and returns its result when this replica has executed it. If there is an error,
// Reply.Outcome specifies whether the request took effect. If ctx ends first, the outcome is Unknown. Unlike a
// client, Execute does not retry.
func (s *Server) Execute(ctx context.Context, payload []byte) (Reply, error) {
	type end struct {
		reply Reply
		err   error
	}
	ends := make(chan end, 1)
	deadline, _ := ctx.Deadline()
	s.submit(&call{
		request: epaxos.Request{Payload: payload}, deadline: deadline, unread: func() bool { return ctx.Err() != nil },
		done: func(r Reply, err error) { ends <- end{r, err} },
	})
	select {
	case e := <-ends:
		return e.reply, e.err
	case <-ctx.Done():
		return Reply{Outcome: Unknown}, ctx.Err()
	}
}

// submit passes a request to the event loop. The caller must set request, deadline, unread and done in c. done is
// called once and must not block.
func (s *Server) submit(c *call) {
	err := checkRequest(&c.request)
	if err == nil {
		c.footprint, err = s.footprint(c.request.Payload)
	}
	if err != nil {
		c.refuse(wrapInvalid(err))
		return
	}
	if m, ok := s.machine.(operationCounter); ok {
		c.ops = m.Operations(c.request.Payload)
	}
	if c.footprint.ReadsOnly() { // it may be executed any number of times, so it needs no record (rule O10)
		c.request.Session, c.request.Number = epaxos.SessionID{}, 0
	}
	if !c.request.Session.IsZero() {
		c.footprint = state.SessionFootprint(&c.request, c.footprint)
	}
	s.enqueueCommand(c)
}

// wrapInvalid returns an error that wraps ErrInvalid.
func wrapInvalid(err error) error { return fmt.Errorf("%w: %w", ErrInvalid, err) }

// checkRequest returns an error if a request is too large, or if only one of session and number is set.
func checkRequest(r *epaxos.Request) error {
	switch {
	case len(r.Payload) > PayloadBytesMax:
		return fmt.Errorf("it has %d bytes, and the limit is %d", len(r.Payload), PayloadBytesMax)
	case (r.Number == 0) != r.Session.IsZero():
		return fmt.Errorf("it has number %d and session %v, but needs both or neither", r.Number, r.Session)
	default:
		return nil
	}
}

// footprint returns the footprint of a request. It returns an error if the cluster must not execute the request.
func (s *Server) footprint(payload []byte) (epaxos.Footprint, error) {
	footprint, err := s.machine.Footprint(payload)
	if err != nil {
		return nil, err
	}
	if err := checkSpaces(footprint); err != nil {
		return nil, err
	}
	return footprint, nil
}

// checkSpaces returns an error if a state machine accesses keys of the service itself. It is only allowed to write
// the leases of its keys.
func checkSpaces(footprint epaxos.Footprint) error {
	for i := range footprint {
		a := &footprint[i]
		_, named := epaxos.ParseSessionKey(a.Key)
		lease := a.Space == epaxos.SpaceSession && a.Mode == epaxos.Write && !a.Range && named
		if a.Space != epaxos.SpaceState && !lease {
			return fmt.Errorf("the state machine accesses space %d, but it may only access space %d and write leases", a.Space,
				epaxos.SpaceState)
		}
	}
	return nil
}

// submitControl passes a control request to the event loop. The caller must set the payload, the deadline and done in
// c; see submit.
func (s *Server) submitControl(c *call) {
	control, err := wire.DecodeControl(c.request.Payload)
	switch {
	case err != nil:
	case control.Kind == wire.ControlRaise || control.Kind == wire.ControlCollect || control.Kind == wire.ControlExpire:
		err = errors.New("only replicas may clean up deleted or expired keys")
	case control.User != nil && control.User.None():
		c.request.Payload = stampRemoval(&control, time.Now())
	case control.Members != nil:
		err = s.checkMembers(control.Members)
	}
	if err != nil {
		c.refuse(wrapInvalid(err))
		return
	}
	c.footprint = control.Footprint()
	if c.request.User == "" || control.Kind == wire.ControlSnapshot {
		s.enqueueCommand(c)
		return
	}
	// Only administrators can send these requests. They interfere with all commands, and nothing is proposed while there
	// is a Reconfigure, so we do not even rely on rights that the user seems to have.
	s.confirmRights(c)
}

// enqueueCommand passes a validated request to the event loop. It is rejected if it is too large for a command.
func (s *Server) enqueueCommand(c *call) {
	command := epaxos.Command{Requests: []epaxos.Request{c.request}, Footprint: c.footprint}
	if err := wire.CheckCommand(&command); err != nil {
		c.refuse(wrapInvalid(err))
		return
	}
	s.enqueue(c)
}

// enqueue passes a call to the event loop.
func (s *Server) enqueue(c *call) {
	footprint := c.footprint
	switch {
	case c.read != nil && c.read.Consistency == wire.Stale:
		c.class, footprint = classStale, c.read.Footprint
	case c.read != nil:
		c.class, footprint = classRead, c.read.Footprint
	case c.poll != nil || c.inspect != nil:
		c.class = classLocal
	}
	if reserve := c.reserve; reserve != nil { // a footprint can be much larger than its payload
		c.reserve = nil
		if err := reserve(footprintBytes(footprint)); err != nil {
			c.refuse(err)
			return
		}
	}
	c.id, c.progress = epaxos.ProposalID(s.calls.lastID.Add(1)), writeProgress{arrived: s.now()}
	if !s.inbox.addCall(c) {
		c.refuse(ErrStopped)
	}
}
