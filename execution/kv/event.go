package kv

import (
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/execution"
)

// Event implements execution.Watchable.
func (Machine) Event(c *execution.Change) (e execution.Event, ok bool, err error) {
	switch c.Kind {
	case execution.ChangePut:
		rec, err := parseKeyState(c.Value)
		if err != nil {
			return execution.Event{}, false, fmt.Errorf("key %q: %w", c.Key, err)
		}
		if !rec.found {
			return execution.Event{Kind: execution.EventDelete, Version: rec.version}, true, nil
		}
		if rec.expiry.ttlMillis > 0 {
			// The deadline 1 means "unknown". Store.Put sets none without an agreed time.
			rec.expiry.deadline = max(rec.expiry.deadline, 1)
		}
		return execution.Event{
			Kind: execution.EventPut, Value: rec.value, Version: rec.version,
			ExpiresAt: rec.expiry.deadline, IsLock: rec.isLock, IsLeased: !rec.lease.IsZero(),
		}, true, nil
	case execution.ChangeMerge:
		delta := binary.BigEndian.Uint64(c.Value)
		return execution.Event{Kind: execution.EventAdd, Delta: int64(delta)}, true, nil
	default:
		return execution.Event{}, false, nil
	}
}
