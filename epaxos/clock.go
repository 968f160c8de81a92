package epaxos

import "time"

// Package replica sends and handles these messages. They are only declared here so that they share the type Message,
// and must not be passed to Replica.Step.

// ClockQuery asks a voter for the time on its wall clock (rule E6).
type ClockQuery struct {
	Process uint64        // changes when the sender restarts
	SentAt  time.Duration // on the monotonic clock of the sender
}

// ClockReply is the reply to a ClockQuery.
type ClockReply struct {
	Query ClockQuery
	Time  time.Duration // since 1970; at most ClockTimeMax

	// The instances that the voter knows (rule E7).
	Epoch        Epoch
	HighestSlots Dependencies
}

// ClockTimeMax is the latest time that a wall clock may show. It is in the year 2116, and leaves room for sums.
const ClockTimeMax time.Duration = 1 << 62

func (ClockQuery) message() {}
func (ClockReply) message() {}
