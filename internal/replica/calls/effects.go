package calls

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The first stage of an attempt: the leader adds the effects of each call to a new instance (rules Y4 and Y6). The
// functions see a forecast, which includes the commands that precede the instance and are not executed yet. So calls on
// one key need not wait for each other's round trips.

// draft is an instance while it gets its effects.
type draft struct {
	*Tracker
	now       time.Duration
	command   *epaxos.Command
	roomBytes int   // for effects with steps
	err       error // the first failure of the disk
}

// AddEffects returns the command of a new instance, with the effects of its calls. callAt returns the i-th request,
// which is a call of the given command. After an error, the replica must stop.
func (t *Tracker) AddEffects(
	now time.Duration, instance epaxos.Draft, callAt func(i int, command string) Request,
) (*epaxos.Command, error) {
	if !t.needsEffects(instance.Command) {
		return instance.Command, nil
	}
	c := &epaxos.Command{Requests: slices.Clone(instance.Command.Requests), Footprint: instance.Command.Footprint}
	for i := range c.Requests {
		c.Requests[i].Effects = nil // a request that is proposed again after a no-op still has its old effects
	}
	d := draft{Tracker: t, now: now, command: c}
	d.roomBytes = wire.CommandBytesMax - c.Size() - len(c.Requests)*smallEffectsBytesMax
	for i := range c.Requests {
		request := &c.Requests[i]
		if i == 0 || t.forecast == nil {
			t.forecastUpToRequest(epaxos.Decision{ID: instance.ID, Command: c}, i)
		}
		command, isCall := t.config.Machine.CommandOf(request.Payload)
		if !isCall {
			t.forecast.Add(c, i)
			continue
		}
		request.Effects = d.attemptEffects(callAt(i, command), i)
		d.roomBytes -= len(request.Effects)
	}
	return c, d.err
}

// needsEffects reports whether a command has a call that may write.
func (t *Tracker) needsEffects(c *epaxos.Command) bool {
	isCall := func(r epaxos.Request) bool {
		_, isCall := t.config.Machine.CommandOf(r.Payload)
		return isCall
	}
	return slices.ContainsFunc(c.Requests, isCall) && writesKeys(c)
}

func writesKeys(c *epaxos.Command) bool { return !c.Footprint.IsControl() && !c.Footprint.ReadsOnly() }

// forecastUpToRequest makes the forecast include all that comes before the i-th request of a new instance.
func (t *Tracker) forecastUpToRequest(instance epaxos.Decision, i int) {
	if t.forecast == nil {
		t.forecast = t.state.Forecast(t.config.Machine, t.config.Runner.NewMutex())
		clear(t.instancesInForecast)
	}
	t.addToForecast(instance, i)
}

// addToForecast adds the open commands that an instance depends on, and then its first requests.
func (t *Tracker) addToForecast(instance epaxos.Decision, requestCount int) {
	t.instancesInForecast[instance.ID] = true
	for _, open := range t.core.OpenCommands(instance.Command.Footprint, instance.Deps) {
		if !t.instancesInForecast[open.ID] && writesKeys(open.Command) {
			t.addToForecast(open, len(open.Command.Requests))
		}
	}
	for i := range requestCount {
		t.forecast.Add(instance.Command, i)
	}
}

// attemptEffects returns the encoded effects of the i-th request. Afterwards, the forecast includes them, or is nil.
func (d *draft) attemptEffects(call Request, i int) []byte {
	request := &d.command.Requests[i]
	budget := d.config.Budgets.Of(d.command, i)
	effects, isInForecast := d.effectsOf(call, request, budget)
	if effects.Ending == wire.EndDeclined && !d.hasFallbackLeader(call, request) {
		effects = failedEffects(effects.Text)
	}
	encoded := d.encode(call, effects)
	if len(encoded) > max(d.roomBytes, smallEffectsBytesMax) {
		d.forecast = nil
		return d.encode(call, d.tooLargeEffects(len(encoded), budget))
	}
	if !isInForecast && effects.Ending == wire.EndReturned {
		d.forecast = nil
	}
	return encoded
}

// hasFallbackLeader reports whether another replica has forwarded a call, and would lead it if we declined (rule Y9).
func (d *draft) hasFallbackLeader(call Request, request *epaxos.Request) bool {
	return call.IsInternal && !d.core.HasForwarded(request)
}

// encode encodes effects. If the call is slow or has lost against other writes before, they ask all replicas to hold
// back later writes of its keys (rule Y7).
func (d *draft) encode(call Request, effects wire.Effects) []byte {
	if call.wasStale || effects.Ending == wire.EndRunning || d.HasPlace(call.Proposal) {
		effects.Place = placeCallID(call.Proposal)
	}
	if d.state.RecordsBuilds() {
		effects.Build = d.config.Build
	}
	const usualBytes = 128
	return wire.AppendEffects(make([]byte, 0, usualBytes), &effects)
}

// tooLargeEffects returns what replaces effects that do not fit into the command.
func (d *draft) tooLargeEffects(effectsBytes, budget int) wire.Effects {
	if len(d.command.Requests) > 1 {
		// This defers the request, which then gets an instance of its own.
		return wire.Effects{Ending: wire.EndOverBudget, NeededBytes: budget}
	}
	return failedEffects(fmt.Sprintf(
		"its arguments and what it writes and returns have %d bytes, and the limit is about %.1f MiB: split it",
		d.command.Size()+effectsBytes, float64(wire.CommandBytesMax)/(1<<20)))
}

// effectsOf runs the function of a call, unless there is a reason not to. isInForecast reports whether it has just run.
func (d *draft) effectsOf(call Request, request *epaxos.Request, budget int) (_ wire.Effects, isInForecast bool) {
	if slow := call.slowRun; slow != nil {
		if slow.result == nil { // its last attempt has become a no-op
			return wire.Effects{Ending: wire.EndRunning}, false
		}
		call.slowRun = nil
		return *slow.result, false
	}
	isRecorded, err := d.state.IsRecorded(request)
	d.err = cmp.Or(d.err, err)
	postponed := wire.Effects{Ending: wire.EndPostponed}
	switch {
	case isRecorded: // a copy has been executed, so all replicas return its result, and ignore these effects
		return postponed, false
	case d.allRunsAreOverdue(call.Command):
		return wire.Effects{Ending: wire.EndDeclined, Text: StuckText}, false
	case d.waitedThisTurn >= EventLoopWaitMax || d.mustWait(call, true):
		return postponed, false
	}
	effects, err := d.runFunction(d.now, call, *request, budget)
	d.err = cmp.Or(d.err, err)
	return effects, true
}

func failedEffects(text string) wire.Effects { return wire.Effects{Ending: wire.EndFailed, Text: text} }
