// Package formats checks that the data directories and backups of all releases can still be opened
// (docs/compatibility.md).
//
// For each minor release, testdata contains the data directory of a replica that has crashed, and a backup of the same
// data. "make formats VERSION=0.2" creates them. The files of a published release must never be changed: if the test
// fails, so would an upgrade. They contain no certificates, which would expire.
package formats
