package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"reflect"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// opSummaries describes each of kvjson.OpKinds.
var opSummaries = map[string]string{
	"get":           "Read a key",
	"put":           "Set a key to value or value_base64",
	"put-if-absent": "Like put, but only if the key does not exist",
	"swap":          "Like put, but return the previous value",
	"append":        "Append value or value_base64 to the value of a key",
	"del":           "Delete a key",
	"take":          "Delete a key, and return its value",
	"incr":          "Add delta to the number in a key, and return the sum",
	"add":           "Add delta to the number in a key, without waiting for other additions",
	"expire":        "Set the ttl_s of a key, or remove it",
	"enqueue":       "Add a job to a queue",
	"range":         "Read a page of the keys with a prefix, or between from and to",
	"del-range":     "Delete a page of the keys with a prefix, or between from and to",
}

func (all operations) addKeys() {
	for name, kind := range kvjson.OpKinds {
		all[name] = &operation{
			summary: opSummaries[name], parameters: writeParameters, body: opSchema(name, false),
			result: reflect.TypeFor[kvjson.Result](),
			serve:  func(ctx context.Context, r *request) (any, error) { return r.serveKeyOp(ctx, name) },
		}
		if kind.ReadsOnly {
			all[name].parameters = readParameters
		}
	}
	all["txn"] = &operation{
		summary: "Execute operations atomically, under conditions", parameters: readParameters, body: txnSchema(),
		result: reflect.TypeFor[kvjson.TxnResult](), serve: serveTxn,
	}
}

// serveKeyOp executes a single operation.
func (r *request) serveKeyOp(ctx context.Context, name string) (any, error) {
	op := kvjson.Op{Name: name}
	if err := r.decode(&op); err != nil {
		return nil, err
	}
	if op.Name != name {
		return nil, invalidf("op is %.40q, but the path says %s", op.Name, name)
	}
	if err := op.Validate(); err != nil {
		return nil, invalidRequest(err)
	}
	ctx, option, err := r.clientOptionsForOps(ctx, op)
	if err != nil {
		return nil, err
	}
	result, err := r.user.Client.Begin(ctx, op.ToClientOp(), option).Wait()
	out := op.Result(result)
	out.Token = r.readToken()
	if option == clients.Stale {
		out.AgeMS = kvjson.AgeMillis(result.Age)
	}
	return out, err
}

func serveTxn(ctx context.Context, r *request) (any, error) {
	var txn kvjson.Txn
	if err := r.reserveListMemory(); err != nil {
		return nil, err
	}
	if err := r.decode(&txn); err != nil {
		return nil, err
	}
	if err := txn.Validate(); err != nil {
		return nil, invalidRequest(err)
	}
	ctx, option, err := r.clientOptionsForOps(ctx, slices.Concat(txn.Then, txn.Else)...)
	if err != nil {
		return nil, err
	}
	out, err := txn.Commit(txn.Build(r.user.Client.Txn(ctx)), option)
	out.Token = r.readToken()
	return out, err
}

// clientOptionsForOps sets r.mayWrite from some validated operations, and returns the context and the read option for
// sending them. It refuses the options of a read if they may write.
func (r *request) clientOptionsForOps(
	ctx context.Context, ops ...kvjson.Op,
) (context.Context, clients.ReadOption, error) {
	r.mayWrite = slices.ContainsFunc(ops, func(s kvjson.Op) bool { return !kvjson.OpKinds[s.Name].ReadsOnly })
	ctx, option, err := r.clientOptions(ctx)
	switch {
	case err != nil || !r.mayWrite:
	case option != clients.Linearizable:
		err = invalidf("the transaction may write, so it cannot have the consistency, token or snapshot of a read")
	case slices.ContainsFunc(ops, func(s kvjson.Op) bool { return kvjson.OpKinds[s.Name].ReturnsStoredValues }):
		err = r.checkRoomForResult()
	}
	return ctx, option, err
}

func (all operations) addCommand(command commands.Command) {
	all["call/"+command.Name()] = &operation{
		summary: "Call a command of the application", parameters: readParameters, body: &huma.Schema{},
		result: reflect.TypeFor[kvjson.Call](), command: command,
		serve: func(ctx context.Context, r *request) (any, error) {
			if len(r.body) == 0 {
				return nil, invalidf("the body is required: send the arguments in JSON")
			}
			ctx, option, err := r.clientOptions(ctx)
			if err = cmp.Or(err, r.reserveListMemory(), r.checkRoomForResult()); err != nil {
				return nil, err
			}
			result, err := command.CallJSON(ctx, r.user.Client, r.body, option)
			return kvjson.Call{Command: command.Name(), Succeeded: true, Result: result, Token: r.readToken()}, err
		},
	}
}

// reserveListMemory reserves the memory for the lists in the body, before it is decoded. Each element follows a comma,
// and the decoder stops at its limit.
func (r *request) reserveListMemory() error {
	if !r.reservation.TryGrow(decodedElementBytes * min(bytes.Count(r.body, []byte(",")), wire.ValueElementsMax)) {
		return httpgate.ErrOutOfMemory
	}
	return nil
}

func (r *request) readToken() string { return r.user.Client.ReadToken().String() }
