// Command epaxos runs replicas of a leaderless key-value store, and is their client. Package program has all its code,
// so that applications can build it with commands of their own.
package main

import "github.com/epaxos/epaxos/cmd/epaxos/program"

func main() { program.Main() }
