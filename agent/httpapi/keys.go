package httpapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// summaries describes each of kvjson.StepKinds, with the fields that it takes.
var summaries = map[string]string{
	"get":           "Read a key",
	"put":           "Set the value of a key; it may get a lease or ttl_s",
	"put-if-absent": "Like put, but only if the key does not exist",
	"swap":          "Like put, but return the previous value",
	"append":        "Append a value to that of a key",
	"del":           "Delete a key",
	"take":          "Delete a key, and return its value",
	"incr":          "Add delta to the number in a key, and return the sum",
	"add":           "Add delta to the number in a key, without waiting for other additions; it may get a ttl_s",
	"expire":        "Set the ttl_s of a key, or remove it",
	"range":         "Read up to limit keys with a prefix, or between from and to",
	"del-range":     "Delete the keys with a prefix, or between from and to",
}

// input is that of an operation on keys. The parameters apply if it only reads, and the header if it may write.
type input[Body any] struct {
	Consistency string `query:"consistency" enum:"linearizable,session,stale" doc:"The default is linearizable."`
	Token       string `query:"token" doc:"The token of an earlier result, which a session read must include."`
	Snapshot    string `query:"snapshot" doc:"The ID of a snapshot to read from."`
	Key         string `header:"Idempotency-Key" doc:"SESSION/NUMBER: with it, a repeated write takes effect once."`
	Body        Body
}

// parse returns the context and the read options for the request to the cluster.
func (in *input[Body]) parse(ctx context.Context) (context.Context, []clients.ReadOption, error) {
	if in.Key != "" {
		id, err := clients.ParseRequestID(in.Key)
		if err != nil {
			return nil, nil, invalid(fmt.Errorf("Idempotency-Key: %w, with a session from %ssession/open", err, base))
		}
		ctx = clients.WithRequestID(ctx, id)
	}
	var option clients.ReadOption = clients.Linearizable
	var err error
	switch {
	case in.Snapshot != "" && in.Consistency+in.Token != "":
		err = errors.New("snapshot cannot be combined with consistency or token")
	case in.Snapshot != "":
		var id clients.SnapshotID
		id, err = clients.ParseSnapshotID(in.Snapshot)
		option = clients.AtSnapshot(id)
	case in.Token != "" && in.Consistency != "session":
		err = errors.New("token needs consistency=session")
	case in.Token != "":
		option, err = clients.ParseReadToken(in.Token)
	case in.Consistency == "session":
		option = clients.SessionConsistent
	case in.Consistency == "stale":
		option = clients.Stale
	}
	if err != nil {
		return nil, nil, invalid(err)
	}
	return ctx, []clients.ReadOption{option}, nil
}

func addKeyRoutes(api huma.API) {
	for _, name := range slices.Sorted(maps.Keys(kvjson.StepKinds)) {
		post(api, name, summaries[name],
			func(ctx context.Context, r *request, in *input[kvjson.Step]) (kvjson.Result, error) {
				return r.execute(ctx, name, in)
			})
	}
	post(api, "txn", "Execute operations atomically, under conditions", commit)
}

// execute executes a single operation.
func (r *request) execute(ctx context.Context, name string, in *input[kvjson.Step]) (kvjson.Result, error) {
	step := &in.Body
	if step.Op != "" && step.Op != name {
		return kvjson.Result{}, invalid(fmt.Errorf("op is %.50q, but the path says %s", step.Op, name))
	}
	step.Op, r.mayWrite = name, false
	if err := step.Validate(); err != nil {
		return kvjson.Result{}, invalid(err)
	}
	if err := r.checkStep(step); err != nil {
		return kvjson.Result{}, err
	}
	ctx, options, err := in.parse(ctx)
	if err != nil {
		return kvjson.Result{}, err
	}
	result, err := r.user.Client.Begin(ctx, step.Operation(), options...).Wait()
	out := step.Result(result)
	if out.Token = r.readToken(); in.Consistency == "stale" && !r.mayWrite {
		out.AgeMS = kvjson.AgeMillis(result.Age)
	}
	return out, err
}

// checkStep refuses a step that names no keys, which is a program's mistake. It also notes whether the step writes.
func (r *request) checkStep(step *kvjson.Step) error {
	kind := kvjson.StepKinds[step.Op]
	switch r.mayWrite = r.mayWrite || !kind.ReadsOnly; {
	case !kind.UsesRange && step.Key == "":
		return invalid(fmt.Errorf("%s requires a key", step.Op))
	case kind.UsesRange && step.Range == kvjson.Range{}:
		return invalid(fmt.Errorf(`%s requires prefix, from or to; the prefix "" means all keys`, step.Op))
	}
	return nil
}

func commit(ctx context.Context, r *request, in *input[kvjson.Txn]) (kvjson.TxnResult, error) {
	txn := &in.Body
	r.mayWrite = false
	if !r.reserved.Take(stepBytes * (len(txn.If) + len(txn.Then) + len(txn.Else))) {
		return kvjson.TxnResult{}, httpgate.ErrOutOfMemory
	}
	if err := txn.Validate(); err != nil {
		return kvjson.TxnResult{}, invalid(err)
	}
	for _, branch := range [][]kvjson.Step{txn.Then, txn.Else} {
		for i := range branch {
			if err := r.checkStep(&branch[i]); err != nil {
				return kvjson.TxnResult{}, err
			}
		}
	}
	ctx, options, err := in.parse(ctx)
	if err != nil {
		return kvjson.TxnResult{}, err
	}
	result, err := txn.Build(r.user.Client.Txn(ctx)).Commit(options...)
	out := kvjson.NewTxnResult(txn, result)
	out.Token = r.readToken()
	return out, err
}

func addCommandRoute(api huma.API, command commands.Command) {
	post(api, "call/"+command.Name(), "Call a command of the application",
		func(ctx context.Context, r *request, in *input[json.RawMessage]) (kvjson.Call, error) {
			ctx, options, err := in.parse(ctx)
			if err != nil {
				return kvjson.Call{}, err
			}
			result, err := command.CallJSON(ctx, r.user.Client, in.Body, options...)
			return kvjson.Call{Command: command.Name(), Succeeded: true, Result: result, Token: r.readToken()}, err
		})
}

func (r *request) readToken() string { return r.user.Client.ReadToken().String() }
