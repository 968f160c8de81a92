package data

import (
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// epaxosEntry is a line of an export, or one that a person or a program has written.
type epaxosEntry struct {
	recordJSON
	TTL     *string `json:"ttl"`
	Version uint64  `json:"version"` // "epaxos range" prints it; the cluster assigns new ones
}

// readEpaxos reads JSON Lines, and checks that each export in them has both of its marks. Their order does not matter,
// because the lines may have been sorted.
func readEpaxos(r *jsonReader) error {
	unfinished := 0
	use := func(e *epaxosEntry) error {
		switch {
		case e.Text != nil && *e.Text == exportBeginMark:
			unfinished++
		case e.Text != nil && *e.Text == exportEndMark:
			unfinished--
		case e.Key == "" && e.Text != nil:
			return errors.New(`the field "key" is missing or empty; if a filter has changed the first and the last line of ` +
				`an export, remove them with jq 'select(.key != "")'`)
		default:
			return e.emit(r)
		}
		return nil
	}
	if err := r.readToEnd(func() error { return r.readEntries(use) }); err != nil || unfinished == 0 {
		return err
	}
	return fmt.Errorf("the export has failed or was cut, because its %s line is missing: export it again. To import only "+
		"a part on purpose, remove the line with an empty key", cli.Choose(unfinished > 0, "last", "first"))
}

func (e *epaxosEntry) emit(r *jsonReader) error {
	rec := record{key: string(e.Key), value: e.Data(), expires: e.Expires}
	switch {
	case e.CountSetFields() != 1:
		return errors.New(`it must have either "value" or "value_base64"`)
	case e.TTL == nil:
		return r.emitRecord(rec)
	case !e.Expires.IsZero():
		return errors.New(`it cannot have both "ttl" and "expires"`)
	}
	ttl := keyTTLFlag()
	if err := ttl.Set(*e.TTL); err != nil {
		return fmt.Errorf(`the field "ttl" %w`, err)
	}
	rec.expires, rec.ttl = time.Now().Add(ttl.TTL), ttl.TTL
	return r.emitRecord(rec)
}
