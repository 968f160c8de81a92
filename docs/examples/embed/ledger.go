package main

import (
	"fmt"

	"github.com/epaxos/epaxos/commands"
)

const accounts = "account/"

// The errors that callers can recognize with errors.Is.
const (
	ErrAmount = commands.Error("the amount must be from 1 to a billion")
	ErrFunds  = commands.Error("not enough money")
)

// Payment moves money between two accounts. A deposit has no From.
type Payment struct {
	From, To string
	Amount   int64
}

// Deposit adds money to an account, and returns its balance.
var Deposit = commands.Define("deposit", func(p Payment) commands.Keys {
	return commands.Write(accounts + p.To)
}, credit)

// Transfer moves money, and returns the balance that is left. Transfers between other accounts do not delay it.
var Transfer = commands.Define("transfer",
	func(p Payment) commands.Keys { return commands.Write(accounts+p.From, accounts+p.To) },
	func(tx *commands.Tx, p Payment) (int64, error) {
		if _, err := credit(tx, p); err != nil {
			return 0, err
		}
		balance := add(tx, p.From, -p.Amount)
		if balance < 0 { // an error undoes all writes
			return 0, fmt.Errorf("%w: %s lacks %d", ErrFunds, p.From, -balance)
		}
		return balance, nil
	})

// Total returns the sum of all accounts at one moment. It only reads.
var Total = commands.Define("total",
	func(struct{}) commands.Keys { return commands.ReadPrefix(accounts) },
	func(tx *commands.Tx, _ struct{}) (total int64, err error) {
		for key := range tx.Scan(accounts) {
			balance, _ := tx.GetJSON[int64](key)
			total += balance
		}
		return total, nil
	})

func credit(tx *commands.Tx, p Payment) (int64, error) {
	if p.Amount < 1 || p.Amount > 1e9 {
		return 0, ErrAmount
	}
	return add(tx, p.To, p.Amount), nil
}

func add(tx *commands.Tx, account string, amount int64) int64 {
	balance, _ := tx.GetJSON[int64](accounts + account)
	tx.PutJSON(accounts+account, balance+amount)
	return balance + amount
}
