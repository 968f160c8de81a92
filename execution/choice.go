package execution

// A request of the key-value machine can leave some of its keys to the leader of its instance, as a take of jobs does
// (section I of docs/internals/protocol). Only replicas use these types.

// Chooser finds such keys in the applied state of one replica. Nothing that it knows is replicated, and it may be
// wrong, because Apply checks each key again. It must only use keys for which isFree returns true.
type Chooser interface {
	// Choose returns a choice for each of some requests with this prefix. No two of them have a key in common.
	Choose(view View, prefix string, payloads [][]byte, room ChoiceRoom, isFree func(key string) bool) ([]Choice, error)
	// FindReady returns the first keys that Choose would use for a client with this time.
	FindReady(view View, prefix string, limit int, nowMillis uint64, isFree func(key string) bool) (ReadyKeys, error)
}

// Choice is what a leader has chosen for one request.
type Choice struct {
	Keys  []string // the request may write these
	Next  string   // the key that the leader would have tried next; empty if no other is ready
	Bytes int      // the size of the keys with their values
}

// ChoiceRoom limits the choices for one command.
type ChoiceRoom struct {
	Keys     int
	KeyBytes int
	Bytes    int // for Choice.Bytes; the last key may exceed it
}

// ReadyKeys is the result of Chooser.FindReady.
type ReadyKeys struct {
	Keys       []ReadyKey
	NextMillis uint64 // if the keys are fewer than the limit: when another one becomes ready; 0 if none does
	// SearchFrom is set if the search has stopped early. The next call continues at this key.
	SearchFrom string
}

// ReadyKey is a key that a request can get.
type ReadyKey struct {
	Key         string
	SinceMillis uint64 // the lowest time of a client for which it is ready
}
