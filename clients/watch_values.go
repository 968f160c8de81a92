package clients

import (
	"context"

	"github.com/epaxos/epaxos/internal/wire"
)

// WithValues makes a watch return the current value of a key after an addition, as EventState, instead of EventAdd. Use
// it to maintain a copy of the state. Since additions are executed in different orders, the events do not contain the
// resulting value, so the client has to read it. If a key changes quickly, one event may represent several changes.
func WithValues() WatchOption { return watchOption(func(w *Watch) { w.values = new(watchedValues) }) }

// watchedValues contains the values that a watch read because of additions.
type watchedValues struct {
	valuesAfterAdds map[string]Result // values for the EventAdd events that have arrived and were not returned yet
	// deliveredVersions contains the versions of values that the watch has returned. They may be newer than the next
	// events of the same key, which then must be skipped.
	deliveredVersions map[string]uint64
}

// withoutEarlierAdds removes the additions that are followed by another change of the same key.
func withoutEarlierAdds(events []wire.WatchEvent) []wire.WatchEvent {
	changes := map[string]int{}
	for i := range events {
		changes[string(events[i].Key)]++
	}
	var kept []wire.WatchEvent
	for i := range events {
		key := string(events[i].Key)
		changes[key]--
		if changes[key] == 0 || events[i].Kind != wire.WatchAdd {
			kept = append(kept, events[i])
		}
	}
	return kept
}

// fetchAddedValues reads the values for the next additions. Since the reads are linearizable and these additions are
// committed, the values always include the additions.
func (w *Watch) fetchAddedValues(ctx context.Context) error {
	v := w.values
	if v == nil || len(w.pendingEvents) == 0 || w.pendingEvents[0].Kind != wire.WatchAdd {
		return nil
	}
	if _, known := v.valuesAfterAdds[string(w.pendingEvents[0].Key)]; known {
		return nil
	}
	v.valuesAfterAdds = map[string]Result{}
	reads := map[string]*Pending{}
	for i := range w.pendingEvents {
		if w.pendingEvents[i].Kind == wire.WatchAdd && len(reads) < watchReadsInFlightMax {
			key := string(w.pendingEvents[i].Key)
			reads[key] = w.client.Begin(ctx, OpGet(key))
		}
	}
	var failed error
	for key, read := range reads {
		result, err := read.Wait()
		if err != nil {
			failed = err
			continue
		}
		v.valuesAfterAdds[key] = result
	}
	if _, known := v.valuesAfterAdds[string(w.pendingEvents[0].Key)]; known {
		return nil
	}
	return failed
}

// fillValue replaces an addition with the value that was read. It returns false if the event must be skipped.
func (v *watchedValues) fillValue(e *Event) bool {
	switch e.Type {
	case EventResync:
		v.deliveredVersions = nil
	case EventAdd:
		result := v.valuesAfterAdds[e.Key]
		delete(v.valuesAfterAdds, e.Key)
		if !result.Found {
			return false // the key was deleted after the addition, and an EventDelete follows
		}
		if v.deliveredVersions == nil {
			v.deliveredVersions = map[string]uint64{}
		}
		v.deliveredVersions[e.Key] = result.Version
		e.Type = EventState
		e.Value = result.Value
		e.Version = result.Version
		e.Delta = 0
	case EventPut, EventDelete, EventState:
		if e.Version <= v.deliveredVersions[e.Key] {
			return false
		}
		delete(v.deliveredVersions, e.Key)
	default:
	}
	return true
}
