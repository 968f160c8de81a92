package kvjson

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
)

// Result is the result of one operation.
type Result struct {
	Op        string `json:"op,omitempty"`
	Key       Key    `json:"key,omitempty"`
	Succeeded bool   `json:"succeeded"`
	Found     bool   `json:"found"`
	Value
	Omitted bool             `json:"omitted,omitempty"` // whether the value did not fit into the response
	Version uint64           `json:"version"`
	Lease   string           `json:"lease,omitempty"` // the lease to which the key is attached
	Expires time.Time        `json:"expires,omitzero"`
	Pairs   []Pair           `json:"pairs,omitempty"` // the keys of a range
	Count   *int             `json:"count,omitempty"`
	Next    Key              `json:"next,omitempty"` // first key of the next page; with Reverse, its end
	Reverse bool             `json:"reverse,omitempty"`
	Replica epaxos.ReplicaID `json:"replica,omitempty"`
	Fast    bool             `json:"fast"`
	Local   bool             `json:"local,omitempty"` // whether a local reader has served a linearizable read
	Home    epaxos.ReplicaID `json:"home,omitempty"`
	AgeMS   *float64         `json:"age_ms,omitempty"` // maximum age of a stale read, if known
	Token   string           `json:"token,omitempty"`  // read token, for later session reads

	LeaseGone bool `json:"lease_gone,omitempty"` // whether it has written nothing because its lease has ended
}

// Pair is one key of a range.
type Pair struct {
	Key Key `json:"key"`
	Value
	Version uint64 `json:"version"`
}

// NewPairs converts the keys of a range.
func NewPairs(pairs []clients.Pair) []Pair {
	all := make([]Pair, len(pairs))
	for i, p := range pairs {
		all[i] = Pair{Key: Key(p.Key), Version: p.Version}
		if p.Value != nil {
			all[i].Value = NewValue(p.Value)
		}
	}
	return all
}

// NewResult converts the result of an operation, whose name is one of OpKinds or of the command line.
func NewResult(op, key string, r clients.Result) Result {
	s := Result{
		Op: op, Key: Key(key), Succeeded: r.Succeeded, Found: r.Found, Omitted: r.Omitted, Version: r.Version,
		Replica: r.Replica, Fast: r.Fast, Local: r.Local, Home: r.Home,
	}
	if !r.Lease.IsZero() {
		s.Lease = r.Lease.String()
	}
	if op == "get" {
		s.Expires = r.Expires.UTC()
	}
	s.LeaseGone = r.LeaseGone
	if OpKinds[op].Has("prefix") {
		s.Pairs = NewPairs(r.Page.Pairs)
		s.Count = &r.Page.Count
		s.Next = Key(r.Page.Next)
		return s
	}
	if r.Value != nil || returnsValue[op] && r.Found && !r.Omitted {
		s.Value = NewValue(r.Value)
	}
	return s
}

// returnsValue contains the operations that return the value of an existing key, which may be empty.
var returnsValue = map[string]bool{"get": true, "swap": true, "take": true}

// TxnResult is the result of a transaction.
type TxnResult struct {
	Succeeded bool             `json:"succeeded"`
	Replica   epaxos.ReplicaID `json:"replica"`
	Fast      bool             `json:"fast"`
	Local     bool             `json:"local,omitempty"` // whether a local reader has served a linearizable read
	Home      epaxos.ReplicaID `json:"home,omitempty"`
	Results   []Result         `json:"results"`
	Token     string           `json:"token,omitempty"` // read token, for later session reads
}

// NewTxnResult converts the result of a transaction.
func NewTxnResult(txn *Txn, result clients.TxnResult) TxnResult {
	s := TxnResult{
		Succeeded: result.Succeeded, Replica: result.Replica, Fast: result.Fast, Local: result.Local, Home: result.Home,
		Results: make([]Result, len(result.Results)),
	}
	ops := txn.Then
	if !result.Succeeded {
		ops = txn.Else
	}
	for i, r := range result.Results {
		s.Results[i] = ops[i].Result(r)
	}
	return s
}

// AgeMillis converts the age of a stale read. It returns nil if that is unknown.
func AgeMillis(age time.Duration) *float64 {
	if age < 0 {
		return nil
	}
	return new(float64(age.Microseconds()) / 1000)
}

// Event is an event of a watch.
type Event struct {
	Type string `json:"type"`
	Key  Key    `json:"key,omitempty"`
	Value
	Version uint64 `json:"version,omitempty"`
	Delta   *int64 `json:"delta,omitempty"`
	Change  string `json:"change,omitempty"` // identifies the change, the same at every replica
	Token   string `json:"token"`            // another watch can continue from here
}

// NewEvent converts an event. token is that of its watch after it.
func NewEvent(e *clients.Event, token clients.WatchToken) *Event {
	s := &Event{Type: e.Type.String(), Key: Key(e.Key), Version: e.Version, Token: token.String()}
	switch e.Type {
	case clients.EventPut, clients.EventState:
		s.Value = NewValue(e.Value)
	case clients.EventAdd:
		s.Delta = &e.Delta
	default:
	}
	if !e.Change.Instance.IsZero() {
		s.Change = fmt.Sprintf("%v/%d", e.Change.Instance, e.Change.Index)
	}
	return s
}

// Lease is a lease and its state.
type Lease struct {
	Lease string  `json:"lease"`
	State string  `json:"state"` // granted, alive or revoked
	TTL   float64 `json:"ttl_s,omitempty"`
	Keys  []Key   `json:"keys,omitempty"`
}

// Lock is a lock with its token, or an election with its leader.
type Lock struct {
	Name  string `json:"name"`
	Token uint64 `json:"token"` // 0 if there is no leader
	Value
}

// Call is the result of an application's command.
type Call struct {
	Command   string          `json:"command"`
	Succeeded bool            `json:"succeeded"`
	Result    json.RawMessage `json:"result,omitempty"`
	Error     string          `json:"error,omitempty"`
	Refusal   string          `json:"refusal,omitempty"` // the declared error, for programs
	Token     string          `json:"token,omitempty"`   // read token, for later session reads
}
