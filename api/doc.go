// Package api defines what replicas tell their clients: outcomes, members, users and diagnostics. Both package server
// and package clients use these types. Programs need not import it, because clients has an alias for each of them.
package api

import "github.com/epaxos/epaxos/epaxos"

// ReplicaID identifies a replica. IDs are never reused.
type ReplicaID = epaxos.ReplicaID

// LineageID identifies the data of a cluster. Each restore creates a new lineage.
type LineageID = epaxos.LineageID
