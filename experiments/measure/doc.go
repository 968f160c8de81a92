// Package measure defines the parameters of a run (Point) and its measurements (Meter, Result). Runs in virtual time
// and on real replicas share them, so their results are comparable.
package measure
