package data

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/epaxos"
)

// valueJSON is a value in JSON. It is a string if it is valid UTF-8. Otherwise, base64 is used in a different field, so
// that no byte is changed.
type valueJSON struct {
	Text  *string `json:"value,omitempty"`
	Bytes []byte  `json:"value_base64,omitempty"`
}

func newValueJSON(b []byte) valueJSON {
	if utf8.Valid(b) {
		return valueJSON{Text: new(string(b))}
	}
	return valueJSON{Bytes: b}
}

func (v *valueJSON) printable() string {
	switch {
	case v.Text != nil:
		return cli.Printable([]byte(*v.Text))
	case v.Bytes != nil:
		return cli.Printable(v.Bytes)
	}
	return "-"
}

// bytes returns the value, which is empty if it is not set.
func (v *valueJSON) bytes() []byte {
	if v.Text != nil {
		return []byte(*v.Text)
	}
	return v.Bytes
}

// fieldsSet counts how many of Text and Bytes are set.
func (v *valueJSON) fieldsSet() int { return countTrue(v.Text != nil, v.Bytes != nil) }

// keyJSON is a key in JSON. It is a string if it is valid UTF-8, and {"base64": "…"} otherwise, so that two keys never
// look the same.
type keyJSON string

// MarshalJSON implements json.Marshaler.
func (k keyJSON) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(k)) {
		return json.Marshal(string(k))
	}
	return json.Marshal(map[string][]byte{"base64": []byte(k)})
}

// UnmarshalJSONFrom is the inverse of MarshalJSON.
func (k *keyJSON) UnmarshalJSONFrom(in *jsontext.Decoder) error {
	if in.PeekKind() != '{' {
		return jsonv2.UnmarshalDecode(in, (*string)(k))
	}
	var binary struct {
		Bytes []byte `json:"base64"`
	}
	err := jsonv2.UnmarshalDecode(in, &binary)
	*k = keyJSON(binary.Bytes)
	return err
}

// resultJSON is the result of one operation, as JSON.
type resultJSON struct {
	Op        string  `json:"op,omitempty"`
	Key       keyJSON `json:"key,omitempty"`
	Succeeded bool    `json:"succeeded"`
	Found     bool    `json:"found"`
	valueJSON
	Omitted bool             `json:"omitted,omitempty"` // whether the value did not fit into the response
	Version uint64           `json:"version"`
	Lease   string           `json:"lease,omitempty"` // the lease to which the key is attached
	Expires time.Time        `json:"expires,omitzero"`
	Pairs   []pairJSON       `json:"pairs,omitempty"` // the keys of a range
	Count   *int             `json:"count,omitempty"`
	Next    keyJSON          `json:"next,omitempty"` // first key of the next page
	Replica epaxos.ReplicaID `json:"replica,omitempty"`
	Fast    bool             `json:"fast"`
	Local   bool             `json:"local,omitempty"` // whether a local reader has served a linearizable read
	Home    epaxos.ReplicaID `json:"home,omitempty"`
	AgeMS   *float64         `json:"age_ms,omitempty"` // maximum age of a stale read, if known
	Token   string           `json:"token,omitempty"`  // read token, for later session reads

	pathLabel string // if set, printed instead of "fast" or "slow"
	leaseGone bool
}

// pairJSON is one key of a range, as JSON.
type pairJSON struct {
	Key keyJSON `json:"key"`
	valueJSON
	Version uint64 `json:"version"`
}

func newPairsJSON(pairs []clients.Pair) []pairJSON {
	all := make([]pairJSON, len(pairs))
	for i, p := range pairs {
		all[i] = pairJSON{Key: keyJSON(p.Key), Version: p.Version}
		if p.Value != nil {
			all[i].valueJSON = newValueJSON(p.Value)
		}
	}
	return all
}

func newResultJSON(op, key string, r clients.Result) resultJSON {
	s := resultJSON{
		Op: op, Key: keyJSON(key), Succeeded: r.Succeeded, Found: r.Found, Omitted: r.Omitted, Version: r.Version,
		Replica: r.Replica, Fast: r.Fast, Local: r.Local, Home: r.Home,
	}
	if !r.Lease.IsZero() {
		s.Lease = r.Lease.String()
	}
	if op == "get" {
		s.Expires = r.Expires.UTC()
	}
	s.leaseGone = r.LeaseGone
	if stepKinds[op].usesRange {
		s.Pairs, s.Count, s.Next = newPairsJSON(r.Page.Pairs), &r.Page.Count, keyJSON(r.Page.Next)
		return s
	}
	if r.Value != nil || returnsValue[op] && r.Found && !r.Omitted {
		s.valueJSON = newValueJSON(r.Value)
	}
	return s
}

// returnsValue contains the operations that return the value of an existing key, which may be empty.
var returnsValue = map[string]bool{"get": true, "swap": true, "take": true}

// valueCell returns the VALUE column: the value, the number of keys in a range, or a note that the value was omitted.
func (s *resultJSON) valueCell() string {
	switch {
	case s.Omitted:
		return "(too large)"
	case s.Count != nil && s.Next != "":
		return fmt.Sprintf("(%s, more from %s)", formatKeyCount(*s.Count), cli.Printable([]byte(s.Next)))
	case s.Count != nil:
		return "(" + formatKeyCount(*s.Count) + ")"
	}
	return s.valueJSON.printable()
}

// needsExistingKey contains the operations that have no effect if the key does not exist.
var needsExistingKey = map[string]bool{"get": true, "del": true, "take": true, "expire": true}

// resultCell returns the RESULT column: why the operation had no effect, when the key expires, or "ok".
func (s *resultJSON) resultCell() string {
	switch {
	case s.leaseGone:
		return "lease ended"
	case !s.Succeeded:
		return "not as expected"
	case needsExistingKey[s.Op] && !s.Found:
		return "not found"
	case !s.Expires.IsZero():
		return "expires in " + max(time.Until(s.Expires), 0).Round(time.Second).String()
	}
	return "ok"
}

func (c *keyCommand) printResult(s resultJSON) error {
	s.Token = c.readToken().String()
	switch c.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, s)
	case cli.FormatRaw:
		return c.printRaw(s.bytes())
	}
	if s.Home != 0 {
		s.pathLabel = fmt.Sprintf("home %d", s.Home)
	}
	t := cli.NewTable(c.Env.Stdout, "KEY", "RESULT", "VALUE", "VERSION", "REPLICA", "PATH")
	t.AddRow(cli.Printable([]byte(s.Key)), s.resultCell(), s.valueCell(), s.Version, s.Replica,
		cmp.Or(s.pathLabel, pathName(s.Fast)))
	return t.Flush()
}

// printRaw writes bytes as they are.
func (c *keyCommand) printRaw(value []byte) error {
	if _, err := c.Env.Stdout.Write(value); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

func pathName(fast bool) string { return cli.Choose(fast, "fast", "slow") }
