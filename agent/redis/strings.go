package redis

import (
	"slices"

	"github.com/epaxos/epaxos/clients"
)

const (
	valueBytesMax = 1 << 20
	errLength     = failure("ERR string exceeds maximum allowed size (1 MiB)")
	errBitOffset  = failure("ERR bit offset is not an integer or out of range")
)

func valueOf(result clients.Result) reply {
	switch {
	case result.Omitted:
		return errOmitted
	case result.Found:
		return result.Value
	default:
		return nil
	}
}

// inspect returns a step that computes its reply from the value of a key. A missing key is empty.
func inspect(key string, answer func(value []byte) reply) step {
	return single(op{kind: opGet, key: key, fetch: true}, func(result clients.Result) reply {
		if result.Omitted {
			return errOmitted
		}
		return answer(result.Value)
	})
}

func get(r request) step { return single(op{kind: opGet, key: r.key(1), fetch: true}, valueOf) }

func getDel(r request) step { return single(op{kind: opDelete, key: r.key(1), fetch: true}, valueOf) }

func getSet(r request) step {
	return single(op{kind: opPut, key: r.key(1), value: []byte(r.args[2]), fetch: true}, valueOf)
}

func set(r request) step {
	o := op{kind: opPut, key: r.key(1), value: []byte(r.args[2])}
	timeOption, timeIndex := "", 0
	for i := 3; i < len(r.args); i++ {
		word := r.word(i)
		_, timed := units[word]
		switch {
		case word == "nx" && o.kind != opPutIfPresent:
			o.kind = opPutIfAbsent
		case word == "xx" && o.kind != opPutIfAbsent:
			o.kind = opPutIfPresent
		case word == "get":
			o.fetch = true
		case word == "keepttl" && timeOption == "":
			o.expiry = keepExpiry
		case timed && i+1 < len(r.args) && !o.expiry.keep && (timeOption == "" || timeOption == word):
			i++
			timeOption, timeIndex = word, i
		default:
			return fail(errSyntax)
		}
	}
	if timeOption != "" {
		var err error
		if o.expiry, err = r.expiry(timeIndex, units[timeOption], 1); err != nil {
			return fail(err)
		}
	}
	answer := func(result clients.Result) reply {
		created := o.kind == opPutIfAbsent && result.Succeeded
		switch {
		case o.fetch && !created:
			return valueOf(result)
		case !o.fetch && result.Succeeded:
			return statusOK
		default:
			return nil
		}
	}
	if o.expiry.change(o.key).kind != opDelete {
		return single(o, answer)
	}
	return computed(func(v *view) reply { // the expiry is in the past
		result := v.apply(o)
		if result.Succeeded {
			v.delete(o.key)
		}
		return answer(result)
	}, o.key)
}

func setNX(r request) step {
	o := op{kind: opPutIfAbsent, key: r.key(1), value: []byte(r.args[2])}
	return single(o, func(result clients.Result) reply { return flag(result.Succeeded) })
}

func setEx(u unit) func(request) step {
	return func(r request) step {
		x, err := r.expiry(2, u, 1)
		if err != nil {
			return fail(err)
		}
		o := op{kind: opPut, key: r.key(1), value: []byte(r.args[3]), expiry: x}
		return single(o, func(clients.Result) reply { return statusOK })
	}
}

func getEx(r request) step {
	if len(r.args) == 2 {
		return get(r)
	}
	var x expiry
	if u, timed := units[r.word(2)]; timed && len(r.args) == 4 {
		var err error
		if x, err = r.expiry(3, u, 1); err != nil {
			return fail(err)
		}
	} else if r.word(2) != "persist" || len(r.args) != 3 {
		return fail(errSyntax)
	}
	o := x.change(r.key(1))
	if o.kind == opDelete {
		return getDel(r)
	}
	ops := []op{o, {kind: opGet, key: o.key, fetch: true}}
	return direct(ops, func(results []clients.Result) reply { return ifChanged(results[0], valueOf(results[1])) })
}

func mget(r request) step {
	steps := make([]step, len(r.args)-1)
	for i := range steps {
		steps[i] = single(op{kind: opGet, key: r.key(i + 1), fetch: true}, valueOf)
	}
	return sequence(steps)
}

func mset(r request) step {
	if len(r.args)%2 == 0 {
		return fail(errArity(r.name))
	}
	var ops []op
	for i := 1; i < len(r.args); i += 2 {
		ops = append(ops, op{kind: opPut, key: r.key(i), value: []byte(r.args[i+1])})
	}
	return direct(ops, func([]clients.Result) reply { return statusOK })
}

func msetNX(r request) step {
	if len(r.args)%2 == 0 {
		return fail(errArity(r.name))
	}
	puts := mset(r)
	return computed(func(v *view) reply {
		if slices.ContainsFunc(puts.keys, func(key string) bool { return v.get(key).found }) {
			return int64(0)
		}
		v.run(puts)
		return int64(1)
	}, puts.keys...)
}

func strlen(r request) step {
	return inspect(r.key(1), func(value []byte) reply { return int64(len(value)) })
}

func getRange(r request) step {
	start, startOK := parseInt(r.args[2])
	end, endOK := parseInt(r.args[3])
	if !startOK || !endOK {
		return fail(errInteger)
	}
	return inspect(r.key(1), func(value []byte) reply {
		length := int64(len(value))
		index := func(i int64) int64 { return max(i+length*flag(i < 0), 0) }
		first, last := index(start), min(index(end), length-1)
		if first > last || start < 0 && end < start {
			return ""
		}
		return value[first : last+1]
	})
}

// overwrite replaces a part of a value, which is padded with zeros if necessary. It replies with the new length.
func overwrite(v *view, key string, offset int64, part string) reply {
	if offset > int64(valueBytesMax-len(part)) {
		return errLength
	}
	old := v.get(key).value
	value := make([]byte, max(len(old), int(offset)+len(part)))
	copy(value, old)
	copy(value[offset:], part)
	v.put(key, value, keepExpiry)
	return int64(len(value))
}

func appendValue(r request) step {
	key := r.key(1)
	return computed(func(v *view) reply { return overwrite(v, key, int64(len(v.get(key).value)), r.args[2]) }, key)
}

func setRange(r request) step {
	offset, ok := parseInt(r.args[2])
	switch {
	case !ok:
		return fail(errInteger)
	case offset < 0:
		return fail(failure("ERR offset is out of range"))
	case r.args[3] == "":
		return strlen(r)
	}
	key := r.key(1)
	return computed(func(v *view) reply { return overwrite(v, key, offset, r.args[3]) }, key)
}

// locateBit returns the byte that contains a bit, and the bit's mask.
func locateBit(value []byte, offset int64) (b, mask byte) {
	if offset/8 < int64(len(value)) {
		b = value[offset/8]
	}
	return b, 0x80 >> (offset % 8)
}

func getBit(r request) step {
	offset, ok := parseInt(r.args[2])
	if !ok || offset < 0 || offset >= 1<<32 {
		return fail(errBitOffset)
	}
	return inspect(r.key(1), func(value []byte) reply {
		b, mask := locateBit(value, offset)
		return flag(b&mask != 0)
	})
}

func setBit(r request) step {
	offset, ok := parseInt(r.args[2])
	if !ok || offset < 0 || offset/8 >= valueBytesMax {
		return fail(errBitOffset)
	}
	if r.args[3] != "0" && r.args[3] != "1" {
		return fail(failure("ERR bit is not an integer or out of range"))
	}
	key := r.key(1)
	return computed(func(v *view) reply {
		old, mask := locateBit(v.get(key).value, offset)
		b := old &^ mask
		if r.args[3] == "1" {
			b |= mask
		}
		overwrite(v, key, offset/8, string([]byte{b}))
		return flag(old&mask != 0)
	}, key)
}
