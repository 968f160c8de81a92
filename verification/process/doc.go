// Package process tests real processes: the production binary with sockets, disks and signals.
//
// TestScenarios runs a table of scenarios. A scenario consists of a cluster, a load and a failure. The packages below
// provide the parts of such a test:
//
//	cluster   runs the replicas and the network between them
//	traffic   clients that read and write, and record the results
//	failure   causes failures and repairs them
//	validate  checks the results and the final state
//	report    saves everything if a check fails
//
// A scenario also fails if the clients did nothing, or if the failure did not happen.
package process
