package server

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/replica"
)

// viewer is the user for whom we describe commands.
type viewer struct {
	node  *replica.Node
	user  string
	admin bool // also sees which users and clients have sent the commands
}

const (
	keysShown     = 3
	keyShownBytes = 48
)

// keys returns the first keys in a footprint that the viewer may read, and the number of the others.
func (v *viewer) keys(footprint epaxos.Footprint) (shown []string, more int) {
	shown = []string{}
	for i := range footprint {
		a := &footprint[i]
		switch {
		case a.Mode == epaxos.Everything:
			return []string{"(all keys)"}, 0
		case a.Space != epaxos.SpaceState:
		case len(shown) == keysShown || !v.admin && !v.node.MayRead(v.user, a):
			more++
		case !a.Range:
			shown = append(shown, shortenKey(a.Key))
		case a.End == "":
			shown = append(shown, "from "+shortenKey(a.Key))
		default:
			shown = append(shown, shortenKey(a.Key)+" to "+shortenKey(a.End))
		}
	}
	return shown, more
}

// shortenKey returns the beginning of a key as valid UTF-8.
func shortenKey(key string) string {
	if !utf8.ValidString(key) {
		key = strings.Trim(strconv.Quote(key), `"`)
	}
	if len(key) > keyShownBytes {
		key = strings.ToValidUTF8(key[:keyShownBytes], "") + "…"
	}
	return key
}

var limitNames = [...]string{epaxos.LimitPerKey: "limits.in_flight_per_key", epaxos.LimitInFlight: "limits.in_flight"}

// describeCall describes a write in flight that a client has sent to this replica.
func (s *Server) describeCall(now time.Duration, c *call, v *viewer) clients.CommandInfo {
	p := &c.progress
	if p.proposed == 0 {
		one := clients.CommandInfo{Requests: 1, Phase: clients.PhaseQueue, Limit: limitNames[s.node.DelayedBy(c.id)]}
		s.addCall(&one, c, v, p.arrived, now)
		return one
	}
	var one clients.CommandInfo
	ends := []time.Duration{p.arrived, p.proposed, p.synced}
	if instance, known := s.node.Progress(p.instance); known {
		one = s.describeInstance(now, &instance, v)
		if instance.Committed > 0 {
			ends = append(ends, max(p.synced, instance.Committed))
		}
	}
	s.addCall(&one, c, v, append(ends, now)...)
	return one
}

// addCall adds what only the leader of a command knows. ends contains when it arrived and when each phase ended.
func (s *Server) addCall(one *clients.CommandInfo, c *call, v *viewer, ends ...time.Duration) {
	last := len(ends) - 1
	one.Leader = s.config.Replica
	one.Keys, one.MoreKeys = v.keys(c.footprint)
	if v.admin {
		one.User, one.Client = c.request.User, c.client
	}
	s.addTime(one, ends[0], ends[last])
	one.StalledMicros = max(0, min(ends[last], s.lastStall.to)-max(ends[0], s.lastStall.from)).Microseconds()
	one.Phases = map[clients.Phase]int64{}
	for i := range last {
		one.Phases[clients.Phases[i]] = (ends[i+1] - ends[i]).Microseconds()
	}
	if c.progress.limit != 0 {
		one.Limit = limitNames[c.progress.limit]
	}
}

func (s *Server) addTime(one *clients.CommandInfo, from, to time.Duration) {
	one.Began, one.Micros = s.started.Add(from), (to - from).Microseconds()
}

// describeInstance describes a command that is not executed.
func (s *Server) describeInstance(now time.Duration, p *replica.Progress, v *viewer) clients.CommandInfo {
	one := clients.CommandInfo{
		ID: p.ID.String(), Leader: p.ID.Replica, Phase: clients.PhaseVotes, RecoveredBy: p.Recovered, MissingVotes: p.Silent,
	}
	if p.Command != nil {
		one.Keys, one.MoreKeys = v.keys(p.Command.Footprint)
		one.Requests = len(p.Command.Requests)
	}
	if p.Committed > 0 {
		one.Phase = clients.PhaseExecution
	}
	s.addTime(&one, p.Known, now)
	s.addDelay(&one, p.Delay, v)
	return one
}

// describeFinished describes a write of a client after its response.
func (s *Server) describeFinished(c *call, a *replica.Answer, ends []time.Duration) clients.CommandInfo {
	everything := &viewer{node: s.node, admin: true}
	one := clients.CommandInfo{ID: a.Led.ID.String(), Fast: a.Led.Fast, Disputed: a.Led.Disputed, LastVote: a.Led.LastVote}
	if p, known := s.node.Progress(a.Led.ID); known && p.Command != nil {
		one.Requests, one.RecoveredBy = len(p.Command.Requests), p.Recovered
	}
	s.addCall(&one, c, everything, ends...)
	s.addDelay(&one, a.Delay, everything)
	return one
}

// addDelay adds the dependencies that have delayed a command.
func (s *Server) addDelay(one *clients.CommandInfo, d *graph.Delay, v *viewer) {
	if d == nil {
		return
	}
	if !d.Current.IsZero() {
		one.WaitsFor = d.Current.String()
	}
	one.MoreWaits = d.Instances - len(d.Longest)
	for _, held := range d.Longest {
		w := clients.WaitInfo{ID: held.Instance.String(), Leader: held.Instance.Replica, Micros: held.Duration.Microseconds()}
		if p, known := s.node.Progress(held.Instance); known {
			w.RecoveredBy = p.Recovered
			if p.Command != nil {
				w.Keys, w.MoreKeys = v.keys(p.Command.Footprint)
			}
		}
		one.WaitedFor = append(one.WaitedFor, w)
	}
	slices.SortStableFunc(one.WaitedFor, func(a, b clients.WaitInfo) int { return cmp.Compare(b.Micros, a.Micros) })
}
