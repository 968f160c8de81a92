package consul

import (
	"cmp"
	"errors"
	"net/http"
	"strings"

	"github.com/epaxos/epaxos/clients"
)

func (r *request) getKV(key string) error {
	tree := r.query.Has("recurse") || r.query.Has("keys")
	separator := cmp.Or(r.query.Get("separator"), r.query.Get(oldSeparatorParam))
	err := cmp.Or(checkKey(key, tree), r.checkExclusiveParams("raw", "recurse"), r.checkExclusiveParams("raw", "keys"),
		r.checkExclusiveParams("separator", oldSeparatorParam))
	switch {
	case err != nil:
		return err
	case r.query.Has("keys"):
		return r.serveQuery(query{kind: queryNames, span: clients.Prefix(key), separator: separator})
	case separator != "":
		return errorf(http.StatusBadRequest, "Invalid query parameter: separator requires keys")
	case tree:
		return r.serveQuery(query{kind: queryTree, span: clients.Prefix(key)})
	case r.query.Has("raw"):
		return r.serveQuery(query{kind: queryRawValue, span: spanWithMarkers(key)})
	default:
		return r.serveQuery(query{kind: queryKey, span: spanWithMarkers(key)})
	}
}

func (r *request) putKV(key string) error {
	flags, badFlags := r.uintParam("flags")
	index, badIndex := r.uintParam("cas")
	conflict := r.checkExclusiveParams("cas", "acquire", "release")
	if err := cmp.Or(checkKey(key, false), conflict, badFlags, badIndex); err != nil {
		return err
	}
	op := kvOp{Verb: "set", Key: key, Value: r.body, Flags: flags, Index: index}
	switch {
	case r.query.Has("cas"):
		op.Verb = "cas"
	case r.query.Has("acquire"):
		op.Verb, op.Session = "lock", r.query.Get("acquire")
	case r.query.Has("release"):
		op.Verb, op.Session = "unlock", r.query.Get("release")
	}
	return r.executeSingle(op)
}

func (r *request) deleteKV(key string) error {
	index, err := r.uintParam("cas")
	switch err = cmp.Or(checkKey(key, r.query.Has("recurse")), r.checkExclusiveParams("cas", "recurse"), err); {
	case err != nil:
		return err
	case r.query.Has("recurse"):
		return r.deleteTree(key)
	case r.query.Has("cas"):
		return r.executeSingle(kvOp{Verb: "delete-cas", Key: key, Index: index})
	default:
		return r.executeSingle(kvOp{Verb: "delete", Key: key})
	}
}

// executeSingle executes one operation, and replies whether it has succeeded.
func (r *request) executeSingle(op kvOp) error {
	if done, err := r.tryBlindWrite(&op); err != nil {
		return err
	} else if done {
		return r.reply(true)
	}
	t, err := r.transact([]kvOp{op})
	switch {
	case err != nil:
		return err
	case len(t.failures) > 0 && errors.Is(t.failures[0].err, errInvalidSession):
		return t.failures[0].err
	}
	return r.reply(len(t.failures) == 0)
}

// tryBlindWrite tries to execute an operation in one round trip. This is possible if the key has never been locked,
// because the write then does not depend on the old value. If done is false and there is no error, nothing was written,
// and the caller must use a transaction.
func (r *request) tryBlindWrite(op *kvOp) (done bool, err error) {
	e := entry{Flags: op.Flags, value: op.Value}
	txn, write := r.newTxn(op.isSemaphoreStep()), clients.OpPut(op.Key, e.encode())
	if strings.HasPrefix(op.Verb, "delete") {
		write = clients.OpDelete(op.Key)
	}
	switch op.Verb {
	case "set", "delete": // the write is in Else, because the opposite comparison would be false for a missing key
		result, err := txn.If(clients.CompareValue(op.Key, clients.GreaterOrEqual, everLockedValueMin)).Else(write).Commit()
		return !result.Succeeded, err
	case "cas", "delete-cas":
		if op.Index > 0 {
			txn.If(clients.CompareValue(op.Key, clients.Less, everLockedValueMin))
		}
		result, err := txn.If(clients.CompareVersion(op.Key, clients.Equal, op.Index)).Then(write).Commit()
		return result.Succeeded, err
	default:
		return false, nil
	}
}
