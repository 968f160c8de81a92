// Package bench generates load on a cluster and measures what clients observe.
//
// In an open loop, requests are sent at the times of a Poisson process, regardless of earlier responses. Latency is
// measured from the time when a request was due. If the cluster stops for a while, all requests that are due in that
// time are delayed, but none of them is omitted (no coordinated omission). In a closed loop, a client waits for the
// response before it sends its next request.
//
// If there is no response to an operation, the result says whether it had no effect or an unknown one. After the load
// has ended, unknown outcomes are looked up, provided that the operations have request IDs.
package bench
