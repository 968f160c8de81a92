// Package gateway is the server side of package clients. It accepts requests from clients and passes them to a
// Proposer. Package server uses it.
//
//	g := gateway.New(gateway.Config{Proposer: replica, OnConnAdmitted: transport.ReleaseHandshakeSlot, ...})
//	for {
//		conn, err := host.AcceptClient(ctx)
//		...
//		go g.Serve(conn)
//	}
//
// # Limits
//
// These limits keep clients from using up the memory of the replica:
//
//   - Frames have at most wire.ClientFrameBytesMax bytes. The gateway checks the length before it reads them.
//   - The requests that the proposer has are limited per connection and in total. The gateway rejects further ones as
//     "overloaded, not applied, retry". A request counts until the proposer has answered it, even if its deadline has
//     passed or the client has disconnected, because it uses memory for that long.
//   - Users share connections, receive windows, requests, watches and unread responses (rule U7). A share belongs to
//     the user, so it does not help to connect again. Nothing is taken back from a user.
//   - If requests arrive faster than the replica can execute them, the gateway rejects those whose responses would
//     probably be late.
//   - A client that does not read is disconnected, see Config.OutboxBytesMax and Config.WriteTimeout.
//
// # Goroutines
//
// There are two goroutines per connection, one of which is the caller of Serve, and a single one for all timeouts.
// The goroutine that reads a connection calls Propose, and any goroutine can provide the result. There is no need for
// a goroutine or a timer per request.
//
// # Deadlines
//
// A client includes in each request how long it is going to wait. The deadline is passed to the proposer in
// Request.Deadline. If the request has not been proposed by then, the proposer must return "timeout, not applied".
// Shortly after the deadline, the gateway itself responds with "timeout, outcome unknown".
//
// # Shutdown
//
// Drain sends the clients to other replicas, rejects new requests and waits for those in flight. After that, Close
// sends the remaining responses, waits until the clients have disconnected, and ends all goroutines.
package gateway
