package redis

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/clients"
)

const (
	errPatternTooLong = respError("ERR a pattern can have at most 1024 bytes")
	errPatternTimeout = respError("NOTAPPLIED the patterns took too long to match")
	// scanCountDefault is the default of COUNT. Redis uses 10, but each of our pages costs a round trip.
	scanCountDefault = 100
)

// countFound applies an operation to all keys, and replies with the number of those that existed.
func countFound(kind opKind) func(request) invocation {
	return func(r request) invocation {
		ops := make([]op, len(r.args)-1)
		for i := range ops {
			ops[i] = op{kind: kind, key: r.clusterKeyOfArg(i + 1)}
		}
		return opsInvocation(ops, func(results []clients.Result) reply {
			var found int64
			for _, result := range results {
				found += boolToInt(result.Found)
			}
			return found
		})
	}
}

func typeOf(r request) invocation {
	return singleOpInvocation(op{kind: opGet, key: r.clusterKeyOfArg(1)}, func(result clients.Result) reply {
		if result.Found {
			return simpleString("string")
		}
		return simpleString("none")
	})
}

func rename(r request) invocation {
	from := r.clusterKeyOfArg(1)
	to := r.clusterKeyOfArg(2)
	replace := r.name == "rename"
	return viewInvocation(func(v *view) reply {
		e := v.get(from)
		if !e.found {
			return respError("ERR no such key")
		}
		moves := from != to && (replace || !v.getMetadata(to).found)
		if moves {
			v.put(to, e.value, expiry{at: e.expiry.at, ttl: e.expiry.ttl})
			v.delete(from)
		}
		if replace {
			return statusOK
		}
		return boolToInt(moves)
	}, from, to)
}

// spanOfPattern returns the keys that begin with the literal part of a pattern. A narrow range is cheaper, and the user
// may not be allowed to read more.
func spanOfPattern(prefix, pattern string) clients.Span {
	literal := []byte(prefix)
	for i := 0; i < len(pattern); i++ {
		if strings.IndexByte("*?[", pattern[i]) >= 0 {
			return clients.Prefix(string(literal))
		}
		if pattern[i] == '\\' && i+1 < len(pattern) {
			i++
		}
		literal = append(literal, pattern[i])
	}
	return clients.Span{From: string(literal), End: string(literal) + "\x00"}
}

// readKeyPage reads up to limit keys, or as many as possible for 0, and returns those that match. It starts at the key
// from, and next is empty after the last page. Both include the prefix.
func (r request) readKeyPage(pattern, from string, limit int) (names []reply, next string, err error) {
	if len(pattern) > patternBytesMax {
		return nil, "", errPatternTooLong
	}
	prefix := r.keyPrefix(*r.db)
	span := spanOfPattern(prefix, pattern)
	span.From = max(span.From, from)
	if span.From >= span.End {
		return nil, "", nil
	}
	ctx, cancel := r.conn.server.commandContext()
	defer cancel()
	page, err := r.conn.user.Client.Range(ctx, span, clients.KeysOnly(), clients.Limit(limit))
	if err != nil {
		return nil, "", err
	}
	all, bytes := make([]string, len(page.Pairs)), 0
	for i, pair := range page.Pairs {
		all[i], bytes = strings.TrimPrefix(pair.Key, prefix), bytes+len(pair.Key)+argumentOverheadBytes
	}
	before := r.conn.workMemory.Bytes()
	if !r.conn.workMemory.TryGrow(bytes) {
		return nil, "", errOutOfMemory
	}
	matching, err := filterNames(ctx, all, pattern)
	for _, name := range matching {
		names = append(names, name)
	}
	r.conn.workMemory.Set(before + sizeOfReply(names))
	return names, page.Next, err
}

// filterNames returns the names that match one of the patterns. A short request can cause seconds of this work.
func filterNames(ctx context.Context, names []string, patterns ...string) (matching []string, _ error) {
	for _, name := range names {
		if ctx.Err() != nil {
			return nil, errPatternTimeout
		}
		if slices.ContainsFunc(patterns, func(p string) bool { return matchGlob(p, name) }) {
			matching = append(matching, name)
		}
	}
	return matching, nil
}

// scan implements SCAN. It keeps its positions in the agent, because clients expect a cursor to be a number. The
// numbers are random, so that the cursors of other agents are rejected. They have 52 bits for the sake of JavaScript.
func scan(r request) reply {
	cursors := &r.conn.user.scanCursors
	from, ok := cursors.get(r.args[1])
	if !ok && r.args[1] != "0" {
		return respError("ERR invalid cursor")
	}
	pattern := "*"
	count := int64(scanCountDefault)
	kind := "string"
	for i := 2; i < len(r.args); i += 2 {
		switch word := r.lowerArg(i); {
		case i+1 == len(r.args):
			return errSyntax
		case word == "match":
			pattern = r.args[i+1]
		case word == "type":
			kind = r.lowerArg(i + 1)
		case word == "count":
			if count, ok = parseInt(r.args[i+1]); !ok {
				return errNotInteger
			}
		default:
			return errSyntax
		}
	}
	if count < 1 {
		return errSyntax
	}
	if kind != "string" {
		return []reply{"0", []reply{}}
	}
	names, next, err := r.readKeyPage(pattern, from, int(min(count, 1<<20)))
	if err != nil {
		return errorReply(err)
	}
	cursor := "0"
	if next != "" {
		cursor = strconv.FormatInt(1+rand.Int64N(1<<52), 10)
		cursors.add(cursor, next, len(next))
	}
	return []reply{cursor, names}
}

func listKeys(r request) reply {
	return r.conn.user.sharedReads.do("keys "+r.clusterKeyOfArg(1), r.readMatchingKeys)
}

func (r request) readMatchingKeys() reply {
	var all []reply
	for from, bytes := "", 0; bytes < invocationBudgetBytes; {
		names, next, err := r.readKeyPage(r.args[1], from, 0)
		if err != nil {
			return errorReply(err)
		}
		all, from = append(all, names...), next
		if next == "" {
			return all
		}
		bytes += sizeOfReply(names)
	}
	return respErrorf("ERR the matching keys exceed %d MiB: use SCAN", invocationBudgetBytes>>20)
}

func dbSize(r request) reply {
	return r.conn.user.sharedReads.do("dbsize "+r.keyPrefix(*r.db), func() reply {
		count, err := r.applyToSpans([]clients.Span{clients.Prefix(r.keyPrefix(*r.db))}, func(span clients.Span) clients.Op {
			return clients.OpRange(span, clients.CountOnly())
		})
		if err != nil {
			return errorReply(err)
		}
		return count
	})
}

// applyToSpans applies an operation to all pages of some spans, and returns the number of keys. The spans share their
// round trips.
func (r request) applyToSpans(spans []clients.Span, operation func(clients.Span) clients.Op) (count int64, err error) {
	for len(spans) > 0 {
		ctx, cancel := r.conn.server.commandContext()
		txn := r.conn.user.Client.Txn(ctx)
		for _, span := range spans {
			txn.Then(operation(span))
		}
		pages, err := txn.Commit()
		cancel()
		if err != nil {
			return count, err
		}
		for i, result := range pages.Results {
			count, spans[i].From = count+int64(result.Page.Count), result.Page.Next
		}
		spans = slices.DeleteFunc(spans, func(span clients.Span) bool { return span.From == "" })
	}
	return count, nil
}

// hasValidFlushMode reports whether the arguments from i on are missing, SYNC or ASYNC.
func (r request) hasValidFlushMode(i int) bool {
	return len(r.args) == i || len(r.args) == i+1 && (r.lowerArg(i) == "sync" || r.lowerArg(i) == "async")
}

// flushKeys implements FLUSHDB and FLUSHALL. It deletes a range for each database, because other keys may share
// Options.Prefix.
func flushKeys(r request) reply {
	if !r.hasValidFlushMode(1) {
		return errSyntax
	}
	var spans []clients.Span
	for db := range databaseCount {
		if db == *r.db || r.name == "flushall" {
			spans = append(spans, clients.Prefix(r.keyPrefix(db)))
		}
	}
	if deleted, err := r.applyToSpans(spans, clients.OpDeletePage); err != nil {
		return partialErrorReply(err, deleted)
	}
	return statusOK
}

// matchGlob reports whether a glob pattern matches a name. Unlike path.Match, it compares bytes, and slashes are not
// special. It only backtracks to the last star, so its time is at most quadratic.
func matchGlob(pattern, name string) bool {
	starred := false
	afterStar := "" // the pattern after the last star
	skipped := ""   // the name without what this star matches so far
	for name != "" {
		if strings.HasPrefix(pattern, "*") {
			pattern = pattern[1:]
			starred = true
			afterStar = pattern
			skipped = name
		} else if rest, ok := matchByte(pattern, name[0]); ok {
			pattern, name = rest, name[1:]
		} else if starred {
			skipped = skipped[1:]
			pattern, name = afterStar, skipped
		} else {
			return false
		}
	}
	return strings.Trim(pattern, "*") == ""
}

// matchByte reports whether a byte matches the first element of a pattern, and returns the pattern after that element.
func matchByte(pattern string, b byte) (rest string, ok bool) {
	switch {
	case pattern == "":
		return "", false
	case pattern[0] == '\\' && len(pattern) > 1:
		return pattern[2:], pattern[1] == b
	case pattern[0] != '[':
		return pattern[1:], pattern[0] == b || pattern[0] == '?'
	}
	rest, negated := strings.CutPrefix(pattern[1:], "^")
	for rest != "" && rest[0] != ']' {
		switch {
		case rest[0] == '\\' && len(rest) > 1:
			ok, rest = ok || rest[1] == b, rest[2:]
		case len(rest) > 2 && rest[1] == '-':
			ok, rest = ok || min(rest[0], rest[2]) <= b && b <= max(rest[0], rest[2]), rest[3:]
		default:
			ok, rest = ok || rest[0] == b, rest[1:]
		}
	}
	return strings.TrimPrefix(rest, "]"), ok != negated
}
