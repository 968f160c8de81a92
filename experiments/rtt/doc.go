// Package rtt reads tables of measured round trips, and turns them into profiles for package wan.
//
// A table is JSON, or CSV with a matrix or a list of pairs:
//
//	{"sites": ["A", "B"], "rtt_ms": [[0, 80], [80, 0]]}
//
//	,A,B
//	A,0,80
//	B,80,0
//
//	A,B,80
package rtt
