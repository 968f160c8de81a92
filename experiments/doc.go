// Package experiments defines the experiments that compare EPaxos* with other protocols of the Paxos family.
//
// An experiment is a list of points (package measure) and a function that turns their results into findings, figures
// and tables (package report).
//
// A Runner executes each point, in virtual time (package virtual) or on real replicas (package live).
package experiments
