package wire

import (
	"bytes"
	"math"
)

const (
	resultFields   = 6
	resultMinBytes = 1 + resultFields
	rangedFields   = resultFields + 3 // with pairs, count and next
	leasedFields   = rangedFields + 2 // with a lease and an expiry
	pairFields     = 3
	pairMinBytes   = 1 + pairFields
)

// AppendResult appends the result of an operation. The last fields are omitted if they are not needed.
func AppendResult(dst []byte, r *Result) []byte {
	e := newEncoder(dst)
	e.result(r)
	return e.finish()
}

// DecodeResult decodes the output of AppendResult. Values share one copy of b.
func DecodeResult(b []byte) (Result, error) {
	return decode("Result", bytes.Clone(b), func(d *decoder) Result { return d.result(true) })
}

func (e *encoder) result(r *Result) {
	ranged := len(r.Pairs) > 0 || r.Count > 0 || r.Next != nil
	switch {
	case !r.Lease.IsZero() || r.Expires != 0:
		ranged = true
		e.array(leasedFields)
	case ranged:
		e.array(rangedFields)
	default:
		e.array(resultFields)
	}
	e.uint(uint64(r.Status))
	e.bool(r.Found)
	e.bytes(r.Value)
	e.uint(r.Version)
	e.bool(r.Succeeded)
	e.array(len(r.Results))
	for i := range r.Results {
		e.result(&r.Results[i])
	}
	if !ranged {
		return
	}
	e.array(len(r.Pairs))
	for i := range r.Pairs {
		e.array(pairFields)
		e.bytes(r.Pairs[i].Key)
		e.bytes(r.Pairs[i].Value)
		e.uint(r.Pairs[i].Version)
	}
	e.uint(r.Count)
	e.bytes(r.Next)
	if !r.Lease.IsZero() || r.Expires != 0 {
		e.sessionID(&r.Lease)
		e.uint(r.Expires)
	}
}

// result decodes a result. Only a transaction contains other results.
func (d *decoder) result(txn bool) Result {
	extra := d.minFields("result", resultFields)
	r := Result{
		Status:    OpStatus(d.uint("status", uint64(OpOK), uint64(statusLast))),
		Found:     d.bool("found"),
		Value:     d.bytesNoCopy("value", ValueMax),
		Version:   d.uint64("version"),
		Succeeded: d.bool("succeeded"),
	}
	nested := OpsMax
	if !txn {
		nested = 0
	}
	if n := d.array("results", resultMinBytes, nested); n > 0 {
		r.Results = make([]Result, 0, n)
		for i := 0; i < n && d.ok(); i++ {
			r.Results = append(r.Results, d.result(false))
		}
	}
	if extra >= rangedFields-resultFields {
		extra -= rangedFields - resultFields
		r.Pairs, r.Count, r.Next = d.pairs(), d.uint64("count"), d.bytesNoCopy("next", KeyMax)
		if extra > 0 {
			extra--
			r.Lease = d.sessionIDOrNone("lease")
		}
		if extra > 0 {
			extra--
			r.Expires = d.uint("expires", 0, math.MaxInt64)
		}
	}
	d.skip(extra)
	return r
}

func (d *decoder) pairs() []Pair {
	n := d.array("pairs", pairMinBytes, ScanMax)
	if n == 0 {
		return nil
	}
	pairs := make([]Pair, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		extra := d.minFields("pair", pairFields)
		pairs = append(pairs, Pair{
			Key: d.bytesNoCopy("pair key", KeyMax), Value: d.bytesNoCopy("pair value", ValueMax), Version: d.uint64("pair version"),
		})
		d.skip(extra)
	}
	return pairs
}
