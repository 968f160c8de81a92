package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// SingleKey returns the span that contains only one key.
func SingleKey(key string) Span { return Span{From: key, End: key + "\x00"} }

// EventType is the type of an Event.
type EventType uint8

// The types of events.
const (
	EventPut    = EventType(wire.WatchPut)    // the key was set to Value, at Version
	EventDelete = EventType(wire.WatchDelete) // the key was deleted, at Version
	EventAdd    = EventType(wire.WatchAdd)    // Delta was added to the key's number; see WithValues
	EventState  = EventType(wire.WatchState)  // the key has Value, at Version

	// EventCurrent follows the last EventState. It means that the events so far describe the state of the whole span at
	// one moment. It has no key.
	EventCurrent EventType = 128
	// EventResync means that some changes since the last event are no longer available at any reachable voter, because the
	// consumer was away for too long or the cluster was restored from a snapshot. Discard your copy of the state. The new
	// state follows, up to EventCurrent.
	EventResync EventType = 129
)

// String returns a word that can be used in logs.
func (t EventType) String() string {
	switch t {
	case EventPut:
		return "put"
	case EventDelete:
		return "delete"
	case EventAdd:
		return "add"
	case EventState:
		return "state"
	case EventCurrent:
		return "current"
	case EventResync:
		return "resync"
	case EventGap:
		return "gap"
	case EventExcluded:
		return "excluded"
	default:
		return fmt.Sprintf("event(%d)", uint8(t))
	}
}

// ChangeID identifies one change of one key. It is the same on every replica.
type ChangeID struct {
	LineageID epaxos.LineageID  // the cluster's lineage in which the change was made
	Instance  epaxos.InstanceID // the command that made the change
	Index     uint32            // position among the changes of the command
}

// Event is a change of a key in the watched span, or a part of the span's state.
type Event struct {
	Type    EventType
	Key     string
	Value   []byte
	Version uint64 // 0 for EventAdd, because additions have no agreed order
	Delta   int64
	Change  ChangeID // set for EventPut, EventDelete and EventAdd
	// More is set if the next event is a change of the same command. With WithValues, that event may be skipped.
	More bool
}

// WatchOption is an option of Client.Watch: WithState, FromToken, WithValues, WithSharedValues or AllowStale.
type WatchOption interface{ applyWatch(w *Watch) }

type watchOption func(*Watch)

func (o watchOption) applyWatch(w *Watch) { o(w) }

// WithState makes a watch begin with the current state: an EventState for each key in ascending order, then
// EventCurrent, then the changes. Before EventCurrent, there may also be changes of keys whose state has already been
// returned.
func WithState() WatchOption { return watchOption(func(w *Watch) { w.withState = true }) }

// FromToken continues another watch, which may belong to a different client. The new watch returns exactly the events
// that the other one has not returned. If the span is not the same, Client.Watch returns ErrInvalid.
func FromToken(token WatchToken) WatchOption {
	return watchOption(func(w *Watch) { w.token, w.hasToken = token.clone(), true })
}

// AllowStale makes a watch wait for as long as the client is cut off from a quorum, instead of returning ErrIsolated.
// It loses no event, but the caller cannot tell that it is behind.
func AllowStale() WatchOption { return watchOption(func(w *Watch) { w.allowStale = true }) }

// WithSharedValues lets watches of the same keys share the memory of Event.Value, which must then not be modified. It
// is for a client with thousands of such watches, each of which would otherwise get a copy at the same moment.
func WithSharedValues() WatchOption { return watchOption(func(w *Watch) { w.sharesValues = true }) }

const (
	// watchPollDuration is how long a poll stays open if nothing changes.
	watchPollDuration = 10 * time.Second
	// watchResponseSlack is the additional time that the client waits for the response.
	watchResponseSlack = 5 * time.Second
	// These limit how long we wait when we ask another voter for changes that our replica lacks. A connected voter gets
	// more time, because it may be serving all watches after a restart. Any other only gets the time to connect.
	connectedVoterTimeout = 10 * time.Second
	absentVoterTimeout    = 2 * time.Second
)

// Watch returns the changes of a span of keys. Each change is returned once. It is not safe for concurrent use.
//
// The changes of one key are returned in the order of their versions. The only gaps are caused by additions: between
// two events, the number of missing versions is equal to the number of EventAdd events. Only the extension of a job
// repeats a version, see OpExtendJob. The changes of one command are returned together and in order.
// There is no order between the changes of different keys by different commands, and the store has no global revision.
// This is because such commands do not interfere, so each replica may execute them in a different order.
//
// No change is lost or repeated if connections or replicas fail, or if the members change. If the client is cut off
// from a quorum for several seconds, Next returns ErrIsolated, because it would otherwise seem that nothing changes.
//
// A Watch does not use any resources between two calls to Next, neither a goroutine nor memory on a replica. A slow
// consumer is thus harmless. The voters keep the changes on disk, by default for a day and up to 1 GiB. If no
// reachable voter has the next change, EventResync is returned.
type Watch struct {
	client              *Client
	span                Span
	withState           bool
	allowStale          bool
	sharesValues        bool
	lastPollWasIsolated bool           // whether the last poll has ended with ErrIsolated
	hasToken            bool           // whether token is valid
	values              *watchedValues // nil unless WithValues is used

	token               WatchToken // covers the events that Next has returned
	pendingEvents       []wire.WatchEvent
	pendingKeylessEvent EventType  // EventCurrent or EventResync, to return after pendingEvents; 0 for none
	tokenAfterPending   WatchToken // the token after pendingEvents and pendingKeylessEvent
}

// Watch starts to watch a span of keys. It returns as soon as a replica has determined the beginning of the watch. The
// watch returns every change that a client sends after that, and the earlier ones are included in every linearizable
// read that begins after that. Thus, a caller that first starts a watch and then reads the state does not miss any
// changes. All states that this client has read or written before are older than the beginning of the watch.
//
// The context only applies to this call, not to the watch.
func (c *Client) Watch(ctx context.Context, span Span, options ...WatchOption) (*Watch, error) {
	if span.End != "" && span.End <= span.From {
		return nil, invalidError(fmt.Errorf("no key is between %q and %q", span.From, span.End))
	}
	if err := cmp.Or(wire.CheckBytes("the key, prefix or start of the watch", len(span.From), wire.KeyBytesMax),
		wire.CheckBytes("the end of the watch", len(span.End), wire.KeyBytesMax+1)); err != nil {
		return nil, invalidError(err)
	}
	w := &Watch{client: c, span: span}
	for _, option := range options {
		option.applyWatch(w)
	}
	if w.hasToken && w.token.token.RangeHash != wire.RangeHash([]byte(span.From), []byte(span.End)) {
		return nil, invalidError(errors.New("the token belongs to a watch of other keys"))
	}
	for !w.hasToken {
		if err := w.poll(ctx); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// Next waits for the next event and returns it. The error is an *Error. If it is Retryable, or if ctx has ended, no
// event is lost and Next can be called again. Other errors are final.
func (w *Watch) Next(ctx context.Context) (Event, error) {
	for {
		if err := w.fetchAddedValues(ctx); isCutOff(ctx, err) && w.allowStale {
			sleep(ctx, retryDelayMax)
			continue
		} else if err != nil {
			return Event{}, err
		}
		event, ok := w.popEvent()
		if ok && (w.values == nil || w.values.fillValue(&event)) {
			return event, nil
		}
		if ok {
			continue
		}
		if err := w.poll(ctx); err != nil {
			return Event{}, err
		}
	}
}

// Events iterates over the events that Next would return. It ends after the first error.
func (w *Watch) Events(ctx context.Context) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for {
			event, err := w.Next(ctx)
			if !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// Token returns the position after the last event that Next returned. To continue there, pass it to FromToken.
func (w *Watch) Token() WatchToken { return w.token.clone() }

// Close ends the watch. It is optional, since there is nothing to be released outside of the Watch.
func (w *Watch) Close() { w.pendingEvents, w.pendingKeylessEvent = nil, 0 }

// popEvent returns the next event that has already been received.
func (w *Watch) popEvent() (Event, bool) {
	switch {
	case len(w.pendingEvents) > 0:
		e := w.pendingEvents[0]
		w.pendingEvents = w.pendingEvents[1:]
		if len(w.pendingEvents) == 0 {
			w.pendingEvents = nil // the array would keep all values until the next response
		}
		w.advanceToken(&e)
		rest := w.token.token.Partial
		return Event{
			Type: EventType(e.Kind), Key: string(e.Key), Value: e.Value, Version: e.Version, Delta: e.Delta,
			Change: ChangeID{LineageID: w.tokenAfterPending.token.LineageID, Instance: e.Instance, Index: e.Index},
			More:   rest != nil && rest.Replica == e.Instance.Replica && rest.Slot == e.Instance.Slot,
		}, true
	case w.pendingKeylessEvent != 0:
		event := Event{Type: w.pendingKeylessEvent}
		w.pendingKeylessEvent, w.token = 0, w.tokenAfterPending
		return event, true
	default:
		return Event{}, false
	}
}

// advanceToken moves the token past an event.
func (w *Watch) advanceToken(e *wire.WatchEvent) {
	if len(w.pendingEvents) == 0 && w.pendingKeylessEvent == 0 {
		w.token = w.tokenAfterPending
		return
	}
	w.token.token.Advance(e, w.pendingEvents, &w.tokenAfterPending.token)
}

// isCutOff reports whether a request has failed because the client is cut off, and not because ctx has ended. If ctx
// ends just after such a failure, the next request reports that.
func isCutOff(ctx context.Context, err error) bool {
	return errors.Is(err, ErrIsolated) && !errors.Is(err, ctx.Err())
}

// poll requests the next events and buffers them. Before it accepts a resync, it asks the other replicas for the
// discarded changes. After a retryable error, it returns nil without events, unless it must report ErrIsolated.
func (w *Watch) poll(ctx context.Context) error {
	if w.lastPollWasIsolated { // a poll would fail at once again, so keep a caller that repeats Next from spinning
		sleep(ctx, retryDelayMax)
	}
	result, replica, err := w.sendPoll(ctx, 0, watchPollDuration, watchPollDuration+watchResponseSlack)
	w.lastPollWasIsolated = isCutOff(ctx, err)
	if w.lastPollWasIsolated && !w.allowStale {
		return err
	}
	if err != nil {
		e, ok := errors.AsType[*Error](err)
		mayRetry := ok && e.Retryable && ctx.Err() == nil
		if w.lastPollWasIsolated || mayRetry {
			return nil // the response is overdue: another replica may respond
		}
		return err
	}
	if result.Resync {
		if result, err = w.pollOtherReplicas(ctx, replica, result); err != nil {
			return err
		}
	}
	return w.bufferEvents(replica, result)
}

// sendPoll sends a watch request to the replica at, or to the best one if at is 0, and returns the result. The replica
// keeps the request open for up to wait if nothing changes.
func (w *Watch) sendPoll(
	ctx context.Context, at ReplicaID, wait, timeout time.Duration,
) (wire.WatchResult, ReplicaID, error) {
	poll := wire.WatchRequest{
		From: []byte(w.span.From), End: []byte(w.span.End), WithState: w.withState,
		WaitMillis: uint64(wait.Milliseconds()),
	}
	request := Request{ReadOnly: true, Replica: at, Key: w.span.From}
	if w.hasToken {
		poll.Token = wire.AppendWatchToken(nil, &w.token.token)
	} else {
		request.Consistency = SessionConsistent
	}
	request.Payload = wire.AppendWatchRequest(nil, &poll)
	send := w.client.pollAlone
	if w.hasToken && at == 0 { // a new watch must begin after its call, and so cannot use an earlier poll
		send = w.client.pollShared
	}
	reply, err := send(ctx, request, timeout)
	if err != nil {
		return wire.WatchResult{}, 0, err
	}
	var result wire.WatchResult
	if w.sharesValues {
		result, err = reply.sharedResult()
	} else {
		result, err = wire.DecodeWatchResult(reply.Result)
	}
	if err != nil {
		return result, reply.Replica, protocolError(reply.Replica, err)
	}
	return result, reply.Replica, nil
}

func protocolError(replica ReplicaID, err error) error {
	return &Error{
		Code: CodeProtocol, Outcome: NotApplied, Replica: replica, Detail: err.Error(), causes: []error{err},
	}
}

// pollOtherReplicas requests the changes that one replica has discarded from the other replicas. It returns the first
// result that continues the watch, or resync if there is none.
func (w *Watch) pollOtherReplicas(
	ctx context.Context, replica ReplicaID, resync wire.WatchResult,
) (wire.WatchResult, error) {
	var failure error
	w.client.askOtherVoters(ctx, replica, func(ctx context.Context, voter ReplicaID) (done bool) {
		var result wire.WatchResult
		result, _, failure = w.sendPoll(ctx, voter, time.Millisecond, connectedVoterTimeout)
		if failure == nil && !result.Resync {
			resync = result
		}
		return !resync.Resync
	})
	if ctx.Err() == nil {
		return resync, nil
	}
	return resync, failure
}

// askOtherVoters calls ask for each voter but one, until it is done. Those that seem unavailable come last.
func (c *Client) askOtherVoters(
	ctx context.Context, except ReplicaID, ask func(context.Context, ReplicaID) (done bool),
) {
	askWithin := func(timeout time.Duration, voter ReplicaID) bool {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return ask(ctx, voter)
	}
	var absent []ReplicaID
	for _, voter := range c.pool.voters() {
		switch {
		case voter == except:
		case c.pool.isUnavailable(voter):
			absent = append(absent, voter)
		case askWithin(connectedVoterTimeout, voter):
			return
		}
	}
	for _, voter := range absent {
		if askWithin(absentVoterTimeout, voter) {
			return
		}
	}
}

// bufferEvents stores the events of a response for popEvent, with the marker and the token that follow them.
func (w *Watch) bufferEvents(replica ReplicaID, result wire.WatchResult) error {
	token, err := wire.DecodeWatchToken(result.Token)
	if err != nil {
		return protocolError(replica, err)
	}
	w.pendingEvents = result.Events
	w.tokenAfterPending = WatchToken{token}
	w.pendingKeylessEvent = 0
	if w.values != nil {
		w.pendingEvents = withoutEarlierAdds(w.pendingEvents)
	}
	switch {
	case result.Resync:
		w.pendingKeylessEvent = EventResync
	case result.StateComplete:
		w.pendingKeylessEvent = EventCurrent
	}
	switch {
	case len(result.Events) == 0 && w.pendingKeylessEvent == 0:
		w.token = w.tokenAfterPending
	case !w.hasToken: // the watch begins with the state, of which no event has been returned yet
		w.token = WatchToken{wire.WatchToken{
			LineageID: token.LineageID, RangeHash: token.RangeHash, Cursor: []byte(w.span.From),
		}}
	}
	w.hasToken = true
	return nil
}

// Buffered returns the number of events that the watch has received, and that Next has not returned yet. Unless
// WithValues is used, Next returns them without waiting.
func (w *Watch) Buffered() int {
	if w.pendingKeylessEvent != 0 {
		return len(w.pendingEvents) + 1
	}
	return len(w.pendingEvents)
}
