package httpapi

import (
	"bytes"
	"hash/maphash"
	"sync"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/kvjson"
)

// sharedValues lets the streams of one user share the JSON of a value. So a change that thousands of streams report is
// encoded once, and counts once. It is safe for concurrent use.
type sharedValues struct {
	seed        maphash.Seed
	reservation *memory.Reservation // the values that have holders

	mu           sync.Mutex
	recentValues map[valueID]*sharedValue // also without holders: a fast stream is done before the next one begins
	recentBytes  int
}

// valueID identifies a value. The hash is needed because a restore or concurrent additions can repeat a version.
type valueID struct {
	key           string
	version, hash uint64
}

type sharedValue struct {
	jsonField   []byte // "value":"..." or "value_base64":"..."
	holderCount int    // the streams that are sending it; protected by sharedValues.mu
}

func newSharedValues(reserved *memory.Reservation) *sharedValues {
	return &sharedValues{seed: maphash.MakeSeed(), reservation: reserved, recentValues: map[valueID]*sharedValue{}}
}

// hold returns the value of an event, which the caller must release. It returns nil if the user has no memory for it.
func (s *sharedValues) hold(e *clients.Event) *sharedValue {
	id := valueID{e.Key, e.Version, maphash.Bytes(s.seed, e.Value)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recentValues[id] == nil {
		s.mu.Unlock() // streams must not queue up here, each with its own copy of the value
		object := appendJSON(nil, kvjson.NewValue(e.Value))
		s.mu.Lock()
		s.remember(id, &sharedValue{jsonField: bytes.Trim(object, "{}\n")})
	}
	v := s.recentValues[id]
	if v.holderCount == 0 && !s.reservation.TryGrow(len(v.jsonField)) {
		return nil
	}
	v.holderCount++
	return v
}

// remember adds a value, unless another stream has done so meanwhile. mu must be held.
func (s *sharedValues) remember(id valueID, v *sharedValue) {
	if s.recentValues[id] != nil {
		return
	}
	if s.recentBytes > recentValuesBytesMax {
		clear(s.recentValues)
		s.recentBytes = 0
	}
	s.recentValues[id] = v
	s.recentBytes += len(id.key) + len(v.jsonField)
}

func (s *sharedValues) release(values []*sharedValue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range values {
		v.holderCount--
		if v.holderCount == 0 {
			s.reservation.Release(len(v.jsonField))
		}
	}
}
