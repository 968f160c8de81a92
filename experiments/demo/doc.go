// Package demo runs a complete cluster and its clients in one process, and measures what the clients observe. The
// replicas have real directories and use QUIC on loopback. By default, an emulator adds the round trips of a wide-area
// network.
//
// For each region, there is a replica and a clients.Client, which all simulated clients of the region share. They
// wait for the end of an operation before they send the next one (a closed loop). The clients are at a separate site,
// with no distance to their replica, so that they survive its crash. Package bench generates and measures the load.
//
// The page is the status page of package admin. page.js adds the view of the clients, and the controls. None of this is
// part of a replica.
package demo
