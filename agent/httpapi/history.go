package httpapi

import (
	"context"
	"reflect"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/kvjson"
)

type historyRequest struct {
	Key *kvjson.Key `json:"key,omitempty" doc:"Only this key. It cannot be combined with prefix, from and to."`
	kvjson.Range
	Since *string `json:"since,omitempty" format:"date-time" doc:"Only changes from this time on, in RFC 3339."`
	Token *string `json:"token,omitempty" doc:"The token of the previous page. All other fields must stay the same."`
}

type historyPage struct {
	Changes []kvjson.Change `json:"changes"`
	More    bool            `json:"more" doc:"Whether another page follows, even if this one is empty."`
	Token   string          `json:"token" doc:"Continues after this page, or with later changes after the last one."`
}

func (all operations) addHistory() {
	all["history"] = &operation{
		summary: "Read a page of the changes of a key or a range, with their users and old values",
		body:    requestSchema[historyRequest](), result: reflect.TypeFor[historyPage](), serve: readHistory,
	}
}

func readHistory(ctx context.Context, r *request) (_ any, err error) {
	r.mayWrite = false
	var in historyRequest
	if err := r.decode(&in); err != nil {
		return nil, err
	}
	span := in.Span()
	switch {
	case in.Key != nil && (*in.Key == "" || in.Range != kvjson.Range{}):
		return nil, invalidf("use either a key that is not empty, or prefix, from and to")
	case in.Key != nil:
		span = clients.SingleKey(string(*in.Key))
	case in.Validate() != nil:
		return nil, invalidRequest(in.Validate())
	}
	var since time.Time
	if in.Since != nil {
		if since, err = time.Parse(time.RFC3339, *in.Since); err != nil {
			return nil, invalidf("since is %.40q, but must be a time like 2026-05-04T13:30:00Z", *in.Since)
		}
	}
	token := ""
	if in.Token != nil {
		token = *in.Token
		if token == "" {
			return nil, invalidf("token is empty: omit it for the first page")
		}
	}
	page, err := r.user.Client.HistoryPage(ctx, span, since, token)
	out := historyPage{Changes: make([]kvjson.Change, len(page.Changes)), More: page.More, Token: page.Token}
	for i := range page.Changes {
		out.Changes[i] = kvjson.NewChange(&page.Changes[i])
	}
	return out, err
}
