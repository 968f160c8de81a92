package server

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Answers two questions of operators: "which writes were slow?" and "what is holding up this key?". For the first, a
// replica keeps its slowest writes of the last minutes, because the cause is usually gone when somebody looks. For the
// second, it lists the commands on the key that it has not executed.

const (
	slowLogMax        = 32              // writes that we keep for each period
	slowLogPeriod     = 5 * time.Minute // the log covers the current period and the previous one
	inFlightListedMax = 256             // commands in the response about a key
)

// slowLog contains the slowest writes of the current period and of the previous one.
type slowLog struct {
	periodStart       time.Duration // start of the current period
	current, previous []api.CommandInfo
}

// add adds a finished write if it is among the slowest ones. Only then does it call describe.
func (s *slowLog) add(now, took time.Duration, describe func() api.CommandInfo) {
	s.rotate(now)
	place := len(s.current)
	if place == slowLogMax {
		place--
		if took.Microseconds() <= s.current[place].Micros {
			return
		}
	}
	one := describe()
	if i := slices.IndexFunc(s.current, func(c api.CommandInfo) bool { return c.ID == one.ID }); i >= 0 {
		place = i // keep only the slowest request of a command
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

func bySlowness(a, b api.CommandInfo) int { return cmp.Compare(b.Micros, a.Micros) }

// SlowWrites returns the slowest writes that this replica has led in the last five to ten minutes, including those in
// flight.
func (s *Server) SlowWrites() (all []api.CommandInfo) {
	s.inbox.runOnLoop(func(l *loop) { all = l.slowWrites() })
	return all
}

// InFlight returns the commands on a key that this replica has not executed, slowest first.
func (s *Server) InFlight(key string) (all []api.CommandInfo) {
	s.inbox.runOnLoop(func(l *loop) { all = l.unexecutedCommandsOnKey(&viewingUser{node: l.node, isAdmin: true}, key) })
	return all
}

// listSlowOrInFlight responds to a client with the result of SlowWrites or InFlight as JSON, after checking the user's
// rights.
func (s *Server) listSlowOrInFlight(req *request, kind wire.RequestKind) {
	list := func(l *loop) (all []api.CommandInfo, err error) {
		err = l.node.CheckAdmin(req.User)
		if kind == wire.RequestSlowLog {
			if err != nil {
				return nil, err
			}
			return l.slowWrites(), nil
		}
		v, key := &viewingUser{node: l.node, user: req.User, isAdmin: err == nil}, string(req.Payload)
		if !v.isAdmin && !l.node.MayRead(req.User, &epaxos.Access{Key: key}) {
			return nil, err
		}
		return l.unexecutedCommandsOnKey(v, key), nil
	}
	s.submitInspection(req, func(l *loop) ([]byte, error) {
		all, err := list(l)
		if err != nil {
			return nil, err
		}
		return json.Marshal(all)
	})
}

// slowWrites returns the slowest writes of this replica, including those in flight.
func (l *loop) slowWrites() []api.CommandInfo {
	now, v := l.now(), &viewingUser{node: l.node, isAdmin: true}
	l.slowLog.rotate(now)
	all := append([]api.CommandInfo{}, l.slowLog.current...)
	all = append(all, l.slowLog.previous...)
	var open []*request
	for _, req := range l.requests.byID {
		if req.isWrite() {
			open = append(open, req)
		}
	}
	slices.SortFunc(open, func(a, b *request) int { return cmp.Compare(a.Proposal, b.Proposal) })
	open = slices.CompactFunc(open, func(a, b *request) bool { // requests of the same command
		return a.progress.proposedAt > 0 && a.progress.instance == b.progress.instance
	})
	for _, req := range open[:min(len(open), slowLogMax)] {
		all = append(all, l.describeRequest(now, req, v))
	}
	slices.SortStableFunc(all, bySlowness)
	return all[:min(len(all), slowLogMax)]
}

// unexecutedCommandsOnKey returns the commands on a key that this replica has not executed, slowest first.
func (l *loop) unexecutedCommandsOnKey(v *viewingUser, key string) []api.CommandInfo {
	access := epaxos.Footprint{{Mode: epaxos.Write, Key: key}} // interferes with everything on this key
	leads := map[epaxos.InstanceID]*request{}
	var queued *request // the oldest one
	behind := 0
	for _, req := range l.requests.byID {
		switch {
		case req.kind != kindCommand:
		case req.progress.proposedAt > 0:
			leads[req.progress.instance] = req
		case !req.Footprint.Interferes(access):
		case queued == nil || req.Proposal < queued.Proposal:
			queued, behind = req, behind+1
		default:
			behind++
		}
	}
	now := l.now()
	all := []api.CommandInfo{}
	if queued != nil {
		one := l.describeRequest(now, queued, v)
		one.Requests = behind
		all = append(all, one)
	}
	for _, id := range l.node.UnexecutedConflicts(access) {
		if req := leads[id]; req != nil {
			all = append(all, l.describeRequest(now, req, v))
		} else if p, known := l.node.Progress(id); known {
			all = append(all, l.describeInstance(now, &p, v))
		}
	}
	slices.SortStableFunc(all, bySlowness)
	return all[:min(len(all), inFlightListedMax)]
}
