package server

import "sync/atomic"

// Other goroutines often need a fact from the event loop, such as whether a user exists. Asking through the inbox would
// take a turn, and would hang if the loop does. So the loop publishes such facts as immutable values.

// publishedState is what the event loop and the other goroutines tell each other without the inbox.
type publishedState struct {
	// The event loop writes these.
	status           atomic.Pointer[Status]
	peerCommands     atomic.Pointer[[]string] // the commands of the other members
	users            atomic.Pointer[userTable]
	members          atomic.Pointer[publishedMembers]
	isCongested      atomic.Bool  // whether requests wait for this replica
	agreedTimeOffset atomic.Int64 // the agreed time minus now, or 0

	// The store writes this.
	lastStoreProgress atomic.Int64 // when the store last finished a step of a write, on the replica's clock

	// It reads these.
	damagedJournalReads atomic.Uint64 // reads of the journal that have ended at a damaged file
	draining            atomic.Bool   // set by Drain
	scrubCount          atomic.Uint64 // number of finished scrubs
	lastScrubEnd        atomic.Int64  // end of the last scrub, on the replica's clock
}
