package epaxos

// Record is the state of an instance that must survive a crash. Records must be replayed in the order in which they
// were saved. A later record replaces the earlier one, except for fields that are not set.
type Record struct {
	ID       InstanceID
	Phase    Phase
	Promised Ballot
	Accepted Ballot
	NoOp     bool         // whether the value is a no-op and not the initial command
	Command  *Command     // the initial command; nil if unknown or if an earlier record contains it
	Initial  Dependencies // nil if unknown
	Deps     Dependencies // nil if Phase is Initial
}
