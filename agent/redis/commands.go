package redis

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
)

type command struct {
	name  string
	arity int // the number of arguments including the name; -n means at least n
	flags commandFlags
	keys  keyPositions
	parse func(request) invocation
}

type commandFlags uint8

const (
	flagRead commandFlags = 1 << iota
	flagWrite
	flagBarrier         // runs after all earlier commands, and not in transactions or scripts
	flagRunsDuringMulti // is executed at once even between MULTI and EXEC; does not run in scripts
	flagNoScript        // does not run in scripts
	flagRefusedInMulti  // does not run in transactions
	flagSplittable      // runs in parts if it has too many keys
)

// keyPositions says which arguments of a command are keys. COMMAND reports it.
type keyPositions struct{ first, last, stride int64 }

var (
	noKeys        = keyPositions{}
	oneKey        = keyPositions{1, 1, 1}
	twoKeys       = keyPositions{1, 2, 1}
	allKeys       = keyPositions{1, -1, 1}
	keysAndValues = keyPositions{1, -1, 2}
)

var commands = []command{
	{"get", 2, flagRead, oneKey, get},
	{"set", -3, flagWrite, oneKey, set},
	{"setnx", 3, flagWrite, oneKey, setNX},
	{"setex", 4, flagWrite, oneKey, setEx(seconds)},
	{"psetex", 4, flagWrite, oneKey, setEx(millis)},
	{"getset", 3, flagWrite, oneKey, getSet},
	{"getdel", 2, flagWrite, oneKey, getDel},
	{"getex", -2, flagWrite, oneKey, getEx},
	{"mget", -2, flagRead | flagSplittable, allKeys, mget},
	{"mset", -3, flagWrite, keysAndValues, mset},
	{"msetnx", -3, flagWrite, keysAndValues, msetNX},
	{"append", 3, flagWrite, oneKey, appendValue},
	{"strlen", 2, flagRead, oneKey, strlen},
	{"getrange", 4, flagRead, oneKey, getRange},
	{"substr", 4, flagRead, oneKey, getRange},
	{"setrange", 4, flagWrite, oneKey, setRange},
	{"getbit", 3, flagRead, oneKey, getBit},
	{"setbit", 4, flagWrite, oneKey, setBit},

	{"incr", 2, flagWrite, oneKey, increment(1)},
	{"decr", 2, flagWrite, oneKey, increment(-1)},
	{"incrby", 3, flagWrite, oneKey, increment(1)},
	{"decrby", 3, flagWrite, oneKey, increment(-1)},
	{"incrbyfloat", 3, flagWrite, oneKey, incrementFloat},
	{"epaxos.add", -3, flagWrite, oneKey, epaxosAdd},
	{"epaxos.peek", 2, flagRead | flagNoScript | flagRefusedInMulti, oneKey, epaxosPeek},

	{"expire", -3, flagWrite, oneKey, expire(seconds)},
	{"pexpire", -3, flagWrite, oneKey, expire(millis)},
	{"expireat", -3, flagWrite, oneKey, expire(unixSeconds)},
	{"pexpireat", -3, flagWrite, oneKey, expire(unixMillis)},
	{"ttl", 2, flagRead, oneKey, timeToLive(seconds)},
	{"pttl", 2, flagRead, oneKey, timeToLive(millis)},
	{"expiretime", 2, flagRead, oneKey, timeToLive(unixSeconds)},
	{"pexpiretime", 2, flagRead, oneKey, timeToLive(unixMillis)},
	{"persist", 2, flagWrite, oneKey, persist},

	{"del", -2, flagWrite | flagSplittable, allKeys, countFound(opDelete)},
	{"unlink", -2, flagWrite | flagSplittable, allKeys, countFound(opDelete)},
	{"exists", -2, flagRead | flagSplittable, allKeys, countFound(opGet)},
	{"touch", -2, flagRead | flagSplittable, allKeys, countFound(opGet)},
	{"type", 2, flagRead, oneKey, typeOf},
	{"rename", 3, flagWrite, twoKeys, rename},
	{"renamenx", 3, flagWrite, twoKeys, rename},
	{"scan", -2, flagRead | flagBarrier, noKeys, immediateCommand(scan)},
	{"keys", 2, flagRead | flagBarrier, noKeys, immediateCommand(listKeys)},
	{"dbsize", 1, flagRead | flagBarrier, noKeys, immediateCommand(dbSize)},
	{"flushdb", -1, flagWrite | flagBarrier, noKeys, immediateCommand(flushKeys)},
	{"flushall", -1, flagWrite | flagBarrier, noKeys, immediateCommand(flushKeys)},

	{"multi", 1, flagRunsDuringMulti, noKeys, immediateCommand(beginMulti)},
	{"exec", 1, flagRunsDuringMulti, noKeys, exec},
	{"discard", 1, flagRunsDuringMulti, noKeys, immediateCommand(discard)},
	{"watch", -2, flagRunsDuringMulti | flagBarrier, allKeys, immediateCommand(watch)},
	{"unwatch", 1, flagNoScript, noKeys, immediateCommand(unwatch)},
	{"eval", -3, flagNoScript, noKeys, eval},
	{"eval_ro", -3, flagNoScript, noKeys, eval},
	{"evalsha", -3, flagNoScript, noKeys, eval},
	{"evalsha_ro", -3, flagNoScript, noKeys, eval},
	{"script", -2, flagNoScript, noKeys, immediateCommand(manageScripts)},

	{"ping", -1, 0, noKeys, immediateCommand(ping)},
	{"echo", 2, 0, noKeys, immediateCommand(echo)},
	{"time", 1, 0, noKeys, immediateCommand(serverTime)},
	{"select", 2, 0, noKeys, immediateCommand(selectDB)},
	{"auth", -2, flagBarrier, noKeys, immediateCommand(auth)},
	{"hello", -1, flagBarrier, noKeys, immediateCommand(hello)},
	{"reset", 1, flagRunsDuringMulti | flagBarrier, noKeys, immediateCommand(reset)},
	{"quit", -1, flagRunsDuringMulti, noKeys, immediateCommand(quit)},
	{"client", -2, flagBarrier, noKeys, immediateCommand(manageClient)},
	{"command", -1, flagBarrier, noKeys, immediateCommand(describeCommands)},
	{"config", -2, flagNoScript, noKeys, immediateCommand(reportConfig)},
	{"info", -1, 0, noKeys, immediateCommand(info)},
}

func commandsByName() map[string]*command {
	byName := map[string]*command{}
	for i := range commands {
		byName[commands[i].name] = &commands[i]
	}
	return byName
}

// lookupCommand finds a command and checks the number of arguments. The command is nil if it is unknown.
func (s *Server) lookupCommand(args []string) (*command, error) {
	cmd := s.commands[lowerKeyword(args[0])]
	if cmd == nil {
		quoted := ""
		for i := 1; i < len(args) && len(quoted) < 128; i++ {
			quoted += fmt.Sprintf("'%.*s' ", 128-len(quoted), args[i])
		}
		return nil, respErrorf("ERR unknown command '%.128s', with args beginning with: %s", args[0], quoted)
	}
	if cmd.arity > 0 && len(args) != cmd.arity || len(args) < -cmd.arity {
		return cmd, errArity(cmd.name)
	}
	return cmd, nil
}

// operationsBytes returns the memory that parse needs for the second and further keys of a command.
func (c *command) operationsBytes(args []string) int {
	if c.keys.last != -1 {
		return 0
	}
	return (len(args) - 2) / int(c.keys.stride) * invocationOverheadBytes
}

func errArity(name string) respError {
	return respErrorf("ERR wrong number of arguments for '%s' command", name)
}

// request is a command with its arguments.
type request struct {
	conn *conn
	name string   // the command's name, in lower case
	args []string // the arguments, including the name
	db   *int     // the selected database of the connection, or of the script
}

func (r request) keyPrefix(db int) string {
	return r.conn.server.options.Prefix + strconv.Itoa(db) + "/"
}

// clusterKeyOfArg returns the key in the cluster that argument i refers to.
func (r request) clusterKeyOfArg(i int) string { return r.keyPrefix(*r.db) + r.args[i] }

// lowerArg returns argument i in lower case, unless it is too long for a keyword or not ASCII.
func (r request) lowerArg(i int) string { return lowerKeyword(r.args[i]) }

// lowerKeyword converts a text to lower case if it may be a keyword or a digest. For invalid UTF-8, strings.ToLower is
// slow and triples the length.
func lowerKeyword(text string) string {
	const keywordBytesMax = 64
	if len(text) > keywordBytesMax || strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return text
	}
	return strings.ToLower(text)
}

func (r request) errUnknownSubcommand() respError {
	return respErrorf("ERR unknown subcommand or wrong number of arguments for '%.128s'", r.args[1])
}

// immediateCommand defines a command that is executed when it is parsed. If it uses the cluster, it needs flagBarrier.
// Afterwards, only the memory for its reply stays reserved.
func immediateCommand(run func(request) reply) func(request) invocation {
	return func(r request) invocation {
		before := r.conn.workMemory.Bytes()
		result := run(r)
		size := sizeOfReply(result)
		r.conn.workMemory.Set(before)
		if !r.conn.workMemory.TryGrow(size) && size > smallReplyBytes {
			return errorInvocation(errOutOfMemory)
		}
		return replyInvocation(result)
	}
}

// chunkLength returns how many of the keys with these names fit into one transaction, but at least one.
func (r request) chunkLength(names []string) int {
	prefix, bytes := r.keyPrefix(*r.db), 0
	for i, name := range names {
		bytes += keyCost(prefix + name)
		if bytes > txnKeyBytesMax {
			return max(i, 1)
		}
	}
	return len(names)
}

// executeInChunks executes a command with more keys than one transaction can have. Each part is atomic.
func executeInChunks(cmd *command, r request) reply {
	var sum int64
	var values []reply
	bytes := 0
	for names := r.args[1:]; len(names) > 0; {
		n := r.chunkLength(names)
		r.args, names = append([]string{r.name}, names[:n]...), names[n:]
		part, err := executeChunk(cmd, r)
		if err != nil {
			return partialErrorReply(err, sum*boolToInt(cmd.flags&flagWrite != 0))
		}
		switch part := part.(type) {
		case int64:
			sum += part
		case []reply:
			for _, element := range part {
				value, _ := element.([]byte)
				bytes += len(value)
			}
			values = append(values, part...)
			if bytes > invocationBudgetBytes {
				return respErrorf("ERR the values exceed %d MiB: read fewer keys at a time", invocationBudgetBytes>>20)
			}
		}
	}
	if values != nil {
		return values
	}
	return sum
}

func executeChunk(cmd *command, r request) (reply, error) {
	bytes := cmd.operationsBytes(r.args)
	if !r.conn.workMemory.TryGrow(bytes) {
		return nil, errOutOfMemory
	}
	defer r.conn.workMemory.Release(bytes)
	return r.conn.executeInvocation(cmd.parse(r))
}

// partialErrorReply is like errorReply, for a command that may already have deleted some keys.
func partialErrorReply(err error, deleted int64) respError {
	if deleted > 0 {
		return respErrorf("ERR the command failed after it had deleted %d keys: %v", deleted, err)
	}
	return errorReply(err)
}
