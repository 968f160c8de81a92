// Package epochs contains what a replica needs besides the core of its current epoch (section M of
// docs/internals/protocol). Previous serves the peers that are still in the epoch before, NextBuffer keeps the
// messages of those that are one ahead, and Renewal decides when to begin an epoch with the same members. This package
// is not a stable API.
package epochs
