package epaxos

import "time"

// instance is the state of an instance on this replica. The first group of fields is saved in a Record and survives a
// crash. The second group does not.
//
// Invariants, some of which assertInvariants checks:
//  1. promised >= accepted, and neither ever decreases.
//  2. phase never decreases. From Accepted on, accepted is the ballot of the value.
//  3. From PreAccepted on, deps is known. initial and command never change once they are known.
//  4. If the command is known, it is in the conflict index, whatever the outcome of the instance.
type instance struct {
	id          InstanceID
	column      int
	phase       Phase
	noOp        bool
	promised    Ballot
	accepted    Ballot
	command     *Command
	initialDeps Dependencies
	deps        Dependencies

	commandSaved bool   // whether a record already contains the command
	recordIndex  int    // index in Ready.Records, valid if recordTurn is the current turn
	recordTurn   uint64 // the turn that recordIndex refers to
	syncTurn     uint64 // the last turn with a record that must be synced
	hasTimeout   bool   // whether the instance is in Replica.timeouts
	executed     bool   // whether this replica has executed it
	// isLedHere is set if this replica has proposed the instance since it started. It then counts as in flight until it is
	// executed.
	isLedHere        bool
	hadDifferentDeps bool          // whether it took the slow path because a voter knew other dependencies
	knownBy          columnSet     // voters that have voted for the command, and thus have it on disk (rule B4)
	knownAt          time.Duration // when it became known
	progressAt       time.Duration // when it became known or last made progress
	fetchedAt        time.Duration // when this replica last requested its decision
	tryRecoverAt     time.Duration // when this replica last sent TryRecover for it
	backOffUntil     time.Duration // no recovery before this time (back-off)
	highestRefusal   Ballot        // the highest ballot in a Refusal
	equalVotes       columnSet     // own instances: the voters whose votes equal the initial dependencies
	fastQuorumAt     time.Duration // when equalVotes became a fast quorum; 0 before, and after a sure quorum
	openVotes        *openVotes    // those that have arrived, until the commit; nil if there are none (rule P7)
	earlyCommit      *Commit       // a Commit that has arrived before the command (rule C3)
	round            *round        // the current attempt of this replica, or nil
	proposals        []ProposalID  // one for each request, if proposed by this replica since it started
}

// value returns the current value, including the command.
func (in *instance) value() Value {
	switch {
	case in.noOp:
		return Value{Kind: NoOp}
	case in.command != nil:
		return Value{Kind: Full, Command: in.command}
	default:
		return Value{}
	}
}

// withoutLargeCommand returns a value for a receiver that has been sent its command before.
func (v Value) withoutLargeCommand() Value {
	if v.Kind == Full && v.Command.Size() > inlineCommandBytesMax {
		return Value{Kind: Known}
	}
	return v
}

// valueWithCommand returns a value with its command. It returns false if this replica does not have the command yet.
func (in *instance) valueWithCommand(v Value) (Value, bool) {
	if v.Kind == Known {
		return Value{Kind: Full, Command: in.command}, in.command != nil
	}
	return v, true
}

// contradicts reports whether a Commit contradicts a value that this replica has accepted at the same or a higher
// ballot. Since there is only one command per instance, the commands need not be compared.
func (in *instance) contradicts(ballot Ballot, value Value, deps Dependencies) bool {
	mustBeEqual := in.phase == Accepted && !in.accepted.Less(ballot)
	return mustBeEqual && (in.noOp != (value.Kind == NoOp) || !in.deps.Equal(deps))
}

// roundStage is a step of an attempt to commit an instance.
type roundStage uint8

const (
	preAccepting roundStage = iota + 1
	accepting
	recovering
	validating
	awaitingConflicts
)

// round is an attempt of this replica to commit an instance, using a single ballot. A reply only counts if it belongs
// to the current stage and ballot (rule G1).
type round struct {
	stage     roundStage
	ballot    Ballot
	sentAt    time.Duration   // when we first sent the requests of this stage
	resentAt  []time.Duration // by column: when we last repeated a request; nil if we never have
	startedAt time.Duration
	votes     columnSet // voters that have responded in this stage
	lastVoter ReplicaID // preAccepting, accepting: the voter that responded last
	refusals  columnSet // voters that have refused ballot 0

	readerWait readerWait // preAccepting, accepting

	depsUnion       Dependencies  // preAccepting: the union of all replies
	hasSentOpenVote bool          // preAccepting: whether the leader has sent its own vote (rule P7)
	voteDeadline    time.Duration // preAccepting: when to stop waiting for more votes; 0 before there is a slow quorum

	value Value        // accepting, validating, awaiting: the proposal
	deps  Dependencies // the dependencies of value

	replies          []*RecoverReply // recovering and later: the replies by column
	validationQuorum columnSet       // validating, awaiting: the replicas that must respond (Q in Figure 3)
	conflicts        []Conflict      // validating, awaiting: sorted, without duplicates (I in Figure 3)
}
