package journal

import (
	"bytes"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/wire"
)

// Answers the poll of a watch from the files. That is for a client that was away for so long that its next changes have
// left the memory. If the files lack them, too, the client must read the current values instead.

// pageLimiter limits a response. The first change always fits.
type pageLimiter struct{ count, countMax, bytes, bytesMax int }

func (p *pageLimiter) add(bytes int) error {
	bytes += wire.PairOverheadBytes
	if p.count > 0 && (p.bytes+bytes > p.bytesMax || p.count >= p.countMax) {
		return errPageFull
	}
	p.count, p.bytes = p.count+1, p.bytes+bytes
	return nil
}

// event converts a change. If the state machine fails, the change is hidden (rule X5). A journal never stops a replica.
func (r *Reader) event(key []byte, kind execution.ChangeKind, value []byte) (execution.Event, bool) {
	e, ok, _ := r.Machine.Event(&execution.Change{Key: string(key), Kind: kind, Value: value})
	return e, ok
}

// Watch answers a poll with a token that CanContinue accepts. The result is a resync if the files lack the next change.
func (r *Reader) Watch(request *wire.WatchRequest, token wire.WatchToken) wire.WatchResult {
	result := wire.WatchResult{More: true}
	p := pageLimiter{countMax: wire.WatchEventsMax, bytesMax: request.PageBytes()}
	s := scan{
		Reader:          r,
		token:           token,
		from:            string(request.From),
		end:             string(request.End),
		targetInstances: &r.End.Executed,
	}
	if token.Cursor != nil {
		s.end = string(token.Cursor)
	}
	s.onExcluded = func(string) error { return errNotKept }
	s.onHidden = func(*entry) error { return errNotKept }
	s.visit = func(e *entry) error {
		value, isWhole := r.load(e.key, &e.Value)
		if !isWhole {
			return errNotKept
		}
		event, ok := r.event(e.key, execution.ChangeKind(e.Kind), value)
		if !ok {
			return nil
		}
		if err := p.add(len(e.key) + len(event.Value)); err != nil {
			return err
		}
		result.Events = append(result.Events, watch.NewEvent(e.instance, e.Index, bytes.Clone(e.key), &event))
		return nil
	}
	s.run()
	if s.markAfterGap != nil {
		return watch.Resync(token, s.from)
	}
	result.Token = wire.AppendWatchToken(nil, &s.token)
	return result
}
