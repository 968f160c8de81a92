package execution

import "github.com/epaxos/epaxos/epaxos"

// Description is what a replica needs to know about a request before it executes it. The goroutine that receives the
// request asks the state machine once, so that the event loop need not decode the payload.
type Description struct {
	Footprint  epaxos.Footprint
	Operations int    // how many comparisons and operations it executes at most; 0 if that is unknown
	Command    string // the ID of the application's command that it calls, if any
	Grows      bool   // whether it can make the state larger, see Grower
	SetsTTL    bool   // whether it gives a key a time to live, see Expirer

	// ChoiceKeysMax is how many keys it leaves to the leader of its instance. Unless that is 0, the first access of the
	// footprint writes their prefix (rule I1).
	ChoiceKeysMax int

	StoresTime bool // whether it stores View.RequestTime, apart from the start of a TTL

	// A user at its quota must be able to finish its work, because nothing else makes room (rule U9).
	OnlyMovesData bool // whether it adds next to nothing although it writes, so that no quota applies
	FinishesWork  bool // whether it only adds data if it finishes work, so that it may exceed the quota a little
	// MayFinishWork is for a request whose effects are not known in advance. It counts as FinishesWork if one of these
	// keys exists.
	MayFinishWork []string

	FormatLevel uint32 // the lowest format level at which all replicas can execute it; 0 for any
	Feature     string // what needs this level, for a refusal

	// Unacceptable is why a replica must not accept the request from a client, or nil. Replicas still execute such a
	// request if an earlier version has accepted it.
	Unacceptable error
}
