// Command embed is epaxos with the commands of a ledger. Its test runs them in three regions, one of which crashes.
//
//	go test .
//	go run . serve --dev    # and in a second terminal:
//	go run . call deposit '{"To": "ann", "Amount": 100}'
//	go run . call transfer '{"From": "ann", "To": "bob", "Amount": 30}'
//	go run . get account/bob
package main

import "github.com/epaxos/epaxos/cmd/epaxos/program"

func main() { program.Main(Deposit, Transfer, Total) }
