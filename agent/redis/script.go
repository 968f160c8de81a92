package redis

import (
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	lua "github.com/yuin/gopher-lua"

	"github.com/epaxos/epaxos/agent/redis/internal/sandbox"
)

const (
	errScriptTimeout = respError("ERR the script did not finish in time; nothing was written")
	errNoInterpreter = respError("NOTAPPLIED other scripts of this user took too long; nothing was written")
)

func errScriptAborted(cause error) respError {
	return respErrorf("ERR the script was aborted: %v; nothing was written", cause)
}

type script struct {
	source   string
	digest   string
	program  *sandbox.Program
	readOnly bool
}

func digestOf(text string) string {
	sum := sha1.Sum([]byte(text))
	return hex.EncodeToString(sum[:])
}

// compileScript compiles a script unless it is in the user's cache, and keeps it there for EVALSHA.
func (c *conn) compileScript(source string) (*script, error) {
	digest := digestOf(source)
	if known, ok := c.user.scripts.get(digest); ok {
		return known, nil
	}
	ctx, cancel := c.server.commandContext()
	defer cancel()
	if !c.user.interpreterSlots.acquire(ctx) {
		return nil, errNoInterpreter
	}
	defer c.user.interpreterSlots.release()
	compiled, err := c.user.newScript(source, digest)
	if err == nil {
		c.user.scripts.add(digest, compiled, compiled.program.Bytes)
	}
	return compiled, err
}

// newScript compiles a script, but only one long script of the user at a time. The parser keeps all open parentheses on
// its stack, which can take 500 times the length of the source.
func (u *userState) newScript(source, digest string) (*script, error) {
	if len(source) > shortScriptBytesMax {
		u.longCompilationMu.Lock()
		defer u.longCompilationMu.Unlock()
	}
	return newScript(source, digest)
}

func newScript(source, digest string) (*script, error) {
	compiled := &script{source: source, digest: digest}
	if strings.HasPrefix(source, "#!") {
		line, _, _ := strings.Cut(source, "\n")
		if len(line) > shebangBytesMax {
			return nil, respErrorf("ERR the shebang of a script can have at most %d bytes", shebangBytesMax)
		}
		if err := compiled.parseShebang(strings.Fields(line)); err != nil {
			return nil, err
		}
		source = source[len(line):]
	}
	if err := runOnNewStack(func() (err error) {
		compiled.program, err = sandbox.Compile("user_script", source)
		return err
	}); err != nil {
		return nil, respErrorf("ERR Error compiling script (new function): %v", err)
	}
	return compiled, nil
}

// runOnNewStack calls f on another goroutine, and turns a panic into an error. A script can make a stack grow to
// megabytes, which an idle connection would keep. A bug of the interpreter must not end the agent either.
func runOnNewStack(f func() error) error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				done <- fmt.Errorf("internal error: %v", cause)
			}
		}()
		done <- f()
	}()
	return <-done
}

func (s *script) parseShebang(words []string) error {
	if words[0] != "#!lua" {
		return respErrorf("ERR Unexpected engine in script shebang: %.128s", words[0])
	}
	for _, word := range words[1:] {
		names, ok := strings.CutPrefix(word, "flags=")
		if !ok {
			return respErrorf("ERR Unknown lua shebang option: %.128s", word)
		}
		for name := range strings.SplitSeq(names, ",") {
			switch name {
			case "no-writes":
				s.readOnly = true
			case "", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys":
			default:
				return respErrorf("ERR Unexpected flag in script shebang: %.128s", name)
			}
		}
	}
	return nil
}

func manageScripts(r request) reply {
	switch word := r.lowerArg(1); {
	case word == "load" && len(r.args) == 3:
		compiled, err := r.conn.compileScript(r.args[2])
		if err != nil {
			return errorReply(err)
		}
		return compiled.digest
	case word == "exists" && len(r.args) > 2:
		var known []reply
		for i := 2; i < len(r.args); i++ {
			_, ok := r.conn.user.scripts.get(r.lowerArg(i))
			known = append(known, boolToInt(ok))
		}
		return known
	case word == "flush" && r.hasValidFlushMode(2):
		r.conn.user.scripts.clear()
		return statusOK
	default:
		return r.errUnknownSubcommand()
	}
}

func (r request) loadScript() (*script, error) {
	if !strings.HasPrefix(r.name, "evalsha") {
		return r.conn.compileScript(r.args[1])
	}
	if known, ok := r.conn.user.scripts.get(r.lowerArg(1)); ok {
		return known, nil
	}
	return nil, respError("NOSCRIPT No matching script. Please use EVAL.")
}

func eval(r request) invocation {
	count, ok := parseInt(r.args[2])
	switch {
	case !ok:
		return errorInvocation(errNotInteger)
	case count < 0:
		return errorInvocation(respError("ERR Number of keys can't be negative"))
	case count > int64(len(r.args)-3):
		return errorInvocation(respError("ERR Number of keys can't be greater than number of args"))
	}
	compiled, err := r.loadScript()
	if errors.Is(err, errNoInterpreter) {
		return abortInvocation(err)
	} else if err != nil {
		return errorInvocation(err)
	}
	keys := make([]string, count)
	for i := range keys {
		keys[i] = r.clusterKeyOfArg(3 + i)
	}
	db, readOnly := *r.db, compiled.readOnly || strings.HasSuffix(r.name, "_ro")
	// The invocation keeps only the source, and looks the program up again when it runs. A program can be much larger than
	// its source, so a long transaction must not keep it.
	source, digest := compiled.source, compiled.digest
	if !r.conn.workMemory.TryGrow(len(source)) { // the invocation keeps the source even if the cache drops it
		return abortInvocation(errOutOfMemory)
	}
	seed := rand.Uint64() // the same for all attempts, so that they choose the same random keys
	return invocation{keys: keys, scriptDigest: digest, runOnView: func(v *view) reply {
		if !r.conn.user.interpreterSlots.acquire(v.ctx) {
			v.err = errNoInterpreter
			return nil
		}
		defer r.conn.user.interpreterSlots.release()
		compiled, ok := r.conn.user.scripts.get(digest)
		if !ok {
			compiled, _ = r.conn.user.newScript(source, digest) // it has been compiled before
		}
		e := scriptRun{conn: r.conn, view: v, db: db, readOnly: readOnly, seed: seed}
		var result reply
		if err := runOnNewStack(func() error {
			result = e.run(compiled, r.args[3:3+count], r.args[3+count:])
			return nil
		}); err != nil {
			v.err = errScriptAborted(err)
		}
		return result
	}}
}

// scriptRun is one attempt to run a script.
type scriptRun struct {
	conn     *conn
	view     *view
	db       int
	readOnly bool
	seed     uint64
}

// run executes a script. It keeps the writes of a script that raises an error, as Redis does. It discards them if a
// limit is reached.
func (sr *scriptRun) run(s *script, keys, args []string) reply {
	v := sr.view
	reservedBytes := 0
	defer func() { v.memory.Release(reservedBytes) }()
	vm := sandbox.New(v.ctx, sr.seed, v.chargeBudget, func(bytes int) bool {
		if v.memory.TryGrow(bytes) {
			reservedBytes += bytes
		} else if v.err == nil {
			v.err = errOutOfMemory
		}
		return v.err == nil
	})
	defer vm.Close()
	vm.SetStrings("KEYS", keys)
	vm.SetStrings("ARGV", args)
	sr.defineRedisLibrary(vm)
	result, ok := vm.Run(s.program)
	if v.err == nil && v.ctx.Err() != nil {
		v.err = errScriptTimeout
	}
	if v.err == nil && vm.Err() != nil {
		v.err = errScriptAborted(vm.Err())
	}
	if ok {
		return sr.fromLua(result, 0)
	}
	message, coded := sr.fromLua(result, 0).(respError)
	if !coded {
		message = respError("ERR " + result.String())
	}
	return respErrorf("%.4096s script: %s", message, s.digest)
}

// defineRedisLibrary gives the script the table "redis", with redis.call, redis.pcall and their helpers.
func (sr *scriptRun) defineRedisLibrary(vm *sandbox.Interpreter) {
	library := vm.DefineLibrary("redis", map[string]sandbox.Function{
		"call": func(l *lua.LState) lua.LValue {
			result := sr.callCommand(l)
			if _, failed := result.(respError); failed {
				l.Error(sr.toLua(l, result), 0)
			}
			return sr.toLua(l, result)
		},
		"pcall":        func(l *lua.LState) lua.LValue { return sr.toLua(l, sr.callCommand(l)) },
		"status_reply": func(l *lua.LState) lua.LValue { return sr.toLua(l, simpleString(l.CheckString(1))) },
		"error_reply": func(l *lua.LState) lua.LValue {
			text := strings.TrimPrefix(l.CheckString(1), "-")
			if !strings.Contains(text, " ") {
				text = "ERR " + text
			}
			return sr.toLua(l, respError(text))
		},
		"sha1hex": func(l *lua.LState) lua.LValue {
			if l.GetTop() != 1 {
				l.RaiseError("wrong number of arguments")
			}
			if l.Get(1).Type() == lua.LTNumber {
				return lua.LString(digestOf(sandbox.Text(l.Get(1))))
			}
			sr.view.chargeBudget(len(l.ToString(1)))
			return lua.LString(digestOf(l.ToString(1)))
		},
		"replicate_commands": func(*lua.LState) lua.LValue { return lua.LTrue },
		"log": func(l *lua.LState) lua.LValue {
			sr.conn.server.options.Logger.Debug("message of a Redis script", "text", l.ToString(2))
			return lua.LNil
		},
	})
	for level, name := range []string{"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"} {
		library.RawSetString(name, lua.LNumber(level))
	}
	library.RawSetString("REDIS_VERSION", lua.LString(redisVersion))
	library.RawSetString("REDIS_VERSION_NUM", lua.LNumber(redisVersionNumber))
	vm.DefineUnsupported(library, "setresp set_repl acl_check_cmd breakpoint debug")
}

func (sr *scriptRun) callCommand(l *lua.LState) reply {
	if l.GetTop() == 0 {
		return respError("ERR Please specify at least one argument for this redis lib call")
	}
	args := make([]string, l.GetTop())
	for i := range args {
		switch arg := l.Get(i + 1).(type) {
		case lua.LString:
			args[i] = string(arg)
		case lua.LNumber:
			args[i] = sandbox.FormatNumber(arg, 17)
		default:
			return respError("ERR Lua redis lib command arguments must be strings or integers")
		}
	}
	if !sr.view.chargeBudget(sizeOfArgs(args)) {
		return nil
	}
	for i, arg := range args {
		args[i] = cloneLuaString(lua.LString(arg))
	}
	switch cmd, err := sr.conn.server.lookupCommand(args); {
	case cmd == nil:
		return respError("ERR Unknown Redis command called from script")
	case err != nil:
		return respError("ERR Wrong number of args calling Redis command from script")
	case !cmd.scriptable():
		return respError("ERR This Redis command is not allowed from script")
	case sr.readOnly && cmd.flags&flagWrite != 0:
		return respError("ERR Write commands are not allowed from read-only scripts.")
	default:
		return sr.view.runInvocation(cmd.parse(request{conn: sr.conn, name: cmd.name, args: args, db: &sr.db}))
	}
}

func (sr *scriptRun) toLua(l *lua.LState, r reply) lua.LValue {
	field := func(name, text string) lua.LValue {
		sr.view.chargeBudget(sandbox.EmptyTableBytes)
		table := l.CreateTable(0, 1)
		table.RawSetString(name, sr.toLua(l, text))
		return table
	}
	if sr.view.err != nil {
		return lua.LFalse
	}
	switch r := r.(type) {
	case int64:
		return lua.LNumber(r)
	case string:
		sr.view.chargeBudget(len(r))
		return lua.LString(r)
	case []byte:
		return sr.toLua(l, string(r))
	case simpleString:
		return field("ok", string(r))
	case respError:
		return field("err", string(r))
	case mapReply:
		return sr.toLua(l, []reply(r))
	case []reply:
		sr.view.chargeBudget(sandbox.EmptyTableBytes)
		table := l.CreateTable(len(r), 0)
		for _, element := range r {
			table.Append(sr.toLua(l, element))
		}
		return table
	default:
		return lua.LFalse
	}
}

// cloneLuaString copies a string that outlives its script. It may be a part of a much larger one, which no limit counts
// by then. The caller must have charged for the copy.
func cloneLuaString(s lua.LString) string { return strings.Clone(string(s)) }

func (sr *scriptRun) fromLua(value lua.LValue, depth int) reply {
	switch value := value.(type) {
	case lua.LNumber:
		return int64(value)
	case lua.LString:
		if sr.view.chargeBudget(len(value)) {
			return cloneLuaString(value)
		}
	case lua.LBool:
		if value {
			return int64(1)
		}
	case *lua.LTable:
		if text, ok := value.RawGetString("err").(lua.LString); ok && sr.view.chargeBudget(len(text)) {
			return respError(cloneLuaString(text))
		}
		if text, ok := value.RawGetString("ok").(lua.LString); ok && sr.view.chargeBudget(len(text)) {
			return simpleString(cloneLuaString(text))
		}
		for _, kind := range []string{"double", "map", "set", "big_number", "verbatim_string"} {
			if value.RawGetString(kind) != lua.LNil && sr.view.err == nil {
				sr.view.err = respErrorf("ERR a script cannot return the type %s; nothing was written", kind)
			}
		}
		if depth == replyDepthMax {
			if sr.view.err == nil && len(sr.view.previousEntries) > 0 {
				sr.view.err = respError("ERR the reply of the script is nested too deeply; nothing was written")
			}
			return respError("ERR reached lua stack limit")
		}
		var elements []reply
		for i := 1; value.RawGetInt(i) != lua.LNil && sr.view.chargeBudget(argumentOverheadBytes); i++ {
			elements = append(elements, sr.fromLua(value.RawGetInt(i), depth+1))
		}
		return elements
	}
	return nil
}
