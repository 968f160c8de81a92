package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/kvjson"
)

type watchInput struct {
	Key    string `query:"key" doc:"Watch one key. Without key, prefix, from and to, all keys are watched."`
	Prefix string `query:"prefix"`
	From   string `query:"from"`
	To     string `query:"to" doc:"The first key that is not watched."`
	State  bool   `query:"state" doc:"Begin with the current keys, and the event current."`
	Stale  bool   `query:"stale" doc:"Keep waiting while there is no quorum."`
	Token  string `query:"token" doc:"Continue after the event with this ID."`
	LastID string `header:"Last-Event-ID" doc:"Like token, which it replaces."`
}

func (in *watchInput) parse() (span clients.Span, options []clients.WatchOption, err error) {
	switch bounds := in.From + in.To; {
	case in.Key != "" && in.Prefix+bounds != "", in.Prefix != "" && bounds != "":
		return span, nil, errors.New("use either key, prefix, or from and to")
	case in.Key != "":
		span = clients.SingleKey(in.Key)
	case in.Prefix != "":
		span = clients.Prefix(in.Prefix)
	default:
		span = clients.Span{From: in.From, End: in.To}
	}
	if in.Stale {
		options = append(options, clients.AllowStale())
	}
	if id := cmp.Or(in.LastID, in.Token); id != "" {
		token, err := clients.ParseWatchToken(id)
		return span, append(options, clients.FromToken(token)), err
	}
	if in.State {
		options = append(options, clients.WithState())
	}
	return span, options, nil
}

func addWatchRoute(api huma.API) {
	op := newOperation(api, http.MethodGet, "watch", "Stream each change of some keys as a server-sent event")
	event := api.OpenAPI().Components.Schemas.Schema(reflect.TypeFor[kvjson.Event](), true, "")
	op.Responses["200"] = &huma.Response{
		Description: "The data of each message is an Event. If the watch fails, the last one is named failure.",
		Content:     map[string]*huma.MediaType{"text/event-stream": {Schema: event}},
	}
	huma.Register(api, op, func(ctx context.Context, in *watchInput) (*huma.StreamResponse, error) {
		r := ctx.Value(requestKey{}).(*request)
		if err := r.watch(ctx, in); err != nil {
			return nil, r.newError(err)
		}
		return &huma.StreamResponse{Body: func(huma.Context) {}}, nil
	})
}

// watch returns an error if the watch does not start. Otherwise, it sends events until the watch ends.
func (r *request) watch(ctx context.Context, in *watchInput) error {
	span, options, err := in.parse()
	if err != nil {
		return invalid(err)
	}
	ctx, client, release, err := r.wait(ctx)
	if err != nil {
		return err
	}
	defer release()
	starting, cancel := context.WithTimeout(ctx, r.options.Timeout)
	defer cancel()
	watch, err := client.Watch(starting, span, options...)
	if err != nil {
		return err
	}
	r.streamed = true
	r.w.Header().Set("Content-Type", "text/event-stream")
	r.w.Header().Set("X-Accel-Buffering", "no") // for nginx
	// With this ID, a program loses nothing even if it is disconnected before the first change.
	for err = r.stream(fmt.Appendf(nil, "id: %v\n\n", watch.Token())); err == nil; {
		var messages []byte
		if messages, err = nextMessages(ctx, watch); err == nil {
			err = r.stream(messages)
		}
	}
	last := bytes.NewBufferString("event: failure\ndata: ")
	_ = encode(last, r.newError(cmp.Or(context.Cause(ctx), err)))
	_ = r.stream(append(last.Bytes(), '\n')) // the program may have gone away
	return nil
}

// nextMessages waits for events, and returns all that the watch has received. So it holds no memory that is not
// reserved while a program reads slowly. If there are none for some time, it returns a comment.
func nextMessages(ctx context.Context, watch *clients.Watch) ([]byte, error) {
	waiting, cancel := context.WithTimeout(ctx, heartbeatInterval)
	defer cancel()
	var messages bytes.Buffer
	for messages.Len() == 0 || watch.Buffered() > 0 {
		event, err := watch.Next(waiting)
		if err != nil && waiting.Err() != nil && ctx.Err() == nil {
			return []byte(":\n\n"), nil
		} else if err != nil {
			return nil, err
		}
		data := kvjson.NewEvent(&event, watch.Token())
		fmt.Fprintf(&messages, "id: %s\ndata: ", data.Token)
		if err := encode(&messages, data); err != nil {
			return nil, err
		}
		messages.WriteByte('\n')
	}
	return messages.Bytes(), nil
}

// stream sends a part of the response at once.
func (r *request) stream(part []byte) error {
	if !r.reserved.Take(len(part)) {
		return httpgate.ErrOutOfMemory
	}
	defer r.reserved.Release(len(part))
	control := http.NewResponseController(r.w)
	_ = control.SetWriteDeadline(time.Now().Add(httpgate.TransferTimeout)) // best effort
	if _, err := r.w.Write(part); err != nil {
		return err
	}
	return control.Flush()
}
