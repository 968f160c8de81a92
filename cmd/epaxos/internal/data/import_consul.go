package data

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/agent/consul"
)

// consulEntry is a key in the output of "consul kv export", or in that of Consul's HTTP API, which has capitals.
type consulEntry struct {
	Key       string         `json:"key,case:ignore"`
	Flags     uint64         `json:"flags,case:ignore"`
	Value     jsontext.Value `json:"value,case:ignore"` // base64, or null for an empty value
	Namespace string         `json:"namespace,case:ignore"`
	Partition string         `json:"partition,case:ignore"`

	Session, LockIndex, CreateIndex, ModifyIndex jsontext.Value // not carried over
}

func readConsul(r *jsonReader) error {
	use := func(e *consulEntry) error {
		for _, scope := range []string{e.Namespace, e.Partition} {
			if cmp.Or(scope, "default") != "default" {
				return fmt.Errorf("the key is in the namespace or partition %.60q, but a cluster has none: remove these "+
					"fields, and import each one with a --prefix of its own", scope)
			}
		}
		if e.Value == nil {
			return errors.New(`the field "value" is missing`)
		}
		var value []byte
		if err := json.Unmarshal(e.Value, &value); err != nil {
			return errors.New(`the field "value" must be base64 or null`)
		}
		return r.emitRecord(record{key: e.Key, value: consul.StoredValue(value, e.Flags)})
	}
	return r.readToEnd(func() error { return r.readEntries(use) })
}
