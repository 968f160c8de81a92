package redis

import "strings"

// multi contains the commands between MULTI and EXEC.
type multi struct {
	queue  []queued
	bytes  int
	failed bool
}

type queued struct {
	cmd  *command
	args []string
}

// enqueue takes the results of Server.lookup.
func (m *multi) enqueue(cmd *command, args []string, err error) reply {
	switch {
	case err != nil:
	case cmd.flags&alone != 0, cmd.name == "script" && strings.EqualFold(args[1], "flush"):
		err = failure("ERR Command not allowed inside a transaction")
	case m.bytes+sizeOf(args) > commandBytesMax:
		err = failuref("ERR the commands of a transaction can have at most %d MiB", commandBytesMax>>20)
	default:
		m.queue, m.bytes = append(m.queue, queued{cmd, args}), m.bytes+sizeOf(args)
		return status("QUEUED")
	}
	m.failed = true
	return explain(err)
}

func beginMulti(r request) reply {
	if r.conn.multi != nil {
		return failure("ERR MULTI calls can not be nested")
	}
	r.conn.multi = &multi{}
	return statusOK
}

func discard(r request) reply {
	if r.conn.multi == nil {
		return failure("ERR DISCARD without MULTI")
	}
	r.conn.multi = nil
	return unwatch(r)
}

func exec(r request) step {
	c := r.conn
	m, watched, unsure := c.multi, c.watched, c.unsure
	if m == nil {
		return fail(failure("ERR EXEC without MULTI"))
	}
	if discard(r); m.failed || unsure {
		return fail(failure("EXECABORT Transaction discarded because of previous errors."))
	}
	parsed := 2*m.bytes + len(m.queue)*2*stepBytes
	if !c.work.Take(parsed) {
		return fail(errBuffers)
	}
	db := c.db
	steps := make([]step, len(m.queue))
	for i, q := range m.queue {
		steps[i] = q.cmd.parse(request{conn: c, name: q.cmd.name, args: q.args, db: &db})
	}
	if len(watched) == 0 && db == c.db {
		return sequence(steps) // it can share a round trip with the rest of the pipeline
	}
	parsed = c.work.Held()
	c.flush()
	c.work.Set(parsed)
	result, err := c.execute(sequence(steps), watched)
	if err != nil {
		return fail(err)
	}
	if _, aborted := result.(nullArray); !aborted {
		c.db = db
	}
	return constant(result)
}

func watch(r request) reply {
	c := r.conn
	if c.multi != nil {
		return failure("ERR WATCH inside MULTI is not allowed")
	}
	var keys []string
	for i := 1; i < len(r.args); i++ {
		if _, ok := c.watched[r.key(i)]; !ok {
			keys = append(keys, r.key(i))
		}
	}
	if len(keys) == 0 {
		return statusOK
	}
	if len(c.watched)+len(keys) > keysMax {
		c.unsure = true
		return errKeys
	}
	ctx, cancel := c.context()
	defer cancel()
	results, err := readKeys(ctx, c.user.Client, keys)
	if err != nil {
		c.unsure = true
		return explain(err)
	}
	if c.watched == nil {
		c.watched = map[string]uint64{}
	}
	for i, key := range keys {
		c.watched[key] = results[i].Version
	}
	return statusOK
}

func unwatch(r request) reply {
	r.conn.watched, r.conn.unsure = nil, false
	return statusOK
}
