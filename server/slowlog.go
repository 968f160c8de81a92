package server

import (
	"cmp"
	"encoding/json"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

const (
	slowLogMax        = 32              // writes that we keep for each period
	slowLogPeriod     = 5 * time.Minute // the log covers the current period and the previous one
	inFlightListedMax = 256             // commands in the response about a key
)

// slowLog contains the slowest writes of the current period and of the previous one.
type slowLog struct {
	periodStart       time.Duration // start of the current period
	current, previous []clients.CommandInfo
}

// add adds a finished write if it is among the slowest ones. Only then does it call describe.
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

func bySlowness(a, b clients.CommandInfo) int { return cmp.Compare(b.Micros, a.Micros) }

// SlowWrites returns the slowest writes that this replica has led in the last five to ten minutes, including those in
// flight.
func (s *Server) SlowWrites() (all []clients.CommandInfo) {
	s.inbox.runOnLoop(func() { all = s.slowWrites() })
	return all
}

// InFlight returns the commands on a key that this replica has not executed, slowest first.
func (s *Server) InFlight(key string) (all []clients.CommandInfo) {
	s.inbox.runOnLoop(func() { all = s.inFlight(&viewer{node: s.node, isAdmin: true}, key) })
	return all
}

// listCommands responds to a client with the result of SlowWrites or InFlight as JSON, after checking the user's
// rights.
func (s *Server) listCommands(r *gateway.Request, done func(Reply, error)) {
	list := func() (all []clients.CommandInfo, err error) {
		err = s.node.CheckAdmin(r.User)
		if r.Kind == wire.RequestSlowLog {
			if err != nil {
				return nil, err
			}
			return s.slowWrites(), nil
		}
		v, key := &viewer{node: s.node, user: r.User, isAdmin: err == nil}, string(r.Payload)
		if !v.isAdmin && !s.node.MayRead(r.User, &epaxos.Access{Key: key}) {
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
	now, v := s.now(), &viewer{node: s.node, isAdmin: true}
	s.slowLog.rotate(now)
	all := append([]clients.CommandInfo{}, s.slowLog.current...)
	all = append(all, s.slowLog.previous...)
	var open []*call
	for _, c := range s.calls.open {
		if c.isWrite() {
			open = append(open, c)
		}
	}
	slices.SortFunc(open, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	open = slices.CompactFunc(open, func(a, b *call) bool { // requests of the same command
		return a.progress.proposedAt > 0 && a.progress.instance == b.progress.instance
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
		case c.progress.proposedAt > 0:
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
	return all[:min(len(all), inFlightListedMax)]
}

// writeProgress says how far a write has come, in the time of Server.now.
type writeProgress struct {
	arrivedAt  time.Duration
	proposedAt time.Duration // 0 while it is queued
	syncedAt   time.Duration // when its first record was on disk
	delayedBy  epaxos.Limit  // the limit that has delayed it before it was proposed
	instance   epaxos.InstanceID
}

// stall is a time in which the replica did nothing: its disk did not respond, it was stopped, or it had no CPU time.
type stall struct{ from, to time.Duration }

// stallMin is the shortest stall that we report.
const stallMin = time.Second

// noteStall sets lastStall if the time between from and to exceeds usual by at least stallMin.
func (s *Server) noteStall(from, to, usual time.Duration) {
	if to-from >= usual+stallMin {
		s.lastStall = stall{from, to}
	}
}

// phaseHistograms measures how long writes spend in each phase.
type phaseHistograms struct {
	vec       *prometheus.HistogramVec
	observers [len(clients.Phases)]prometheus.Observer
}

func newPhaseHistograms() phaseHistograms {
	p := phaseHistograms{vec: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "epaxos_write_phase_duration_seconds",
		Help: "Time that writes spend in each phase: queue (until proposed), sync (until saved here), votes (until a " +
			"quorum has voted), execution (until the commit is saved and all dependencies are executed) and reply.",
		Buckets: prometheus.ExponentialBuckets(0.000_1, 2, 17),
	}, []string{"phase"})}
	for i, name := range clients.Phases {
		p.observers[i] = p.vec.WithLabelValues(string(name))
	}
	return p
}

// noteProposed notes which writes were proposed in this turn, and that their records are on disk.
func (s *Server) noteProposed(proposed, synced time.Duration) {
	for _, b := range s.node.Proposed() {
		for _, id := range b.Proposals {
			c := s.calls.open[id]
			if c == nil || c.kind != kindCommand {
				continue
			}
			c.progress.instance = b.ID
			if c.progress.proposedAt == 0 { // keep the first times if it is proposed again after a no-op
				c.progress.proposedAt, c.progress.syncedAt, c.progress.delayedBy = proposed, synced, b.Limit
			}
		}
	}
}

// recordWriteMetrics adds an answered write to the phase histograms, the busy keys and the slow log. It ignores other
// calls.
func (s *Server) recordWriteMetrics(c *call, a *replica.Answer, executed time.Duration) {
	p := &c.progress
	if a.Led.ID.IsZero() || !c.isWrite() {
		return
	}
	if p.proposedAt == 0 { // the home of its key has led it, and we only know when it was executed
		p.proposedAt, p.syncedAt, a.Led.DecidedAt, a.Led.LastVoter = p.arrivedAt, p.arrivedAt, executed, a.Led.ID.Replica
	}
	now := s.now()
	ends := [...]time.Duration{p.arrivedAt, p.proposedAt, p.syncedAt, max(p.syncedAt, a.Led.DecidedAt), executed, now}
	for i, phase := range s.instruments.phases.observers {
		phase.Observe((ends[i+1] - ends[i]).Seconds())
	}
	s.busyKeys.add(now, c.footprint)
	s.slowLog.add(now, now-p.arrivedAt, func() clients.CommandInfo { return s.describeFinished(c, a, ends[:]) })
}

// viewer is the user for whom we describe commands.
type viewer struct {
	node    *replica.Node
	user    string
	isAdmin bool // whether the viewer also sees which users and clients have sent the commands
}

const (
	keysShownMax  = 3
	keyShownBytes = 48
)

// visibleKeys returns the first keys in a footprint that the viewer may read, and the number of the others.
func (v *viewer) visibleKeys(footprint epaxos.Footprint) (shown []string, more int) {
	shown = []string{}
	for i := range footprint {
		a := &footprint[i]
		switch {
		case a.Mode == epaxos.Everything:
			return []string{"(all keys)"}, 0
		case a.Space != epaxos.SpaceState:
		case len(shown) == keysShownMax || !v.isAdmin && !v.node.MayRead(v.user, a):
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
	if len(key) > 2*keyShownBytes { // quoting all of it would take long
		end := 2 * keyShownBytes
		for !utf8.RuneStart(key[end]) && end > 2*keyShownBytes-utf8.UTFMax {
			end--
		}
		key = key[:end]
	}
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
	if p.proposedAt == 0 {
		one := clients.CommandInfo{Requests: 1, Phase: clients.PhaseQueue, Limit: limitNames[s.node.DelayedBy(c.id)]}
		s.addLeaderDetails(&one, c, v, p.arrivedAt, now)
		return one
	}
	var one clients.CommandInfo
	ends := []time.Duration{p.arrivedAt, p.proposedAt, p.syncedAt}
	if instance, known := s.node.Progress(p.instance); known {
		one = s.describeInstance(now, &instance, v)
		if instance.CommittedAt > 0 {
			ends = append(ends, max(p.syncedAt, instance.CommittedAt))
		}
	}
	s.addLeaderDetails(&one, c, v, append(ends, now)...)
	return one
}

// addLeaderDetails adds what only the leader of a command knows. ends contains when it arrived and when each phase
// ended.
func (s *Server) addLeaderDetails(one *clients.CommandInfo, c *call, v *viewer, ends ...time.Duration) {
	last := len(ends) - 1
	one.Leader = s.id
	one.Keys, one.MoreKeys = v.visibleKeys(c.footprint)
	if v.isAdmin {
		one.User, one.Client = c.request.User, c.client
	}
	s.addTiming(one, ends[0], ends[last])
	one.StalledMicros = max(0, min(ends[last], s.lastStall.to)-max(ends[0], s.lastStall.from)).Microseconds()
	one.Phases = map[clients.Phase]int64{}
	for i := range last {
		one.Phases[clients.Phases[i]] = (ends[i+1] - ends[i]).Microseconds()
	}
	if c.progress.delayedBy != 0 {
		one.Limit = limitNames[c.progress.delayedBy]
	}
}

func (s *Server) addTiming(one *clients.CommandInfo, from, to time.Duration) {
	one.Began, one.Micros = s.startedAt.Add(from), (to - from).Microseconds()
}

// describeInstance describes a command that is not executed.
func (s *Server) describeInstance(now time.Duration, p *replica.Progress, v *viewer) clients.CommandInfo {
	one := clients.CommandInfo{
		ID: p.ID.String(), Leader: p.ID.Replica, Phase: clients.PhaseVotes,
		RecoveredBy: p.RecoveredBy, MissingVotes: p.MissingVotes, AwaitedReader: p.AwaitedReader,
	}
	if p.Command != nil {
		one.Keys, one.MoreKeys = v.visibleKeys(p.Command.Footprint)
		one.Requests = len(p.Command.Requests)
	}
	if p.CommittedAt > 0 {
		one.Phase = clients.PhaseExecution
	}
	s.addTiming(&one, p.KnownAt, now)
	s.addDependencyWaits(&one, p.Delay, v)
	return one
}

// describeFinished describes a write of a client after its response.
func (s *Server) describeFinished(c *call, a *replica.Answer, ends []time.Duration) clients.CommandInfo {
	everything := &viewer{node: s.node, isAdmin: true}
	one := clients.CommandInfo{
		ID: a.Led.ID.String(), Fast: a.Led.Fast, Disputed: a.Led.Disputed, LastVote: a.Led.LastVoter,
		AwaitedReader: a.Led.AwaitedReader, ReaderWaitMicros: a.Led.ReaderWait.Microseconds(),
	}
	if a.Led.ID.Replica != s.id {
		one.Home = a.Led.ID.Replica
	}
	if p, known := s.node.Progress(a.Led.ID); known && p.Command != nil {
		one.Requests, one.RecoveredBy = len(p.Command.Requests), p.RecoveredBy
	}
	s.addLeaderDetails(&one, c, everything, ends...)
	s.addDependencyWaits(&one, a.Delay, everything)
	return one
}

// addDependencyWaits adds the dependencies that have delayed a command.
func (s *Server) addDependencyWaits(one *clients.CommandInfo, d *graph.Delay, v *viewer) {
	if d == nil {
		return
	}
	if !d.CurrentBlocker.IsZero() {
		one.WaitsFor = d.CurrentBlocker.String()
	}
	one.MoreWaits = d.WaitCount - len(d.LongestWaits)
	for _, held := range d.LongestWaits {
		w := clients.WaitInfo{ID: held.Instance.String(), Leader: held.Instance.Replica, Micros: held.Duration.Microseconds()}
		if p, known := s.node.Progress(held.Instance); known {
			w.RecoveredBy = p.RecoveredBy
			if p.Command != nil {
				w.Keys, w.MoreKeys = v.visibleKeys(p.Command.Footprint)
			}
		}
		one.WaitedFor = append(one.WaitedFor, w)
	}
	slices.SortStableFunc(one.WaitedFor, func(a, b clients.WaitInfo) int { return cmp.Compare(b.Micros, a.Micros) })
}

// BusyKey is a key that the clients of a replica write often.
type BusyKey struct {
	Key  string  `json:"key"`        // shortened
	Rate float64 `json:"per_second"` // writes per second; the real rate may be slightly higher
}

const (
	busyKeysPeriod = 10 * time.Second
	busyKeysMax    = 64
)

var busyKeySeed = maphash.MakeSeed()

// busyKeyCounter counts the writes to the busiest keys in a period. It uses the algorithm Space-Saving (Metwally,
// Agrawal and El Abbadi, ICDT 2005): an unknown key takes over the smallest counter.
type busyKeyCounter struct {
	periodStart     time.Duration
	totalWrites     uint64
	counts          [busyKeysMax]keyCount // unused ones are zero
	previousBusiest []BusyKey             // the busiest keys of the previous period
}

type keyCount struct {
	key                 string
	hash                uint64 // of the key, so that a search does not read the other keys
	count, overestimate uint64 // the writes to the key are between count-overestimate and count
}

// add counts each single key that a footprint writes. It ignores ranges.
func (b *busyKeyCounter) add(now time.Duration, f epaxos.Footprint) {
	b.rotate(now)
	for i := range f {
		if a := &f[i]; a.Space == epaxos.SpaceState && !a.Range && a.Mode != epaxos.Read && a.Mode != epaxos.Everything {
			b.countKey(a.Key)
		}
	}
}

func (b *busyKeyCounter) countKey(key string) {
	b.totalWrites++
	hash, smallest := maphash.String(busyKeySeed, key), &b.counts[0]
	for i := range b.counts {
		c := &b.counts[i]
		if c.hash == hash && c.key == key {
			c.count++
			return
		}
		if c.count < smallest.count {
			smallest = c
		}
	}
	*smallest = keyCount{key: strings.Clone(key), hash: hash, count: smallest.count + 1, overestimate: smallest.count}
}

// rotate begins a new period if the current one is over, and keeps the busiest keys in previousBusiest.
func (b *busyKeyCounter) rotate(now time.Duration) {
	if b.previousBusiest != nil && now-b.periodStart < busyKeysPeriod {
		return
	}
	b.previousBusiest = []BusyKey{}
	if seconds := (now - b.periodStart).Seconds(); now-b.periodStart < 2*busyKeysPeriod {
		for _, c := range b.counts {
			// Report only keys with more than 1 % of the writes. Otherwise, random keys would appear if all are equally busy.
			if writes := c.count - c.overestimate; writes > max(1, b.totalWrites/100) {
				b.previousBusiest = append(b.previousBusiest, BusyKey{shortenKey(c.key), float64(writes) / seconds})
			}
		}
	}
	slices.SortFunc(b.previousBusiest, func(a, c BusyKey) int {
		return cmp.Or(cmp.Compare(c.Rate, a.Rate), cmp.Compare(a.Key, c.Key))
	})
	clear(b.counts[:])
	b.periodStart, b.totalWrites = now, 0
}

// BusyKeys returns the keys that clients of this replica have written most often in the last ten seconds, busiest
// first.
func (s *Server) BusyKeys() (all []BusyKey) {
	s.inbox.runOnLoop(func() {
		s.busyKeys.rotate(s.now())
		all = s.busyKeys.previousBusiest
	})
	return all
}
