// Package erasure tests that a purge erases what it names, and nothing else (rules H18, S15 and U6).
//
// Twin clusters get the same seeded requests about three customers, through the Go client, the command line, HTTP,
// Redis and Consul. All names, values, job IDs, reasons, arguments and refusals of a customer contain its random tag.
// Both twins then delete one customer, but only one purges it. The same probes follow in both, as each user and at
// each member, and again after a restore:
//
//   - No response of the purged twin has the tag, in any encoding, except a retry by the user who has sent the request.
//     The other twin must show the tag where a probe reads the past, or the search would be blind.
//   - All responses are equal, with times and IDs masked. Only those that read the past of the purged keys may differ,
//     and those that show the load of a replica.
//
// A kind of request or an HTTP path fails the test until a step or a probe uses it. So each new way to read the store
// meets a purge:
//
//	make campaign NAME=erasure SEED=7 RUNS=1
//
// The package lies among those of the program, because it runs the command line in its own process.
package erasure
