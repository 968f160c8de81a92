package server

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Describes a command for "epaxos slow" and "epaxos explain": its keys, how long each phase has taken, and which votes
// or other commands it has waited for. The commands of other users are described, too, so a viewer only sees the keys
// that it may read itself.

// viewingUser is the user for whom we describe commands.
type viewingUser struct {
	node    *replica.Node
	user    string
	isAdmin bool // whether the viewer also sees which users and clients have sent the commands
}

const (
	keysShownMax  = 3
	keyShownBytes = 48
)

// visibleKeys returns the first keys in a footprint that the viewer may read, and the number of the others.
func (v *viewingUser) visibleKeys(footprint epaxos.Footprint) (shown []string, more int) {
	shown = []string{}
	for i := range footprint {
		a := &footprint[i]
		switch {
		case a.Mode == epaxos.Everything, a.Space != epaxos.SpaceState:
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

var controlTasks = map[wire.ControlKind]string{
	wire.ControlReconfigure:       "the start of a new epoch",
	wire.ControlSnapshot:          "a snapshot",
	wire.ControlRaiseFloor:        "the cleanup of deleted keys",
	wire.ControlCollectTombstones: "the cleanup of deleted keys",
	wire.ControlUser:              "a request about users",
	wire.ControlConfirmUsers:      "a request about users",
	wire.ControlExpire:            "the expiry of keys",
	wire.ControlSweep:             "the cleanup of idempotency keys",
	wire.ControlPurge:             "a purge of the history",
	wire.ControlPurgeStep:         "a purge of the history",
	wire.ControlBackup:            "the record of a backup",
}

// nonWriteTaskOf describes a request that is no write of a client, with a text such as "a read". For such a write, it
// returns "".
func nonWriteTaskOf(request *epaxos.Request, footprint epaxos.Footprint) string {
	if footprint.ReadsOnly() {
		return "a read"
	}
	if !footprint.IsControl() {
		return ""
	}
	control, _ := wire.DecodeControl(request.Payload) // a malformed one has no kind
	if control.Kind == wire.ControlSnapshot && request.User == "" {
		return "the comparison of the replicas' checksums"
	}
	return cmp.Or(controlTasks[control.Kind], "work of the cluster itself")
}

// nonWriteTaskOfCommand is nonWriteTaskOf for a whole command. It only looks at the first request, because a control
// request is always alone in its command.
func nonWriteTaskOfCommand(command *epaxos.Command) string {
	if len(command.Requests) == 0 {
		return ""
	}
	return nonWriteTaskOf(&command.Requests[0], command.Footprint)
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

// describeRequest describes a write in flight that a client has sent to this replica.
func (l *loop) describeRequest(now time.Duration, req *request, v *viewingUser) api.CommandInfo {
	p := &req.progress
	if p.proposedAt == 0 {
		one := api.CommandInfo{Requests: 1, Phase: api.PhaseQueue, Limit: limitNames[l.node.DelayedBy(req.Proposal)]}
		l.addLeaderDetails(&one, req, v, p.arrivedAt, now)
		return one
	}
	var one api.CommandInfo
	ends := []time.Duration{p.arrivedAt, p.proposedAt, p.syncedAt}
	if instance, known := l.node.Progress(p.instance); known {
		one = l.describeInstance(now, &instance, v)
		if instance.CommittedAt > 0 {
			ends = append(ends, max(p.syncedAt, instance.CommittedAt))
		}
	}
	l.addLeaderDetails(&one, req, v, append(ends, now)...)
	return one
}

// addLeaderDetails adds what only the leader of a command knows. ends contains when it arrived and when each phase
// ended.
func (l *loop) addLeaderDetails(one *api.CommandInfo, req *request, v *viewingUser, ends ...time.Duration) {
	last := len(ends) - 1
	one.Leader = l.id
	one.Keys, one.MoreKeys = v.visibleKeys(req.Footprint)
	if v.isAdmin {
		one.User, one.Client = req.User, req.client
	}
	one.Task = nonWriteTaskOf(&req.Request.Request, req.Footprint)
	one.Call = wire.CommandName(req.Command)
	if req.Number != 0 && (v.isAdmin || v.user == req.User) {
		one.Request = fmt.Sprintf("%v/%d", req.Session, req.Number)
	}
	l.addTiming(one, ends[0], ends[last])
	one.StalledMicros = max(0, min(ends[last], l.lastStall.to)-max(ends[0], l.lastStall.from)).Microseconds()
	one.Phases = map[api.Phase]int64{}
	for i := range last {
		one.Phases[api.Phases[i]] = (ends[i+1] - ends[i]).Microseconds()
	}
	if req.progress.delayingLimit != 0 {
		one.Limit = limitNames[req.progress.delayingLimit]
	}
}

func (l *loop) addTiming(one *api.CommandInfo, from, to time.Duration) {
	one.Began, one.Micros = l.startedAt.Add(from), (to - from).Microseconds()
}

// describeInstance describes a command that is not executed.
func (l *loop) describeInstance(now time.Duration, p *replica.Progress, v *viewingUser) api.CommandInfo {
	one := api.CommandInfo{
		ID: p.ID.String(), Leader: p.ID.Replica, Phase: api.PhaseVotes,
		RecoveredBy: p.RecoveredBy, MissingVotes: p.MissingVotes, AwaitedReader: p.AwaitedReader,
	}
	if p.Command != nil {
		one.Keys, one.MoreKeys = v.visibleKeys(p.Command.Footprint)
		one.Requests = len(p.Command.Requests)
		one.Task = nonWriteTaskOfCommand(p.Command)
	}
	if p.CommittedAt > 0 {
		one.Phase = api.PhaseExecution
	}
	l.addTiming(&one, p.KnownAt, now)
	l.addDependencyWaits(&one, p.Delay, v)
	return one
}

// describeFinished describes a write of a client after its response.
func (l *loop) describeFinished(req *request, a *replica.Answer, ends []time.Duration) api.CommandInfo {
	everything := &viewingUser{node: l.node, isAdmin: true}
	one := api.CommandInfo{
		ID: a.Led.ID.String(), Fast: a.Led.Fast, Disputed: a.Led.Disputed, LastVote: a.Led.LastVoter,
		AwaitedReader: a.Led.AwaitedReader, ReaderWaitMicros: a.Led.ReaderWait.Microseconds(),
	}
	if a.Led.ID.Replica != l.id {
		one.Home = a.Led.ID.Replica
	}
	if p, known := l.node.Progress(a.Led.ID); known && p.Command != nil {
		one.Requests, one.RecoveredBy = len(p.Command.Requests), p.RecoveredBy
	}
	l.addLeaderDetails(&one, req, everything, ends...)
	l.addDependencyWaits(&one, a.Delay, everything)
	return one
}

// addDependencyWaits adds the dependencies that have delayed a command.
func (l *loop) addDependencyWaits(one *api.CommandInfo, d *graph.Delay, v *viewingUser) {
	if d == nil {
		return
	}
	if !d.CurrentBlocker.IsZero() {
		one.WaitsFor = d.CurrentBlocker.String()
	}
	one.MoreWaits = d.WaitCount - len(d.LongestWaits)
	for _, wait := range d.LongestWaits {
		w := api.WaitInfo{ID: wait.Instance.String(), Leader: wait.Instance.Replica, Micros: wait.Duration.Microseconds()}
		if p, known := l.node.Progress(wait.Instance); known {
			w.RecoveredBy = p.RecoveredBy
			if p.Command != nil {
				w.Keys, w.MoreKeys = v.visibleKeys(p.Command.Footprint)
				w.Task = nonWriteTaskOfCommand(p.Command)
			}
		}
		one.WaitedFor = append(one.WaitedFor, w)
	}
	slices.SortStableFunc(one.WaitedFor, func(a, b api.WaitInfo) int { return cmp.Compare(b.Micros, a.Micros) })
}
