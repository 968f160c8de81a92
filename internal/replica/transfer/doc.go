// Package transfer copies the applied state of one replica to another (rules M9 to M11 and M17 in
// docs/internals/protocol). This package is not a stable API.
//
// The source sends a state, or its differences from one that the receiver includes, as a sequence of chunks. A window
// of them may be unacknowledged, so the transfer fills a long link, but is never faster than the receiver. It continues
// after lost messages and after a restart of either side.
//
// A replica has one of each of these types. They see it only through an Env, and never change its epoch.
//
//	Sender    sender.go               OnStateRequest chooses what to send, and Serve sends the chunks
//	Receiver  receiver.go, chunks.go  Tick chooses a source, and OnStateChunk and SaveChunks collect its chunks
//	          install.go              Install checks the complete state, and lets the replica save it
//	Bases     bases.go                decides which earlier states the store keeps, so that changes are enough
package transfer
