package main

import (
	"encoding/json"
	"errors"
	"strconv"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
)

// ledger is a state machine that stores the balance of each account as a decimal number. It has no fields. Its results
// only depend on the view and the request, so they are the same on every replica.
type ledger struct{}

// request is a request of a client. Exactly one field is set.
type request struct {
	Deposit  *deposit  `json:",omitempty"`
	Transfer *transfer `json:",omitempty"`
	Sum      []string  `json:",omitempty"`
}

type deposit struct {
	Account string
	Amount  int64
}

type transfer struct {
	From, To string
	Amount   int64
}

// response is the result of a request. If a transfer is refused, this is also a result, and the same on every replica.
type response struct {
	Balance int64
	Refused bool
}

func (r request) encode() []byte {
	payload, err := json.Marshal(r)
	if err != nil {
		panic(err) // cannot happen with strings and numbers
	}
	return payload
}

func decodeResponse(result []byte) (response, error) {
	var a response
	err := json.Unmarshal(result, &a)
	return a, err
}

// Footprint returns the accounts that a request may read or write. Replicas use it to find requests that interfere, and
// execute only those in the same order. Requests for different accounts do not interfere, nor do two reads.
func (ledger) Footprint(payload []byte) (epaxos.Footprint, error) {
	var r request
	if err := json.Unmarshal(payload, &r); err != nil {
		return nil, err
	}
	switch {
	case r.Deposit != nil:
		return epaxos.Footprint{{Mode: epaxos.Write, Key: r.Deposit.Account}}, nil
	case r.Transfer != nil && r.Transfer.From != r.Transfer.To && r.Transfer.Amount > 0:
		return epaxos.Footprint{
			{Mode: epaxos.Write, Key: r.Transfer.From}, {Mode: epaxos.Write, Key: r.Transfer.To},
		}, nil
	case len(r.Sum) > 0:
		var f epaxos.Footprint
		for _, account := range r.Sum {
			f = append(f, epaxos.Access{Mode: epaxos.Read, Key: account})
		}
		return f, nil
	}
	return nil, errors.New("need a deposit, a transfer between two accounts, or accounts to sum")
}

// Apply executes a request. Footprint has already accepted it.
func (ledger) Apply(view execution.View, payload []byte) ([]byte, error) {
	var r request
	if err := json.Unmarshal(payload, &r); err != nil {
		return nil, err
	}
	a, err := r.apply(accounts{view})
	if err != nil {
		return nil, err // the state is damaged, so the replica stops
	}
	return json.Marshal(a)
}

func (r *request) apply(all accounts) (response, error) {
	switch {
	case r.Deposit != nil:
		balance, err := all.balance(r.Deposit.Account)
		all.set(r.Deposit.Account, balance+r.Deposit.Amount)
		return response{Balance: balance + r.Deposit.Amount}, err
	case r.Transfer != nil:
		return r.Transfer.apply(all)
	}
	var sum int64
	for _, account := range r.Sum {
		balance, err := all.balance(account)
		if err != nil {
			return response{}, err
		}
		sum += balance
	}
	return response{Balance: sum}, nil
}

func (t *transfer) apply(all accounts) (response, error) {
	from, err := all.balance(t.From)
	if err != nil || from < t.Amount {
		return response{Balance: from, Refused: true}, err
	}
	to, err := all.balance(t.To)
	if err != nil {
		return response{}, err
	}
	all.set(t.From, from-t.Amount)
	all.set(t.To, to+t.Amount)
	return response{Balance: from - t.Amount}, nil
}

// accounts reads and writes balances in a view.
type accounts struct{ execution.View }

func (a accounts) balance(account string) (int64, error) {
	text, found := a.Get(account)
	if !found {
		return 0, nil
	}
	return strconv.ParseInt(string(text), 10, 64)
}

func (a accounts) set(account string, balance int64) {
	a.Put(account, strconv.AppendInt(nil, balance, 10))
}
