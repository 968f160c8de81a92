package kv

import (
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/execution"
)

// Event implements Watched.
func (Machine) Event(c *execution.Change) (e execution.Event, ok bool, err error) {
	switch c.Kind {
	case execution.ChangePut:
		now, err := parseRecord(c.Value)
		if err != nil {
			return execution.Event{}, false, fmt.Errorf("key %q: %w", c.Key, err)
		}
		if !now.found {
			return execution.Event{Kind: execution.EventDelete, Version: now.version}, true, nil
		}
		return execution.Event{Kind: execution.EventPut, Value: now.value, Version: now.version}, true, nil
	case execution.ChangeMerge:
		delta := binary.BigEndian.Uint64(c.Value)
		return execution.Event{Kind: execution.EventAdd, Delta: int64(delta)}, true, nil
	default:
		return execution.Event{}, false, nil
	}
}
