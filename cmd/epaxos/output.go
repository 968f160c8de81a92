package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
)

// output is the standard output of a command. It remembers the first error.
type output struct {
	to  io.Writer
	mu  sync.Mutex
	err error
}

func (o *output) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil // a full device would return an error
	}
	n, err := o.to.Write(p)
	if err != nil {
		o.mu.Lock()
		o.err = cmp.Or(o.err, err)
		o.mu.Unlock()
	}
	return n, err
}

func (o *output) failed() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// text is a value in JSON. It is a string if it is valid UTF-8. Otherwise, base64 is used in a different field, so that
// no byte is changed.
type text struct {
	Text  *string `json:"value,omitempty"`
	Bytes []byte  `json:"value_base64,omitempty"`
}

func textOf(b []byte) text {
	if utf8.Valid(b) {
		return text{Text: new(string(b))}
	}
	return text{Bytes: b}
}

// keyText is a key in JSON. It is a string if it is valid UTF-8, and {"base64": "…"} otherwise, so that two keys never
// look the same.
type keyText string

// MarshalJSON implements json.Marshaler.
func (k keyText) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(k)) {
		return json.Marshal(string(k))
	}
	return json.Marshal(map[string][]byte{"base64": []byte(k)})
}

// shown is the result of one operation, as JSON.
type shown struct {
	Op        string  `json:"op,omitempty"`
	Key       keyText `json:"key,omitempty"`
	Succeeded bool    `json:"succeeded"`
	Found     bool    `json:"found"`
	text
	Omitted bool             `json:"omitted,omitempty"` // the value did not fit into the response
	Version uint64           `json:"version"`
	Lease   string           `json:"lease,omitempty"` // to which the key is attached
	Expires time.Time        `json:"expires,omitzero"`
	Pairs   []shownPair      `json:"pairs,omitempty"` // of a range
	Count   *int             `json:"count,omitempty"`
	Next    keyText          `json:"next,omitempty"` // first key of the next page
	Replica epaxos.ReplicaID `json:"replica,omitempty"`
	Fast    bool             `json:"fast"`
	Home    epaxos.ReplicaID `json:"home,omitempty"`
	AgeMS   *float64         `json:"age_ms,omitempty"` // maximum age of a stale read, if known
	Token   string           `json:"token,omitempty"`  // read token, for later session reads

	path      string // instead of fast or slow
	leaseGone bool
}

// shownPair is one key of a range, as JSON.
type shownPair struct {
	Key keyText `json:"key"`
	text
	Version uint64 `json:"version"`
}

func shownPairs(pairs []clients.Pair) []shownPair {
	all := make([]shownPair, len(pairs))
	for i, p := range pairs {
		all[i] = shownPair{Key: keyText(p.Key), Version: p.Version}
		if p.Value != nil {
			all[i].text = textOf(p.Value)
		}
	}
	return all
}

func shownOf(op, key string, r clients.Result) shown {
	s := shown{
		Op: op, Key: keyText(key), Succeeded: r.Succeeded, Found: r.Found, Omitted: r.Omitted, Version: r.Version,
		Replica: r.Replica, Fast: r.Fast, Home: r.Home,
	}
	if !r.Lease.IsZero() {
		s.Lease = r.Lease.String()
	}
	if op == "get" {
		s.Expires = r.Expires.UTC()
	}
	s.leaseGone = r.LeaseGone
	if stepKinds[op].ranged {
		s.Pairs, s.Count, s.Next = shownPairs(r.Page.Pairs), &r.Page.Count, keyText(r.Page.Next)
		return s
	}
	if r.Value != nil || showsValue[op] && r.Found && !r.Omitted {
		s.text = textOf(r.Value)
	}
	return s
}

// showsValue contains the operations that return the value of an existing key, which may be empty.
var showsValue = map[string]bool{"get": true, "swap": true, "take": true}

// value returns the table cell for the value.
func (s *shown) value() string {
	switch {
	case s.Omitted:
		return "(too large)"
	case s.Count != nil && s.Next != "":
		return fmt.Sprintf("(%s, more from %s)", counted(*s.Count), printable([]byte(s.Next)))
	case s.Count != nil:
		return "(" + counted(*s.Count) + ")"
	}
	return s.text.printable()
}

func (t *text) printable() string {
	switch {
	case t.Text != nil:
		return printable([]byte(*t.Text))
	case t.Bytes != nil:
		return printable(t.Bytes)
	}
	return "-"
}

// missing contains the operations that have no effect if the key does not exist.
var missing = map[string]bool{"get": true, "del": true, "take": true, "expire": true}

// outcome returns the table cell for the result.
func (s *shown) outcome() string {
	switch {
	case s.leaseGone:
		return "lease ended"
	case !s.Succeeded:
		return "not as expected"
	case missing[s.Op] && !s.Found:
		return "not found"
	case !s.Expires.IsZero():
		return "expires in " + max(time.Until(s.Expires), 0).Round(time.Second).String()
	}
	return "ok"
}

func (c *connection) show(s shown) error {
	if c.seen != nil {
		s.Token = c.seen().String()
	}
	switch c.output {
	case formJSON:
		return printJSON(c.sh.out, s)
	case formRaw:
		return c.showRaw(s.bytes())
	}
	if s.Home != 0 {
		s.path = fmt.Sprintf("home %d", s.Home)
	}
	t := newTable(c.sh.out, "KEY", "RESULT", "VALUE", "VERSION", "REPLICA", "PATH")
	t.row(printable([]byte(s.Key)), s.outcome(), s.value(), s.Version, s.Replica, cmp.Or(s.path, path(s.Fast)))
	return t.flush()
}

// showRaw writes bytes as they are.
func (c *connection) showRaw(value []byte) error {
	if _, err := c.sh.out.Write(value); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

func path(fast bool) string { return keyword(fast, "fast", "slow") }

// printable returns bytes as text that is safe to print on a terminal. Plain text isn't changed, and other text is
// converted to a quoted Go string. Different bytes never look the same.
func printable(b []byte) string {
	s := string(b)
	plain := s != "" && utf8.ValidString(s) && !strings.HasPrefix(s, `"`) && s != "-" &&
		s == strings.TrimSpace(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) })
	if plain {
		return s
	}
	return strconv.Quote(s)
}

func printJSON(out io.Writer, value any) error {
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(value); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

// table writes aligned columns.
type table struct{ w *tabwriter.Writer }

func newTable(out io.Writer, head ...string) table {
	t := table{tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)}
	cells := make([]any, len(head))
	for i, name := range head {
		cells[i] = name
	}
	t.row(cells...)
	return t
}

func (t table) row(cells ...any) {
	for i, cell := range cells {
		if i > 0 {
			fmt.Fprint(t.w, "\t")
		}
		fmt.Fprint(t.w, cell)
	}
	fmt.Fprintln(t.w)
}

func (t table) flush() error {
	if err := t.w.Flush(); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}
