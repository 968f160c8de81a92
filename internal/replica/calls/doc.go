// Package calls leads the calls of an application's commands (section Y of docs/internals/protocol).
//
// The function of a command is code of the application, which may differ between replicas, use a clock, or hang. So
// only the leader of a call runs it, and all replicas apply its effects. Each instance with the call is an attempt,
// which has these stages:
//
//  1. The core is about to create the instance, and the node calls Tracker.AddEffects (effects.go).
//  2. The function runs on a forecast of the state at the instance. If it is slow, it continues beside the event loop
//     (runs.go), and the attempt only says so.
//  3. All replicas execute the attempt. If its steps return what the function has seen, that decides the call.
//  4. Otherwise, the call waits at its leader, and then begins again. It may keep its place meanwhile (places.go).
//
// Safety only rests on stage 3, which is in package state. A fault in this package can only delay or fail a call.
package calls
