package recipes

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"

	"github.com/epaxos/epaxos/clients"
)

// Mirror is a copy of a span of keys in memory, which a watch keeps current. It is safe for concurrent use.
//
// Its reads need no network, and are stale: they lack the changes that are on their way, even those of this process.
// A key never goes back to an earlier value, unless the cluster is restored, and the changes of a transaction appear
// together. The mirror survives failovers. If its watch falls too far behind, it keeps its state until it has read
// the new one.
type Mirror struct {
	client *clients.Client
	stop   context.CancelCauseFunc
	done   chan struct{} // closed when the watch has ended

	mu      sync.RWMutex
	values  map[string][]byte
	changed chan struct{}
	err     error // why the watch has ended
}

// NewMirror reads a span, such as clients.Prefix("config/"), and keeps its copy current until Close is called. The copy
// includes all that the client has written and read before. The context only applies to this call.
func NewMirror(ctx context.Context, client *clients.Client, span clients.Span) (*Mirror, error) {
	watch, err := client.Watch(ctx, span, clients.WithState())
	var values map[string][]byte
	if err == nil {
		values, err = readState(ctx, watch.Next)
	}
	if err != nil {
		return nil, fmt.Errorf("mirror the keys from %q: %w", span.From, err)
	}
	m := &Mirror{client: client, done: make(chan struct{}), values: values, changed: make(chan struct{})}
	ctx, m.stop = context.WithCancelCause(context.Background())
	go func() {
		defer close(m.done)
		err := m.follow(ctx, watch)
		m.publish(func() { m.err = fmt.Errorf("the mirror has stopped: %w", err) })
	}()
	return m, nil
}

// Get returns the value of a key, which must not be modified.
func (m *Mirror) Get(key string) (value []byte, found bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	value, found = m.values[key]
	return value, found
}

// All returns a new map with all keys at one moment. The values must not be modified.
func (m *Mirror) All() map[string][]byte {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return maps.Clone(m.values)
}

// Changed returns a channel that is closed at the next change, or when the mirror stops. To miss no change, call it
// before you read. Once the mirror has stopped, nothing changes any more, and Err says why.
func (m *Mirror) Changed() <-chan struct{} {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.changed
}

// Err returns nil while changes can arrive, so it suits a health check. It returns clients.ErrIsolated while the client
// reaches no quorum; the mirror catches up afterwards. Other errors mean that it has stopped, for example after Close,
// or because the user may no longer read the span. In all cases, it keeps its last state.
func (m *Mirror) Err() error {
	m.mu.RLock()
	err := m.err
	m.mu.RUnlock()
	if err == nil && !m.client.HasQuorum() {
		return clients.ErrIsolated
	}
	return err
}

// Close stops the mirror. Err then matches ErrClosed.
func (m *Mirror) Close() {
	m.stop(ErrClosed)
	<-m.done
}

// follow applies the events of the watch until an error that a retry cannot fix.
func (m *Mirror) follow(ctx context.Context, watch *clients.Watch) error {
	next := func(ctx context.Context) (clients.Event, error) {
		for {
			event, err := watch.Next(ctx)
			if ctx.Err() == nil && !clients.IsRetryable(err) {
				return event, err
			}
			if err := sleep(ctx, backoffMin); err != nil {
				return event, err
			}
		}
	}
	var command []clients.Event
	for {
		event, err := next(ctx)
		if err != nil {
			return err
		}
		if event.Type == clients.EventResync {
			values, err := readState(ctx, next)
			if err != nil {
				return err
			}
			m.publish(func() { m.values, command = values, nil })
		} else {
			command = append(command, event)
			if !event.More {
				m.publish(func() {
					for _, event := range command {
						applyEvent(m.values, event)
					}
				})
				command = nil
			}
		}
	}
}

// publish changes the mirror, and wakes those who wait for that.
func (m *Mirror) publish(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	close(m.changed)
	m.changed = make(chan struct{})
}

// readState returns the state that the events up to the next EventCurrent describe.
func readState(ctx context.Context, next func(context.Context) (clients.Event, error)) (map[string][]byte, error) {
	values := map[string][]byte{}
	for {
		event, err := next(ctx)
		if err != nil || event.Type == clients.EventCurrent {
			return values, err
		}
		applyEvent(values, event)
	}
}

func applyEvent(values map[string][]byte, event clients.Event) {
	switch event.Type {
	case clients.EventState, clients.EventPut:
		values[event.Key] = event.Value
	case clients.EventDelete:
		delete(values, event.Key)
	case clients.EventAdd: // WithValues would read the sum, which may belong to a later transaction
		before, _ := strconv.ParseInt(string(values[event.Key]), 10, 64) // the key is a number or missing
		values[event.Key] = strconv.AppendInt(nil, before+event.Delta, 10)
	case clients.EventResync:
		clear(values)
	}
}
