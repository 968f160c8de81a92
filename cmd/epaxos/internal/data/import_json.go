package data

import (
	"bytes"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// importFormat reads all records of a file.
type importFormat func(*jsonReader) error

var importFormats = map[string]importFormat{"epaxos": readEpaxos, "etcd": readEtcd, "consul": readConsul}

// jsonSource returns the records of a file. Its errors name the line.
func jsonSource(name string, in io.Reader, format importFormat) recordSource {
	return func(_ context.Context, emit func(record) error) error {
		r := &jsonReader{in: cli.DecodeByBOM(in), emit: emit}
		r.decoder = jsontext.NewDecoder(r)
		err := format(r)
		if err == nil {
			return nil
		}
		err = explainJSONError(err)
		if !r.hasEntries && !errors.Is(err, errEmptyInput) {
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

	hasEntries                        bool           // whether it has read a valid entry
	currentRecord                     jsontext.Value // the record that is being decoded, or nil
	newlineCount, bytesSinceLastEntry int            // newlines that the decoder has read, and bytes since the last value
}

var errEntryTooLong = fmt.Errorf("an entry is longer than %d bytes", recordBytesMax)

// Read implements io.Reader for the decoder, which would buffer a value of any size.
func (r *jsonReader) Read(p []byte) (int, error) {
	if r.bytesSinceLastEntry > recordBytesMax {
		return 0, errEntryTooLong
	}
	n, err := r.in.Read(p[:min(len(p), 64<<10)])
	r.newlineCount, r.bytesSinceLastEntry = r.newlineCount+bytes.Count(p[:n], []byte("\n")), r.bytesSinceLastEntry+n
	return n, err
}

// line returns the line at which the current record begins, or else the next one.
func (r *jsonReader) line() int {
	rest := r.decoder.UnreadBuffer()
	if r.currentRecord == nil {
		rest = bytes.TrimLeft(rest, ", \t\r\n")
	}
	return 1 + r.newlineCount - bytes.Count(rest, []byte("\n")) - bytes.Count(r.currentRecord, []byte("\n"))
}

var errNoKey = errors.New(`the field "key" is missing or empty`)

func (r *jsonReader) emitRecord(rec record) error {
	if rec.key == "" {
		return errNoKey
	}
	return r.emit(rec)
}

// readEntry reads the next entry, and passes it to use.
func (r *jsonReader) readEntry[E any](use func(*E) error) (err error) {
	if r.currentRecord, err = r.decoder.ReadValue(); err != nil {
		return err
	}
	var e E
	if err := json.Unmarshal(r.currentRecord, &e, json.RejectUnknownMembers(true)); err != nil {
		return err
	}
	if err := use(&e); err != nil {
		return err
	}
	r.hasEntries = true
	r.currentRecord = nil
	r.bytesSinceLastEntry = 0
	return nil
}

// readEntries reads an array of entries, or a single one.
func (r *jsonReader) readEntries[E any](use func(*E) error) error {
	if r.decoder.PeekKind() != '[' {
		return r.readEntry(use)
	}
	_, err := r.decoder.ReadToken()
	for err == nil && r.decoder.PeekKind() != ']' {
		err = r.readEntry(use)
	}
	if err == nil {
		_, err = r.decoder.ReadToken()
	}
	return err
}

var errEmptyInput = errors.New("the input is empty, so the program that should write it may have failed")

// readToEnd calls read until nothing is left, because several outputs may have been concatenated.
func (r *jsonReader) readToEnd(read func() error) error {
	atEnd := errEmptyInput
	for ; r.decoder.PeekKind() != 0; atEnd = nil { // 0 is the end, or an error
		if err := read(); err != nil {
			return err
		}
	}
	if _, err := r.decoder.ReadToken(); !errors.Is(err, io.EOF) {
		return err
	}
	return atEnd
}
