package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/kvjson"
)

func (all operations) addWatch() {
	all["watch"] = &operation{
		summary: "Stream each change of some keys as a server-sent event", result: reflect.TypeFor[kvjson.Event](),
		parameters: []*huma.Param{
			queryParam("key", "Watch one key. Without key, prefix, from and to, all keys are watched."),
			allowEmptyValue(queryParam("prefix", "Watch the keys with this prefix.")),
			allowEmptyValue(queryParam("from", "The first key that is watched.")),
			queryParam("to", "The first key that is not watched."),
			queryFlag("state", "Unless the watch continues another one, begin with the current keys and the event current."),
			queryFlag("stale", "Keep waiting while there is no quorum."),
			queryParam("token", "Continue after the event with this ID."),
			lastEventID,
		},
		serve: func(ctx context.Context, r *request) (any, error) { return nil, r.watch(ctx) },
	}
}

// watch returns an error if the watch does not start. Otherwise, it sends events until the watch ends.
func (r *request) watch(ctx context.Context) error {
	r.mayWrite = false
	span, err := r.watchedSpan()
	if err != nil {
		return err
	}
	ctx, client, release, err := r.clientForWaiting(ctx)
	if err != nil {
		return err
	}
	defer release()
	watch, err := r.startWatch(ctx, client, span)
	if err != nil {
		return err
	}
	r.hasStreamed = true
	r.w.Header().Set("Content-Type", "text/event-stream")
	r.w.Header().Set("X-Accel-Buffering", "no") // for nginx
	// With this ID, a program loses nothing even if it is disconnected before the first change.
	err = r.streamPosition(watch)
	for err == nil {
		err = r.streamNextEvents(ctx, watch)
	}
	last := appendJSON([]byte("event: failure\ndata: "), r.failureOf(cmp.Or(context.Cause(ctx), err)))
	_ = r.stream(append(last, '\n')) // the program may have gone away
	return nil
}

func (r *request) watchedSpan() (clients.Span, error) {
	keys := kvjson.Range{From: kvjson.Key(r.parameters.Get("from"))}
	if r.parameters.Has("prefix") {
		keys.Prefix = new(kvjson.Key(r.parameters.Get("prefix")))
	}
	if r.parameters.Has("to") {
		keys.To = new(kvjson.Key(r.parameters.Get("to")))
	}
	switch key, hasRange := r.parameters.Get("key"), keys != (kvjson.Range{}); {
	case key != "" && hasRange:
		return clients.Span{}, invalidf("use either key, or prefix, from and to")
	case key != "":
		return clients.SingleKey(key), nil
	case hasRange:
		if err := keys.Validate(); err != nil {
			return clients.Span{}, invalidRequest(err)
		}
	}
	return keys.Span(), nil
}

// startWatch returns a watch that the cluster has accepted.
func (r *request) startWatch(ctx context.Context, client *clients.Client, span clients.Span) (*clients.Watch, error) {
	ctx, cancel := context.WithTimeout(ctx, r.options.Timeout)
	defer cancel()
	options := []clients.WatchOption{clients.WithSharedValues()}
	if r.flag("stale") {
		options = append(options, clients.AllowStale())
	}
	id := cmp.Or(r.parameters.Get(lastEventID.Name), r.parameters.Get("token"))
	if id == "" {
		if r.flag("state") {
			options = append(options, clients.WithState())
		}
		return client.Watch(ctx, span, options...)
	}
	token, err := clients.ParseWatchToken(id)
	if err != nil {
		return nil, invalidf("the watch cannot continue after %.40q: that is not the ID of an event", id)
	}
	// A watch with a token begins without asking the cluster, so we first start one without it to see a refusal. That must
	// come as an HTTP status, because programs reconnect after an error within the stream.
	if _, err := client.Watch(ctx, span, options...); err != nil {
		return nil, err
	}
	return client.Watch(ctx, span, append(options, clients.FromToken(token))...)
}

// streamNextEvents waits for events, and sends all that the watch has received. So it holds no memory that is not
// reserved while a program reads slowly. If there are none for some time, it sends a new ID, because the last one would
// otherwise become older than the journal.
func (r *request) streamNextEvents(ctx context.Context, watch *clients.Watch) error {
	waiting, cancel := context.WithTimeout(ctx, watchHeartbeatInterval)
	defer cancel()
	m := eventBuffer{values: r.userStates[r.user].values, parts: make([][]byte, 1)}
	defer m.release()
	defer r.reservation.Set(r.reservation.Bytes())
	for more := true; more; more = watch.Buffered() > 0 {
		event, err := watch.Next(waiting)
		if err != nil && waiting.Err() != nil && ctx.Err() == nil {
			return r.streamPosition(watch)
		} else if err != nil {
			return err
		}
		if ownBytes, ok := m.add(&event, watch.Token()); !ok || !r.reservation.TryGrow(ownBytes) {
			return httpgate.ErrOutOfMemory
		}
	}
	return r.stream(m.parts...)
}

// streamPosition sends the position of a watch without an event.
func (r *request) streamPosition(watch *clients.Watch) error {
	return r.stream(fmt.Appendf(nil, "id: %v\n\n", watch.Token()))
}

// eventBuffer collects server-sent events.
type eventBuffer struct {
	values     *sharedValues
	parts      [][]byte // text of this stream and shared values in turn; the last one is text
	heldValues []*sharedValue
}

// add adds an event, and returns the size of what it does not share. It fails if the user has no memory for the value.
func (m *eventBuffer) add(e *clients.Event, token clients.WatchToken) (ownBytes int, ok bool) {
	var shared *sharedValue
	if len(e.Value) >= sharedValueBytesMin {
		shared = m.values.hold(e)
		if shared == nil {
			return 0, false
		}
		m.heldValues, e.Value = append(m.heldValues, shared), nil
	}
	data, text := kvjson.NewEvent(e, token), &m.parts[len(m.parts)-1]
	if shared != nil {
		data.Value = kvjson.Value{}
	}
	before := len(*text)
	*text = append(appendJSON(fmt.Appendf(*text, "id: %s\ndata: ", data.Token), data), '\n')
	ownBytes = len(*text) - before
	if shared != nil { // the value becomes the last field
		const end = "}\n\n"
		*text = append((*text)[:len(*text)-len(end)], ',')
		m.parts = append(m.parts, shared.jsonField, []byte(end))
	}
	return ownBytes, true
}

func (m *eventBuffer) release() { m.values.release(m.heldValues) }

// stream sends parts of the response at once.
func (r *request) stream(parts ...[]byte) error {
	control := http.NewResponseController(r.w)
	_ = control.SetWriteDeadline(time.Now().Add(httpgate.TransferTimeout)) // best effort
	for _, part := range parts {
		if _, err := r.w.Write(part); err != nil {
			return err
		}
	}
	return control.Flush()
}
