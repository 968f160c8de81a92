package redis

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

type command struct {
	name  string
	arity int // the number of arguments including the name, or its negated minimum
	flags flags
	keys  keyPositions
	parse func(request) step
}

type flags uint8

const (
	reads flags = 1 << iota
	writes
	alone     // runs after all earlier commands, and not in transactions or scripts
	unqueued  // runs immediately after MULTI, and not in scripts
	noScript  // does not run in scripts
	divisible // runs in parts if it has too many keys
)

// keyPositions is reported by COMMAND.
type keyPositions struct{ first, last, stride int64 }

var (
	noKeys        = keyPositions{}
	oneKey        = keyPositions{1, 1, 1}
	twoKeys       = keyPositions{1, 2, 1}
	allKeys       = keyPositions{1, -1, 1}
	keysAndValues = keyPositions{1, -1, 2}
)

var commands = []command{
	{"get", 2, reads, oneKey, get},
	{"set", -3, writes, oneKey, set},
	{"setnx", 3, writes, oneKey, setNX},
	{"setex", 4, writes, oneKey, setEx(seconds)},
	{"psetex", 4, writes, oneKey, setEx(millis)},
	{"getset", 3, writes, oneKey, getSet},
	{"getdel", 2, writes, oneKey, getDel},
	{"getex", -2, writes, oneKey, getEx},
	{"mget", -2, reads | divisible, allKeys, mget},
	{"mset", -3, writes, keysAndValues, mset},
	{"msetnx", -3, writes, keysAndValues, msetNX},
	{"append", 3, writes, oneKey, appendValue},
	{"strlen", 2, reads, oneKey, strlen},
	{"getrange", 4, reads, oneKey, getRange},
	{"substr", 4, reads, oneKey, getRange},
	{"setrange", 4, writes, oneKey, setRange},
	{"getbit", 3, reads, oneKey, getBit},
	{"setbit", 4, writes, oneKey, setBit},

	{"incr", 2, writes, oneKey, increment(1)},
	{"decr", 2, writes, oneKey, increment(-1)},
	{"incrby", 3, writes, oneKey, increment(1)},
	{"decrby", 3, writes, oneKey, increment(-1)},
	{"incrbyfloat", 3, writes, oneKey, incrementFloat},
	{"epaxos.add", -3, writes, oneKey, add},
	{"epaxos.peek", 2, reads | alone, oneKey, now(peek)},

	{"expire", -3, writes, oneKey, expire(seconds)},
	{"pexpire", -3, writes, oneKey, expire(millis)},
	{"expireat", -3, writes, oneKey, expire(unixSeconds)},
	{"pexpireat", -3, writes, oneKey, expire(unixMillis)},
	{"ttl", 2, reads, oneKey, timeToLive(seconds)},
	{"pttl", 2, reads, oneKey, timeToLive(millis)},
	{"expiretime", 2, reads, oneKey, timeToLive(unixSeconds)},
	{"pexpiretime", 2, reads, oneKey, timeToLive(unixMillis)},
	{"persist", 2, writes, oneKey, persist},

	{"del", -2, writes | divisible, allKeys, countFound(opDelete)},
	{"unlink", -2, writes | divisible, allKeys, countFound(opDelete)},
	{"exists", -2, reads | divisible, allKeys, countFound(opGet)},
	{"touch", -2, reads | divisible, allKeys, countFound(opGet)},
	{"type", 2, reads, oneKey, typeOf},
	{"rename", 3, writes, twoKeys, rename},
	{"renamenx", 3, writes, twoKeys, rename},
	{"scan", -2, reads | alone, noKeys, now(scan)},
	{"keys", 2, reads | alone, noKeys, now(listKeys)},
	{"dbsize", 1, reads | alone, noKeys, now(dbSize)},
	{"flushdb", -1, writes | alone, noKeys, now(flushKeys)},
	{"flushall", -1, writes | alone, noKeys, now(flushKeys)},

	{"multi", 1, unqueued, noKeys, now(beginMulti)},
	{"exec", 1, unqueued, noKeys, exec},
	{"discard", 1, unqueued, noKeys, now(discard)},
	{"watch", -2, unqueued | alone, allKeys, now(watch)},
	{"unwatch", 1, noScript, noKeys, now(unwatch)},
	{"eval", -3, noScript, noKeys, eval},
	{"eval_ro", -3, noScript, noKeys, eval},
	{"evalsha", -3, noScript, noKeys, eval},
	{"evalsha_ro", -3, noScript, noKeys, eval},
	{"script", -2, noScript, noKeys, now(manageScripts)},

	{"ping", -1, 0, noKeys, now(ping)},
	{"echo", 2, 0, noKeys, now(echo)},
	{"time", 1, 0, noKeys, now(clock)},
	{"select", 2, 0, noKeys, now(selectDB)},
	{"auth", -2, alone, noKeys, now(auth)},
	{"hello", -1, alone, noKeys, now(hello)},
	{"reset", 1, unqueued | alone, noKeys, now(reset)},
	{"quit", -1, unqueued, noKeys, now(quit)},
	{"client", -2, alone, noKeys, now(manageClient)},
	{"command", -1, alone, noKeys, now(describeCommands)},
	{"config", -2, noScript, noKeys, now(config)},
	{"info", -1, 0, noKeys, now(info)},
}

func commandsByName() map[string]*command {
	byName := map[string]*command{}
	for i := range commands {
		byName[commands[i].name] = &commands[i]
	}
	return byName
}

// lookup finds a command and checks the number of arguments. The command is nil if it is unknown.
func (s *Server) lookup(args []string) (*command, error) {
	cmd := s.commands[strings.ToLower(args[0])]
	if cmd == nil {
		quoted := ""
		for i := 1; i < len(args) && len(quoted) < 128; i++ {
			quoted += fmt.Sprintf("'%.*s' ", 128-len(quoted), args[i])
		}
		return nil, failuref("ERR unknown command '%.128s', with args beginning with: %s", args[0], quoted)
	}
	if cmd.arity > 0 && len(args) != cmd.arity || len(args) < -cmd.arity {
		return cmd, errArity(cmd.name)
	}
	return cmd, nil
}

func errArity(name string) failure {
	return failuref("ERR wrong number of arguments for '%s' command", name)
}

// request is a command with its arguments.
type request struct {
	conn *conn
	name string   // in lower case
	args []string // including the name
	db   *int     // of the connection, or of the script
}

func (r request) prefix(db int) string { return r.conn.server.options.Prefix + strconv.Itoa(db) + "/" }

// key returns the key in the cluster that argument i refers to.
func (r request) key(i int) string { return r.prefix(*r.db) + r.args[i] }

// word returns argument i in lower case.
func (r request) word(i int) string { return strings.ToLower(r.args[i]) }

func (r request) errSubcommand() failure {
	return failuref("ERR unknown subcommand or wrong number of arguments for '%.128s'", r.args[1])
}

// now defines a command that is executed when it is parsed. If it uses the cluster, it needs the flag alone. Of what it
// reserves, only its reply stays reserved.
func now(run func(request) reply) func(request) step {
	return func(r request) step {
		before := r.conn.work.Held()
		result := run(r)
		size := sizeOfReply(result)
		if r.conn.work.Set(before); !r.conn.work.Take(size) && size > smallReplyBytes {
			return fail(errBuffers)
		}
		return constant(result)
	}
}

// inParts executes a command with more keys than one transaction can have. Each part is atomic.
func inParts(cmd *command, r request) reply {
	var sum int64
	var values []reply
	bytes := 0
	for keys := range slices.Chunk(r.args[1:], keysMax) {
		r.args = append([]string{r.name}, keys...)
		part, err := r.conn.execute(cmd.parse(r), nil)
		if err != nil {
			return explainPartial(err, sum*flag(cmd.flags&writes != 0))
		}
		switch part := part.(type) {
		case int64:
			sum += part
		case []reply:
			for _, element := range part {
				value, _ := element.([]byte)
				bytes += len(value)
			}
			if values = append(values, part...); bytes > budgetBytes {
				return failuref("ERR the values exceed %d MiB: read fewer keys at a time", budgetBytes>>20)
			}
		}
	}
	if values != nil {
		return values
	}
	return sum
}

// explainPartial is like explain, for a command that may already have deleted some keys.
func explainPartial(err error, deleted int64) failure {
	if deleted > 0 {
		return failuref("ERR the command failed after it had deleted %d keys: %v", deleted, err)
	}
	return explain(err)
}
