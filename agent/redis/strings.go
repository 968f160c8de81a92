package redis

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/clients"
)

const (
	errValueTooLong = respError("ERR string exceeds maximum allowed size (1 MiB)")
	errBitOffset    = respError("ERR bit offset is not an integer or out of range")
)

func valueOf(result clients.Result) reply {
	if !result.Found {
		return nil
	}
	return result.Value
}

// readValueInvocation returns an invocation that computes its reply from the value of a key. A missing key is empty.
func readValueInvocation(key string, makeReply func(value []byte) reply) invocation {
	return singleOpInvocation(op{kind: opGet, key: key, needsOldValue: true}, func(result clients.Result) reply {
		return makeReply(result.Value)
	})
}

func get(r request) invocation {
	return singleOpInvocation(op{kind: opGet, key: r.clusterKeyOfArg(1), needsOldValue: true}, valueOf)
}

func getDel(r request) invocation {
	return singleOpInvocation(op{kind: opDelete, key: r.clusterKeyOfArg(1), needsOldValue: true}, valueOf)
}

func getSet(r request) invocation {
	put := op{kind: opPut, key: r.clusterKeyOfArg(1), value: []byte(r.args[2]), needsOldValue: true}
	return singleOpInvocation(put, valueOf)
}

func set(r request) invocation {
	o := op{kind: opPut, key: r.clusterKeyOfArg(1), value: []byte(r.args[2])}
	timeOption, timeIndex := "", 0
	for i := 3; i < len(r.args); i++ {
		word := r.lowerArg(i)
		_, timed := timeUnits[word]
		switch {
		case word == "nx" && o.kind != opPutIfPresent:
			o.kind = opPutIfAbsent
		case word == "xx" && o.kind != opPutIfAbsent:
			o.kind = opPutIfPresent
		case word == "get":
			o.needsOldValue = true
		case word == "keepttl" && timeOption == "":
			o.expiry = keepExpiry
		case timed && i+1 < len(r.args) && !o.expiry.keepsExisting && (timeOption == "" || timeOption == word):
			i++
			timeOption, timeIndex = word, i
		default:
			return errorInvocation(errSyntax)
		}
	}
	if timeOption != "" {
		var err error
		if o.expiry, err = r.parseExpiry(timeIndex, timeUnits[timeOption], 1); err != nil {
			return errorInvocation(err)
		}
		o.expiry.isLock = o.kind == opPutIfAbsent
	}
	makeReply := func(result clients.Result) reply {
		created := o.kind == opPutIfAbsent && result.Succeeded
		switch {
		case o.needsOldValue && !created:
			return valueOf(result)
		case !o.needsOldValue && result.Succeeded:
			return statusOK
		default:
			return nil
		}
	}
	if o.expiry.updateOp(o.key).kind != opDelete {
		return singleOpInvocation(o, makeReply)
	}
	return viewInvocation(func(v *view) reply { // the expiry is in the past
		result := v.apply(o)
		if result.Succeeded {
			v.delete(o.key)
		}
		return makeReply(result)
	}, o.key)
}

func setNX(r request) invocation {
	o := op{kind: opPutIfAbsent, key: r.clusterKeyOfArg(1), value: []byte(r.args[2])}
	return singleOpInvocation(o, func(result clients.Result) reply { return boolToInt(result.Succeeded) })
}

func setEx(u timeUnit) func(request) invocation {
	return func(r request) invocation {
		x, err := r.parseExpiry(2, u, 1)
		if err != nil {
			return errorInvocation(err)
		}
		o := op{kind: opPut, key: r.clusterKeyOfArg(1), value: []byte(r.args[3]), expiry: x}
		return singleOpInvocation(o, func(clients.Result) reply { return statusOK })
	}
}

func getEx(r request) invocation {
	if len(r.args) == 2 {
		return get(r)
	}
	var x expiry
	if u, timed := timeUnits[r.lowerArg(2)]; timed && len(r.args) == 4 {
		var err error
		if x, err = r.parseExpiry(3, u, 1); err != nil {
			return errorInvocation(err)
		}
	} else if r.lowerArg(2) != "persist" || len(r.args) != 3 {
		return errorInvocation(errSyntax)
	}
	o := x.updateOp(r.clusterKeyOfArg(1))
	if o.kind == opDelete {
		return getDel(r)
	}
	ops := []op{o, {kind: opGet, key: o.key, needsOldValue: true}}
	return opsInvocation(ops, func(results []clients.Result) reply { return valueOf(results[1]) })
}

func mget(r request) invocation {
	ops := make([]op, len(r.args)-1)
	for i := range ops {
		ops[i] = op{kind: opGet, key: r.clusterKeyOfArg(i + 1), needsOldValue: true}
	}
	return opsInvocation(ops, func(results []clients.Result) reply {
		values := make([]reply, len(results))
		for i, result := range results {
			values[i] = valueOf(result)
		}
		return values
	})
}

func mset(r request) invocation {
	if len(r.args)%2 == 0 {
		return errorInvocation(errArity(r.name))
	}
	var ops []op
	for i := 1; i < len(r.args); i += 2 {
		ops = append(ops, op{kind: opPut, key: r.clusterKeyOfArg(i), value: []byte(r.args[i+1])})
	}
	return opsInvocation(ops, func([]clients.Result) reply { return statusOK })
}

func msetNX(r request) invocation {
	if len(r.args)%2 == 0 {
		return errorInvocation(errArity(r.name))
	}
	puts := mset(r)
	return viewInvocation(func(v *view) reply {
		if slices.ContainsFunc(puts.keys, func(key string) bool { return v.getMetadata(key).found }) {
			return int64(0)
		}
		v.runInvocation(puts)
		return int64(1)
	}, puts.keys...)
}

func strlen(r request) invocation {
	return readValueInvocation(r.clusterKeyOfArg(1), func(value []byte) reply { return int64(len(value)) })
}

func getRange(r request) invocation {
	start, startOK := parseInt(r.args[2])
	end, endOK := parseInt(r.args[3])
	if !startOK || !endOK {
		return errorInvocation(errNotInteger)
	}
	return readValueInvocation(r.clusterKeyOfArg(1), func(value []byte) reply {
		length := int64(len(value))
		index := func(i int64) int64 { return max(i+length*boolToInt(i < 0), 0) }
		first, last := index(start), min(index(end), length-1)
		if first > last || start < 0 && end < start {
			return ""
		}
		part := value[first : last+1]
		if len(part) < len(value)/2 {
			return bytes.Clone(part) // the reply must not keep much more than its length
		}
		return part
	})
}

// overwrite replaces a part of a value, which is padded with zeros if necessary. It replies with the new length.
func overwrite(v *view, key string, offset int64, part string) reply {
	if offset > int64(valueBytesMax-len(part)) {
		return errValueTooLong
	}
	old := v.get(key).value
	value := make([]byte, max(len(old), int(offset)+len(part)))
	copy(value, old)
	copy(value[offset:], part)
	v.put(key, value, keepExpiry)
	return int64(len(value))
}

func appendValue(r request) invocation {
	key := r.clusterKeyOfArg(1)
	return viewInvocation(func(v *view) reply { return overwrite(v, key, int64(len(v.get(key).value)), r.args[2]) }, key)
}

func setRange(r request) invocation {
	offset, ok := parseInt(r.args[2])
	switch {
	case !ok:
		return errorInvocation(errNotInteger)
	case offset < 0:
		return errorInvocation(respError("ERR offset is out of range"))
	case r.args[3] == "":
		return strlen(r)
	}
	key := r.clusterKeyOfArg(1)
	return viewInvocation(func(v *view) reply { return overwrite(v, key, offset, r.args[3]) }, key)
}

// locateBit returns the byte that contains a bit, and the bit's mask.
func locateBit(value []byte, offset int64) (b, mask byte) {
	if offset/8 < int64(len(value)) {
		b = value[offset/8]
	}
	return b, 0x80 >> (offset % 8)
}

func getBit(r request) invocation {
	offset, ok := parseInt(r.args[2])
	if !ok || offset < 0 || offset >= 1<<32 {
		return errorInvocation(errBitOffset)
	}
	return readValueInvocation(r.clusterKeyOfArg(1), func(value []byte) reply {
		b, mask := locateBit(value, offset)
		return boolToInt(b&mask != 0)
	})
}

func setBit(r request) invocation {
	offset, ok := parseInt(r.args[2])
	if !ok || offset < 0 || offset >= 1<<32 {
		return errorInvocation(errBitOffset)
	}
	if offset/8 >= valueBytesMax {
		return errorInvocation(errBitOffset + ": a string can have 1 MiB")
	}
	if r.args[3] != "0" && r.args[3] != "1" {
		return errorInvocation(respError("ERR bit is not an integer or out of range"))
	}
	key := r.clusterKeyOfArg(1)
	return viewInvocation(func(v *view) reply {
		old, mask := locateBit(v.get(key).value, offset)
		b := old &^ mask
		if r.args[3] == "1" {
			b |= mask
		}
		overwrite(v, key, offset/8, string([]byte{b}))
		return boolToInt(old&mask != 0)
	}, key)
}
