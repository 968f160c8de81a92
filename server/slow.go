package server

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	slowLogMax    = 32              // writes that we keep for each period
	slowLogPeriod = 5 * time.Minute // see slowest
	inFlightMax   = 256             // commands in the response about a key
)

// slowLog contains the slowest writes of the current period and of the previous one.
type slowLog struct {
	periodStart       time.Duration // of the current period
	current, previous []clients.CommandInfo
}

// add adds a finished write if it is among the slowest ones. Only then it calls describe.
func (s *slowLog) add(now, took time.Duration, describe func() clients.CommandInfo) {
	s.rotate(now)
	place := len(s.current)
	if place == slowLogMax {
		place--
		if took.Microseconds() <= s.current[place].Micros {
			return
		}
	}
	one := describe()
	if i := slices.IndexFunc(s.current, func(c clients.CommandInfo) bool { return c.ID == one.ID }); i >= 0 {
		place = i // another request of the same command, which has waited for the same
	}
	if place == len(s.current) {
		s.current = append(s.current, one)
	} else if one.Micros > s.current[place].Micros {
		s.current[place] = one
	}
	slices.SortStableFunc(s.current, bySlowness)
}

// rotate begins a new period if the current one is over.
func (s *slowLog) rotate(now time.Duration) {
	switch {
	case now-s.periodStart < slowLogPeriod:
		return
	case now-s.periodStart < 2*slowLogPeriod:
		s.previous = s.current
	default:
		s.previous = nil
	}
	s.periodStart, s.current = now, nil
}

func bySlowness(a, b clients.CommandInfo) int { return cmp.Compare(b.Micros, a.Micros) }

// SlowWrites returns the slowest writes that this replica has led in the last five to ten minutes, including those in
// flight.
func (s *Server) SlowWrites() (all []clients.CommandInfo) {
	s.inbox.do(func() { all = s.slowWrites() })
	return all
}

// InFlight returns the commands on a key that this replica has not executed, slowest first.
func (s *Server) InFlight(key string) (all []clients.CommandInfo) {
	s.inbox.do(func() { all = s.inFlight(&viewer{node: s.node, admin: true}, key) })
	return all
}

// listCommands returns what SlowWrites or InFlight return, as JSON.
func (s *Server) listCommands(r *gateway.Request, done func(Reply, error)) {
	list := func() (all []clients.CommandInfo, err error) {
		err = s.node.CheckAdmin(r.User)
		if r.Kind == wire.RequestSlow {
			if err != nil {
				return nil, err
			}
			return s.slowWrites(), nil
		}
		v, key := &viewer{node: s.node, user: r.User, admin: err == nil}, string(r.Payload)
		if !v.admin && !s.node.MayRead(r.User, &epaxos.Access{Key: key}) {
			return nil, err
		}
		return s.inFlight(v, key), nil
	}
	s.submitInspection(r, done, func() ([]byte, error) {
		all, err := list()
		if err != nil {
			return nil, err
		}
		return json.Marshal(all)
	})
}

// slowWrites returns the slowest writes of this replica, including those in flight. Only the event loop can call it.
func (s *Server) slowWrites() []clients.CommandInfo {
	now, v := s.now(), &viewer{node: s.node, admin: true}
	s.slowLog.rotate(now)
	all := append([]clients.CommandInfo{}, s.slowLog.current...)
	all = append(all, s.slowLog.previous...)
	var open []*call
	for _, c := range s.calls.open {
		if c.writes() {
			open = append(open, c)
		}
	}
	slices.SortFunc(open, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	open = slices.CompactFunc(open, func(a, b *call) bool { // requests of the same command
		return a.progress.proposed > 0 && a.progress.instance == b.progress.instance
	})
	for _, c := range open[:min(len(open), slowLogMax)] {
		all = append(all, s.describeCall(now, c, v))
	}
	slices.SortStableFunc(all, bySlowness)
	return all[:min(len(all), slowLogMax)]
}

// inFlight returns the commands on a key that this replica has not executed, slowest first. Only the event loop can
// call it.
func (s *Server) inFlight(v *viewer, key string) []clients.CommandInfo {
	access := epaxos.Footprint{{Mode: epaxos.Write, Key: key}} // interferes with everything on this key
	now := s.now()
	all := []clients.CommandInfo{}
	leads := map[epaxos.InstanceID]*call{}
	var queued *call // the oldest one
	behind := 0
	for _, c := range s.calls.open {
		switch {
		case c.read != nil || c.poll != nil:
		case c.progress.proposed > 0:
			leads[c.progress.instance] = c
		case !c.footprint.Interferes(access):
		case queued == nil || c.id < queued.id:
			queued, behind = c, behind+1
		default:
			behind++
		}
	}
	if queued != nil {
		one := s.describeCall(now, queued, v)
		one.Requests = behind
		all = append(all, one)
	}
	for _, id := range s.node.Unexecuted(access) {
		if c := leads[id]; c != nil {
			all = append(all, s.describeCall(now, c, v))
		} else if p, known := s.node.Progress(id); known {
			all = append(all, s.describeInstance(now, &p, v))
		}
	}
	slices.SortStableFunc(all, bySlowness)
	return all[:min(len(all), inFlightMax)]
}
