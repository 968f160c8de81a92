package kvjson

import (
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
)

// Fields lists the fields that one kind of request has, by their names in JSON. Both the checks and the OpenAPI
// document come from it.
type Fields struct{ Required, Optional []string }

// fields parses two lists of words.
func fields(required, optional string) Fields {
	return Fields{strings.Fields(required), strings.Fields(optional)}
}

// Has reports whether a field is required or optional.
func (f Fields) Has(name string) bool {
	return slices.Contains(f.Required, name) || slices.Contains(f.Optional, name)
}

// Check returns an error unless the fields that are set are among ours, and include the required ones. The error begins
// with the subject.
func (f Fields) Check(subject string, set iter.Seq2[string, reflect.Value]) error {
	missing := slices.Clone(f.Required)
	for name := range set {
		if !f.Has(name) {
			return fmt.Errorf("%s does not support %s: its fields are %s", subject, name,
				strings.Join(slices.Concat(f.Required, f.Optional), ", "))
		}
		missing = slices.DeleteFunc(missing, func(required string) bool { return required == name })
	}
	if len(missing) > 0 {
		return fmt.Errorf("%s requires %s, which is missing, empty or 0", subject, missing[0])
	}
	return nil
}

// Range is the keys with a prefix, or those before To. Either begins at From, if it is set.
type Range struct {
	Prefix *Key `json:"prefix,omitempty" doc:"Only the keys with this prefix. The empty prefix means all keys."`
	From   Key  `json:"from,omitempty" doc:"The first key, such as next of the previous page."`
	To     *Key `json:"to,omitempty" doc:"The first key after the range. With prefix, it needs reverse."`
}

// Span converts a valid range.
func (r *Range) Span() (span clients.Span) {
	if r.Prefix != nil {
		span = clients.Prefix(string(*r.Prefix))
	}
	if r.To != nil {
		span.End = string(*r.To)
	}
	span.From = max(span.From, string(r.From))
	return span
}

// Validate refuses a range whose fields are missing, or contradict each other.
func (r *Range) Validate() error {
	switch {
	case *r == Range{}:
		return errors.New(`a range requires prefix, from or to; the prefix "" means all keys`)
	case r.To != nil && r.Prefix != nil:
		return errors.New("use either prefix or to")
	case r.To != nil && *r.To <= r.From:
		return fmt.Errorf("no key is from %.40q and before %.40q: to must be greater than from", r.From, *r.To)
	case r.Prefix != nil && r.From != "" && !strings.HasPrefix(string(r.From), string(*r.Prefix)):
		return fmt.Errorf("from is %.40q, but must begin with the prefix %.40q", r.From, *r.Prefix)
	}
	return nil
}

// validateEndInPrefix replaces Validate for the later pages of a reverse range, which have both Prefix and To.
func (r *Range) validateEndInPrefix() error {
	whole := Range{Prefix: r.Prefix, From: r.From}
	if err := whole.Validate(); err != nil {
		return err
	}
	span, end := whole.Span(), string(*r.To)
	isAfterPrefix := span.End != "" && end > span.End
	if end <= span.From || isAfterPrefix {
		return fmt.Errorf("to is %.40q, but must begin with the prefix %.40q, and be greater than %.40q",
			end, *r.Prefix, span.From)
	}
	return nil
}

// isBounded reports whether the range has both a beginning and an end.
func (r *Range) isBounded() bool {
	return r.Prefix != nil && *r.Prefix != "" || r.From != "" && r.To != nil
}

// ErrInvalidLease is the cause of the error of ParseLease.
var ErrInvalidLease = errors.New("must be 32 hexadecimal digits, or - for none")

// ParseLease parses a lease ID in a transaction. "-" means no lease.
func ParseLease(text string) (clients.LeaseID, error) {
	if text == "-" {
		return clients.LeaseID{}, nil
	}
	id, err := clients.ParseLeaseID(text)
	if err != nil {
		return id, fmt.Errorf("lease %.40q: %w", text, ErrInvalidLease)
	}
	return id, nil
}
