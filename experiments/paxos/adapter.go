package paxos

import (
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Adapter is a replica.Core that runs a core of this package instead of EPaxos*. This allows us to use the same store,
// transport, executor and clients for the other protocols, including restarts.
//
// The node is not aware of logs. Records and messages are opaque bytes in the only request of an epaxos.Record or
// PreAccept. Executed commands are converted to instances of a single column, numbered from 1 without gaps, that
// depend on all previous ones. A read is a command in the log that has no effect.
//
// A Seat supports only one epoch. It is not safe for concurrent use.
type Adapter struct {
	config Config
	core   Core
	saved  []Record // from before the restart, until Restored
	life   uint32   // number of this start, after Restored
	named  bool     // the life is saved
	uses   bool     // this life may have created command IDs, so it must be saved

	numbered epaxos.Slot                // number of commands that the log has executed
	fast     map[epaxos.ProposalID]bool // decided by a fast quorum, not executed; by first proposal
	chosen   []Chosen                   // from the last Ready
	stats    epaxos.Stats

	postponed []epaxos.ProposalID // reads that wait to be proposed
}

// NewAdapter creates a core for an epoch. Membership and Life of the config are set here. Restore and Restored have to
// be called before any other input.
func NewAdapter(config Config, m epaxos.Membership) (*Adapter, error) {
	if m.Epoch != 1 {
		return nil, fmt.Errorf("paxos: epoch %d: these protocols are for experiments and have only one epoch",
			m.Epoch)
	}
	config.Membership = m
	if _, err := New(config); err != nil {
		return nil, err
	}
	return &Adapter{config: config, fast: map[epaxos.ProposalID]bool{}}, nil
}

// Restore replays a saved record.
func (s *Adapter) Restore(r epaxos.Record) error {
	body, err := payloadOf(r.Command)
	if err != nil {
		return fmt.Errorf("record of another protocol: %w", err)
	}
	saved, err := decode(body)
	if err != nil {
		return fmt.Errorf("paxos record: %w", err)
	}
	switch saved := saved.(type) {
	case life:
		s.life = max(s.life, uint32(saved))
	case Record:
		s.saved = append(s.saved, saved)
	default:
		return fmt.Errorf("paxos record: it contains a message of type %T", saved)
	}
	return nil
}

// Restored ends the replay. All decided commands are returned for execution again. The graph will skip the ones that
// are already included in the state.
func (s *Adapter) Restored(now time.Duration) error {
	s.life++
	s.config.StartNumber = s.life
	core, err := New(s.config)
	if err != nil {
		return err
	}
	for _, r := range s.saved {
		core.Restore(r)
	}
	core.Restored(now)
	s.core, s.saved = core, nil
	return nil
}

// Propose proposes a request.
func (s *Adapter) Propose(now time.Duration, id epaxos.ProposalID, r epaxos.Request, f epaxos.Footprint) error {
	s.uses = true
	if err := s.core.Propose(now, id, r, f); err != nil {
		return epaxos.ErrOverloaded
	}
	return nil
}

// Read determines the point up to which we have to execute before a read can be served, using a command without
// effect. Since Read is not allowed to fail, the command has to wait if the queue is full.
func (s *Adapter) Read(now time.Duration, id epaxos.ProposalID, _ epaxos.Footprint) {
	if s.Propose(now, id, epaxos.Request{}, nil) != nil {
		s.postponed = append(s.postponed, id)
	}
}

// reads reports whether a request belongs to Read. All requests to the state machine have a payload.
func reads(r *epaxos.Request) bool { return len(r.Payload) == 0 && r.Session.IsZero() }

// Cancel withdraws a proposal that has not been added to a command yet.
func (s *Adapter) Cancel(id epaxos.ProposalID) bool { return s.core.Cancel(id) }

// Step processes a message. It ignores malformed ones.
func (s *Adapter) Step(now time.Duration, e epaxos.Envelope) {
	carrier, fits := e.Message.(epaxos.PreAccept)
	if !fits {
		s.stats.Malformed++
		return
	}
	body, err := payloadOf(carrier.Command)
	if err != nil {
		s.stats.Malformed++
		return
	}
	decoded, _ := decode(body)
	message, ok := decoded.(Message)
	if !ok {
		s.stats.Malformed++
		return
	}
	s.core.Step(now, Envelope{From: e.From, To: e.To, Message: message})
}

func (s *Adapter) Tick(now time.Duration) {
	for len(s.postponed) > 0 && s.Propose(now, s.postponed[0], epaxos.Request{}, nil) == nil {
		s.postponed = s.postponed[1:]
	}
	s.core.Tick(now)
}

// Suspect reports that a member seems to have crashed or to be alive again.
func (s *Adapter) Suspect(now time.Duration, id epaxos.ReplicaID, suspected bool) {
	s.core.Suspect(now, id, suspected)
}

func (s *Adapter) HasReady() bool { return s.core.HasReady() || s.uses && !s.named }

// Ready returns the outputs since the last call.
func (s *Adapter) Ready() epaxos.Ready {
	r := s.core.Ready()
	out := epaxos.Ready{MustSync: r.MustSync}
	if s.uses && !s.named {
		// The life has to be saved before other replicas see it. Otherwise, command IDs might be used again after a
		// restart.
		s.named, out.MustSync = true, true
		out.Records = append(out.Records, s.lifeRecord())
	}
	for i := range r.Records {
		out.Records = append(out.Records, s.record(&r.Records[i]))
	}
	out.Messages = s.messages(r.Messages)
	s.chosen = r.Chosen
	for _, c := range r.Chosen {
		if c.Fast {
			s.fast[c.Proposals[0]] = true
		}
	}
	for i := range r.Execute {
		s.execute(&r.Execute[i], &out)
	}
	return out
}

// execute converts an executed command to an instance, and its reads to points in the log.
func (s *Adapter) execute(x *Execution, out *epaxos.Ready) {
	command, proposals := x.Value.Command, x.Proposals
	var waiting []epaxos.ProposalID
	for i := range command.Requests {
		if reads(&command.Requests[i]) {
			command, proposals, waiting = split(x)
			break
		}
	}
	fast := s.byPath(x.Proposals)
	if len(command.Requests) > 0 {
		id := s.instance(s.numbered + 1)
		out.Committed = append(out.Committed, epaxos.Decision{ID: id, Command: command, Deps: s.vector(s.numbered)})
		s.numbered++
		if len(proposals) > 0 {
			out.Led = append(out.Led, epaxos.Led{ID: id, Proposals: proposals, Fast: fast})
		}
	}
	for _, id := range waiting {
		out.Reads = append(out.Reads, epaxos.ReadPoint{Proposal: id, Deps: s.vector(s.numbered)})
	}
}

// byPath counts a command of this replica and reports whether a fast quorum decided it.
func (s *Adapter) byPath(proposals []epaxos.ProposalID) (fast bool) {
	if len(proposals) == 0 {
		return false
	}
	fast = s.fast[proposals[0]]
	delete(s.fast, proposals[0])
	s.stats.Led++
	if fast {
		s.stats.Fast++
	} else {
		s.stats.Slow++
	}
	return fast
}

// split separates the reads of a command from its other requests.
func split(x *Execution) (rest *epaxos.Command, proposals, waiting []epaxos.ProposalID) {
	rest = &epaxos.Command{Footprint: x.Value.Command.Footprint}
	for i, r := range x.Value.Command.Requests {
		mine := len(x.Proposals) > 0
		switch {
		case !reads(&r):
			rest.Requests = append(rest.Requests, r)
			if mine {
				proposals = append(proposals, x.Proposals[i])
			}
		case mine:
			waiting = append(waiting, x.Proposals[i])
		}
	}
	return rest, proposals, waiting
}

func (s *Adapter) messages(all []Envelope) []epaxos.Envelope {
	out := make([]epaxos.Envelope, 0, len(all))
	var carrier epaxos.PreAccept
	for i := range all {
		if e := &all[i]; !e.SameAsPrevious {
			carrier = epaxos.PreAccept{ID: s.instance(1), Command: carry(encode(e.Message))}
		}
		out = append(out, epaxos.Envelope{From: all[i].From, To: all[i].To, Message: carrier})
	}
	return out
}

func (s *Adapter) record(r *Record) epaxos.Record {
	return epaxos.Record{ID: s.instance(epaxos.Slot(max(r.Slot, 1))), Command: carry(encode(*r))}
}

func (s *Adapter) lifeRecord() epaxos.Record {
	return epaxos.Record{ID: s.instance(1), Command: carry(encode(life(s.life)))}
}

// instance returns an instance of the column that represents the log.
func (s *Adapter) instance(slot epaxos.Slot) epaxos.InstanceID {
	return s.config.Membership.ID(0, slot)
}

// vector returns a vector that covers the log up to slot.
func (s *Adapter) vector(slot epaxos.Slot) epaxos.Dependencies {
	v := make(epaxos.Dependencies, s.config.Membership.N())
	v[0] = slot
	return v
}

// carry wraps bytes in a command for the node.
func carry(body []byte) *epaxos.Command {
	return &epaxos.Command{Requests: []epaxos.Request{{Payload: body}}}
}

func payloadOf(c *epaxos.Command) ([]byte, error) {
	if c == nil || len(c.Requests) != 1 || len(c.Footprint) != 0 {
		return nil, errors.New("the command contains no data")
	}
	return c.Requests[0].Payload, nil
}

// IsHeartbeat reports whether a message of a Seat would also be sent if there were no work.
func IsHeartbeat(m epaxos.Message) bool {
	carrier, fits := m.(epaxos.PreAccept)
	if !fits {
		return false
	}
	body, err := payloadOf(carrier.Command)
	return err == nil && len(body) > 0 && encodings[body[0]] == reflect.TypeFor[Heartbeat]()
}

// Chosen returns the proposals of this replica that were reported as decided by the last Ready. They will be executed
// after all earlier slots.
func (s *Adapter) Chosen() []Chosen { return s.chosen }

func (s *Adapter) IsLeader() bool { return s.core.IsLeader() }

// Quiet returns false, because the core always sends heartbeats.
func (s *Adapter) Quiet() bool { return false }

func (s *Adapter) Stats() epaxos.Stats {
	stats, of := s.stats, s.core.Stats()
	stats.Refusals, stats.Recoveries, stats.Queued = of.Refusals, of.Elections+of.Attempts+of.Collisions, of.Queued
	return stats
}

// HighestSlots returns up to which slot the log is known.
func (s *Adapter) HighestSlots() epaxos.Dependencies {
	return s.vector(s.numbered + epaxos.Slot(s.core.MissingSlots()))
}
