package consul

import (
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/epaxos/epaxos/internal/strictjson"
)

// kvOp is an operation of a transaction in JSON.
type kvOp struct {
	scope
	Verb    string
	Key     string
	Value   []byte
	Flags   uint64
	Index   uint64
	Session string
}

func (op *kvOp) isTreeOp() bool { return strings.HasSuffix(op.Verb, "-tree") }

// parseTxn decodes and checks the operations in the body of a transaction.
func parseTxn(body []byte) (ops []kvOp, _ error) {
	var all []struct {
		KV *struct {
			kvOp
			Key *string // without one, delete-tree would delete all keys
		}
		Node, Service, Check, Session *jsontext.Value
	}
	switch err := strictjson.UnmarshalV1(body, &all, txnOpsMax); {
	case errors.Is(err, strictjson.ErrTooManyElements):
		return nil, errorf(http.StatusRequestEntityTooLarge, "Transaction contains too many operations (> %d)", txnOpsMax)
	case err != nil:
		return nil, errorf(http.StatusBadRequest, "Failed to parse body: %v", err)
	case all == nil:
		return nil, errorf(http.StatusBadRequest, "Failed to parse body: must be a JSON array of operations")
	}
	for _, one := range all {
		switch {
		case one.KV == nil || cmp.Or(one.Node, one.Service, one.Check, one.Session) != nil:
			return nil, errorf(http.StatusNotImplemented, supportedAPIText)
		case one.KV.Key == nil:
			return nil, errorf(http.StatusBadRequest, "Missing key name")
		}
		op := one.KV.kvOp
		op.Key = *one.KV.Key
		if err := op.check(); err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// check validates a decoded operation. Clients send all fields, so those that the verb does not use may be zero.
func (op *kvOp) check() error {
	if strings.ContainsRune(op.Key, utf8.RuneError) { // JSON libraries put it in place of all bytes that are not UTF-8
		return errorf(http.StatusBadRequest, "Invalid key: in a transaction, it must be UTF-8 without U+FFFD: use /v1/kv")
	}
	for _, field := range []struct {
		name  string
		isSet bool
		verbs string
	}{
		{"Value", len(op.Value) > 0, "set cas lock unlock"},
		{"Flags", op.Flags != 0, "set cas lock unlock"},
		{"Index", op.Index != 0, "cas delete-cas check-index"},
		{"Session", op.Session != "", "lock unlock check-session"},
	} {
		if field.isSet && !hasWord(field.verbs, op.Verb) {
			return errorf(http.StatusBadRequest, "Invalid operation: the verb %.40q does not use %s; these do: %s", op.Verb,
				field.name, field.verbs)
		}
	}
	return cmp.Or(op.scope.check(), checkKey(op.Key, op.isTreeOp()))
}
