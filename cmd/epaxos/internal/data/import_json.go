package data

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// importFormat reads all records of a file.
type importFormat func(*jsonReader) error

var importFormats = map[string]importFormat{"epaxos": readEpaxos, "etcd": readEtcd, "consul": readConsul}

// jsonSource returns the records of a file. Its errors name the line.
func jsonSource(name string, in io.Reader, format importFormat) source {
	return func(_ context.Context, emit func(record) error) error {
		r := &jsonReader{in: cli.Text(in), emit: emit}
		r.decoder = jsontext.NewDecoder(r)
		err := format(r)
		if err == nil {
			return nil
		}
		if err = explainJSONError(err); r.records == 0 {
			err = fmt.Errorf("%w; is it the format that --format names?", err)
		}
		return fmt.Errorf("%s, line %d: %w", name, r.line(), err)
	}
}

// explainJSONError omits the Go types and byte offsets from an error of package json.
func explainJSONError(err error) error {
	if wrong, ok := errors.AsType[*json.SemanticError](err); ok {
		field := wrong.JSONPointer.LastToken()
		switch {
		case errors.Is(err, json.ErrUnknownName):
			return fmt.Errorf("unknown field %.40q", field)
		case field == "":
			return errors.New("this is not a JSON object")
		case field == "expires":
			return errors.New(`the field "expires" must be a time in RFC 3339, such as "2030-01-02T15:04:05Z"`)
		case wrong.Err == nil:
			return fmt.Errorf("the field %q has the wrong type; keys and values are strings, in quotes", field)
		}
		return fmt.Errorf("the field %q: %w", field, wrong.Err)
	}
	if errors.Is(err, errEntryTooLong) {
		return errEntryTooLong
	}
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		return errors.New("the input ends too early")
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return fmt.Errorf("invalid JSON: %w", syntax.Err)
	}
	return err
}

// jsonReader reads a file of any size, one record at a time.
type jsonReader struct {
	in      io.Reader
	decoder *jsontext.Decoder // reads from this jsonReader
	emit    func(record) error

	records           int            // how many it has emitted
	current           jsontext.Value // the record that is being decoded, or nil
	newlines, pending int            // newlines that the decoder has read, and bytes since the last value
}

var errEntryTooLong = fmt.Errorf("an entry is longer than %d bytes", recordBytesMax)

// Read implements io.Reader for the decoder, which would buffer a value of any size.
func (r *jsonReader) Read(p []byte) (int, error) {
	if r.pending > recordBytesMax {
		return 0, errEntryTooLong
	}
	n, err := r.in.Read(p[:min(len(p), 64<<10)])
	r.newlines, r.pending = r.newlines+bytes.Count(p[:n], []byte("\n")), r.pending+n
	return n, err
}

// line returns the line at which the current record begins, or else the next one.
func (r *jsonReader) line() int {
	rest := r.decoder.UnreadBuffer()
	if r.current == nil {
		rest = bytes.TrimLeft(rest, ", \t\r\n")
	}
	return 1 + r.newlines - bytes.Count(rest, []byte("\n")) - bytes.Count(r.current, []byte("\n"))
}

// entry is a key in one of the formats.
type entry interface{ record() (record, error) }

// readEntry reads and emits the next entry. It returns io.EOF at the end of the file.
func readEntry[E entry](r *jsonReader) (err error) {
	if r.current, err = r.decoder.ReadValue(); err != nil {
		return err
	}
	var e E
	if err := json.Unmarshal(r.current, &e, json.RejectUnknownMembers(true)); err != nil {
		return err
	}
	rec, err := e.record()
	switch {
	case err != nil:
		return err
	case rec.key == "":
		return errors.New(`the field "key" is missing or empty`)
	}
	r.records, r.current, r.pending = r.records+1, nil, 0
	return r.emit(rec)
}

// readEntries reads an array of entries.
func readEntries[E entry](r *jsonReader) error {
	return r.readEach('[', ']', func() error { return readEntry[E](r) })
}

// readEach reads an array or an object, and calls read for each of its elements.
func (r *jsonReader) readEach(begin, end jsontext.Kind, read func() error) error {
	token, err := r.decoder.ReadToken()
	if err == nil && token.Kind() != begin {
		err = fmt.Errorf("expected %v", begin)
	}
	for err == nil && r.decoder.PeekKind() != end {
		err = read()
	}
	if err == nil {
		_, err = r.decoder.ReadToken()
	}
	return err
}

// readToEnd calls read until nothing is left, because several outputs may have been concatenated.
func (r *jsonReader) readToEnd(read func() error) error {
	for {
		if r.decoder.PeekKind() == 0 { // the end, or an error
			if _, err := r.decoder.ReadToken(); !errors.Is(err, io.EOF) {
				return err
			}
			return nil
		}
		if err := read(); err != nil {
			return err
		}
	}
}

// epaxosEntry is a line of an export, or one that a person or a program has written.
type epaxosEntry struct {
	recordJSON
	TTL     string `json:"ttl"`
	Version uint64 `json:"version"` // "epaxos range" prints it; the cluster assigns new ones
}

func readEpaxos(r *jsonReader) error {
	return r.readToEnd(func() error {
		if r.decoder.PeekKind() == '[' {
			return readEntries[epaxosEntry](r)
		}
		return readEntry[epaxosEntry](r)
	})
}

func (e epaxosEntry) record() (record, error) {
	r := record{key: string(e.Key), value: e.Data(), expires: e.Expires}
	if e.FieldsSet() != 1 {
		return r, errors.New(`it must have either "value" or "value_base64"`)
	}
	if e.TTL == "" {
		return r, nil
	}
	ttl := keyTTLFlag()
	if err := ttl.Set(e.TTL); err != nil {
		return r, fmt.Errorf(`the field "ttl" %w`, err)
	}
	if r.expires = time.Now().Add(ttl.TTL); !e.Expires.IsZero() {
		return r, errors.New(`it cannot have both "ttl" and "expires"`)
	}
	return r, nil
}

// etcdEntry is an element of "kvs" in a response of etcd. Empty values are omitted.
type etcdEntry struct {
	Key            []byte `json:"key"`
	Value          []byte `json:"value"`
	Lease          int64  `json:"lease"`
	Version        int64  `json:"version"`
	CreateRevision int64  `json:"create_revision"`
	ModRevision    int64  `json:"mod_revision"`
}

func (e etcdEntry) record() (record, error) {
	return record{key: string(e.Key), value: e.Value, leftOut: cli.Choose(e.Lease != 0, reasonLeased, "")}, nil
}

func readEtcd(r *jsonReader) error {
	var more bool // whether the last response says that etcd has further keys
	readField := func() error {
		name, err := r.decoder.ReadToken()
		if err != nil {
			return err
		}
		switch name.String() {
		case "kvs":
			return readEntries[etcdEntry](r)
		case "more":
			return json.UnmarshalDecode(r.decoder, &more)
		case "header", "count":
			return r.decoder.SkipValue()
		}
		return fmt.Errorf("unknown field %.40q", name.String())
	}
	readResponse := func() error {
		more, r.pending = false, 0
		return r.readEach('{', '}', readField)
	}
	if err := readResponse(); err != nil { // an empty input means that etcdctl has failed
		return err
	}
	err := r.readToEnd(readResponse)
	if more {
		err = cmp.Or(err, errors.New("etcd has further keys: run etcdctl without --limit, or import the next page"))
	}
	return err
}

// consulEntry is an element of the output of "consul kv export".
type consulEntry struct {
	Key   string `json:"key"`
	Flags uint64 `json:"flags"`
	Value []byte `json:"value"`
}

func (e consulEntry) record() (record, error) {
	if e.Value == nil {
		return record{}, errors.New(`the field "value" is missing`)
	}
	return record{key: e.Key, value: consul.StoredValue(e.Value, e.Flags)}, nil
}

func readConsul(r *jsonReader) error {
	readExport := func() error { return readEntries[consulEntry](r) }
	if err := readExport(); err != nil { // an empty input means that consul has failed
		return err
	}
	return r.readToEnd(readExport)
}
