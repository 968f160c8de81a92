// Package upgrade runs the programs of two versions together ("make upgrade"). It builds an earlier commit from the
// history, and upgrades its replicas one at a time under load.
//
// testdata/application is the program of the replicas, with a typed command, and a part of the load. It only uses
// public packages, and is built with both versions.
package upgrade
