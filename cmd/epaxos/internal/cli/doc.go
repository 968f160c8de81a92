// Package cli contains what all commands of epaxos share: their environment, the connection to a cluster, exit codes,
// output formats and the layout of the help.
package cli
