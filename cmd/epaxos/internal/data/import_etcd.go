package data

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// A dump of etcd is a sequence of responses, or of their entries after jq has selected them. It can lack data in three
// ways: --limit omits keys, --count-only all keys, and --keys-only the values.
var (
	errEtcdLimit = errors.New(`etcd has further keys ("more"): run etcdctl without --limit, or append the next page ` +
		`to the file`)
	errEtcdCountOnly = errors.New("the response has a count, but no keys: run etcdctl without --count-only")
	errEtcdKeysOnly  = errors.New(`these keys have no values: run etcdctl without --keys-only. If they are really ` +
		`empty, say so with jq '.kvs[].value //= ""'`)
)

// etcdEntry is an element of "kvs" in a response.
type etcdEntry struct {
	Key            []byte     `json:"key"`
	Value          []byte     `json:"value"` // omitted if it is empty
	Lease          etcdNumber `json:"lease"`
	Version        etcdNumber `json:"version"`
	CreateRevision etcdNumber `json:"create_revision"`
	ModRevision    etcdNumber `json:"mod_revision"`
}

// etcdNumber is a number, which etcd's HTTP gateway puts in quotes. A lease may be rounded, as jq does it, too.
type etcdNumber float64

// UnmarshalJSON implements json.Unmarshaler.
func (n *etcdNumber) UnmarshalJSON(text []byte) error {
	number, err := strconv.ParseFloat(strings.Trim(string(text), `"`), 64)
	if err != nil && string(text) != "null" {
		return errors.New("must be a number")
	}
	*n = etcdNumber(number)
	return nil
}

// etcdObject is a response, or an entry outside of one.
type etcdObject struct {
	Header jsontext.Value `json:"header"`
	KVs    etcdEntries    `json:"kvs"`
	More   bool           `json:"more"`
	Count  etcdNumber     `json:"count"` // of the whole range, even with a limit
	etcdEntry
}

// etcdEntries passes on the entries of a response while it is being decoded, because they may not fit into memory.
type etcdEntries struct {
	dump           *etcdDump
	isSet          bool
	count          int
	repeatsLastKey bool  // whether the first one repeats the last key before it
	err            error // as it was, because package json wraps it
}

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (e *etcdEntries) UnmarshalJSONFrom(*jsontext.Decoder) error {
	e.isSet = true
	e.err = e.dump.reader.readEntries(func(entry *etcdEntry) error {
		e.repeatsLastKey = e.repeatsLastKey || e.count == 0 && string(entry.Key) == e.dump.lastKey
		e.count++
		return e.dump.add(entry)
	})
	return e.err
}

// etcdDump checks that a dump is complete while it passes on its entries.
type etcdDump struct {
	reader            *jsonReader
	lastKey           string
	needsNextPage     bool // whether the last response needs a next page
	remainingKeyCount int  // the count that this page must have

	// An empty value looks like one that --keys-only has omitted. So entries are held back until one of their range has a
	// value.
	hasValues        bool
	heldBackRecords  []record
	heldBackKeyBytes int
}

func readEtcd(r *jsonReader) error {
	d := &etcdDump{reader: r}
	if err := r.readToEnd(d.readNext); err != nil {
		return err
	} else if d.needsNextPage {
		return errEtcdLimit
	}
	return d.endRange()
}

func (d *etcdDump) readNext() error {
	if d.reader.decoder.PeekKind() == '[' {
		return cmp.Or(d.reader.readEntries(d.add), d.endRange())
	}
	o := etcdObject{KVs: etcdEntries{dump: d}}
	if err := json.UnmarshalDecode(d.reader.decoder, &o, json.RejectUnknownMembers(true)); err != nil {
		return cmp.Or(o.KVs.err, err)
	}
	d.reader.hasEntries, d.reader.bytesSinceLastEntry = true, 0
	count := int(o.Count)
	hasExpectedCount := count == d.remainingKeyCount || o.KVs.repeatsLastKey && count == d.remainingKeyCount+1
	switch {
	case o.Key != nil || o.Header == nil && !o.KVs.isSet && count == 0:
		return d.add(&o.etcdEntry)
	case !o.KVs.isSet && count > 0:
		return errEtcdCountOnly
	case d.needsNextPage && (count == 0 || !hasExpectedCount):
		return errEtcdLimit // this is another range
	}
	d.needsNextPage, d.remainingKeyCount = o.More, count-o.KVs.count
	if d.needsNextPage {
		return nil
	}
	return d.endRange()
}

func (d *etcdDump) add(e *etcdEntry) error {
	rec := record{key: string(e.Key), value: e.Value, leftOutReason: cli.Choose(e.Lease != 0, reasonLeased, "")}
	d.lastKey = rec.key
	d.heldBackRecords = append(d.heldBackRecords, rec)
	d.heldBackKeyBytes = d.heldBackKeyBytes + len(rec.key)
	d.hasValues = d.hasValues || e.Value != nil
	switch {
	case rec.key == "":
		return errNoKey
	case !d.hasValues && (len(d.heldBackRecords) > etcdPendingKeysMax || d.heldBackKeyBytes > importBytesInFlightMax):
		return errEtcdKeysOnly
	case !d.hasValues:
		return nil
	}
	for _, rec := range d.heldBackRecords {
		if err := d.reader.emitRecord(rec); err != nil {
			return err
		}
	}
	clear(d.heldBackRecords)
	d.heldBackRecords, d.heldBackKeyBytes = d.heldBackRecords[:0], 0
	return nil
}

func (d *etcdDump) endRange() error {
	d.hasValues = false
	if len(d.heldBackRecords) > 0 {
		return errEtcdKeysOnly
	}
	return nil
}
