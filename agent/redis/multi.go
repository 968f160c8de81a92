package redis

import (
	"maps"
	"slices"
	"strings"
)

// multiState contains the commands between MULTI and EXEC.
type multiState struct {
	queue     []queuedCommand
	bytes     int
	hasFailed bool
}

type queuedCommand struct {
	cmd  *command
	args []string
}

// enqueue queues a command, or marks the transaction as failed. cmd and err are the results of Server.lookupCommand.
func (m *multiState) enqueue(cmd *command, args []string, err error) reply {
	switch {
	case err != nil:
	case cmd.flags&(flagBarrier|flagRefusedInMulti) != 0, cmd.name == "script" && strings.EqualFold(args[1], "flush"):
		err = respError("ERR Command not allowed inside a transaction")
	case m.bytes+sizeOfArgs(args) > commandBytesMax:
		err = respErrorf("ERR the commands of a transaction can have at most %d MiB", commandBytesMax>>20)
	default:
		m.queue, m.bytes = append(m.queue, queuedCommand{cmd, args}), m.bytes+sizeOfArgs(args)
		return simpleString("QUEUED")
	}
	m.hasFailed = true
	return errorReply(err)
}

func beginMulti(r request) reply {
	if r.conn.multi != nil {
		return respError("ERR MULTI calls can not be nested")
	}
	r.conn.multi = &multiState{}
	return statusOK
}

func discard(r request) reply {
	if r.conn.multi == nil {
		return respError("ERR DISCARD without MULTI")
	}
	r.conn.multi = nil
	return unwatch(r)
}

func exec(r request) invocation {
	c := r.conn
	m := c.multi
	watched := c.watched
	watchFailed := c.watchFailed
	if m == nil {
		return errorInvocation(respError("ERR EXEC without MULTI"))
	}
	discard(r)
	if m.hasFailed || watchFailed {
		return errorInvocation(respError("EXECABORT Transaction discarded because of previous errors."))
	}
	parsed := 2*m.bytes + len(m.queue)*2*invocationOverheadBytes + costOfKeys(maps.Keys(watched))
	for _, q := range m.queue {
		parsed += 2 * q.cmd.operationsBytes(q.args)
	}
	if !c.workMemory.TryGrow(parsed) {
		return errorInvocation(errOutOfMemory)
	}
	db := c.db
	invocations := make([]invocation, len(m.queue))
	for i, q := range m.queue {
		invocations[i] = q.cmd.parse(request{conn: c, name: q.cmd.name, args: q.args, db: &db})
	}
	whole := combineInvocations(invocations)
	whole.keys, whole.watchedKeys = slices.AppendSeq(whole.keys, maps.Keys(watched)), watched
	if db == c.db {
		return whole
	}
	// The transaction contains a SELECT, so we execute it now: the keys of the next commands depend on whether it takes
	// effect.
	parsed = c.workMemory.Bytes()
	c.executePending()
	c.workMemory.Set(parsed)
	result, err := c.executeInvocation(whole)
	if err != nil {
		return errorInvocation(err)
	}
	if _, aborted := result.(nullArray); !aborted {
		c.db = db
	}
	return replyInvocation(result)
}
