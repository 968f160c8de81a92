package kvjson

import (
	"errors"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/strictjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// Txn is a transaction.
type Txn struct {
	If    []Condition `json:"if,omitempty"`
	Then  []Op        `json:"then,omitempty"`
	Else  []Op        `json:"else,omitempty"`
	Ack   Receipt     `json:"ack,omitzero" doc:"A receipt. Then also removes its job. A stale attempt writes nothing."`
	Final bool        `json:"final,omitempty" doc:"No undo may take the transaction back."`

	// jobRequiredByElse is the job of Ack if Else writes, and otherwise nil. Else also runs if the attempt of that job is
	// over, and must then not take effect.
	jobRequiredByElse *recipes.Job
}

// Decode decodes a request, such as a Txn or an Op. The error is a *strictjson.Error.
func Decode(data []byte, request any) error {
	return strictjson.Unmarshal(data, request, 3*wire.OpsMax) // the client checks each of the three lists
}

// Validate applies defaults and validates the transaction. It replaces Ack by a last condition and a last operation.
func (s *Txn) Validate() error {
	if job := s.Ack.Job; job != nil {
		s.If = append(s.If, Condition{Key: Key(job.Key), Version: &job.Version})
		s.Then, s.Ack = append(s.Then, Op{Name: "del", Key: Key(job.Key)}), Receipt{}
		if slices.ContainsFunc(s.Else, func(op Op) bool { return !OpKinds[op.Name].ReadsOnly }) {
			s.jobRequiredByElse = job
		}
	}
	if len(s.If)+len(s.Then)+len(s.Else) == 0 {
		return errors.New(`the transaction is empty: see "epaxos txn --help"`)
	}
	for i := range s.If {
		if err := s.If[i].validate(); err != nil {
			return fmt.Errorf("condition %d: %w", i+1, err)
		}
	}
	for _, branch := range []struct {
		name string
		ops  []Op
	}{{"then", s.Then}, {"else", s.Else}} {
		for i := range branch.ops {
			if err := branch.ops[i].Validate(); err != nil {
				return fmt.Errorf("operation %d of %s: %w", i+1, branch.name, err)
			}
		}
	}
	return nil
}

// Build adds the conditions and operations of a valid transaction to txn.
func (s *Txn) Build(txn *clients.Txn) *clients.Txn {
	for _, condition := range s.If {
		txn.If(condition.toCompare())
	}
	for _, op := range s.Then {
		txn.Then(op.ToClientOp())
	}
	for _, op := range s.Else {
		txn.Else(op.ToClientOp())
	}
	if s.jobRequiredByElse != nil {
		txn.Else(clients.OpCheckJob(s.jobRequiredByElse.Key, s.jobRequiredByElse.Version))
	}
	if s.Final {
		txn.Final()
	}
	return txn
}

// Commit commits what Build has returned. If neither branch has run because the attempt of the job in Ack is over, it
// returns a result without operations, and no error.
func (s *Txn) Commit(txn *clients.Txn, options ...clients.ReadOption) (TxnResult, error) {
	result, err := txn.Commit(options...)
	if failure, ok := errors.AsType[*clients.Error](err); ok && errors.Is(err, recipes.ErrStaleJob) {
		result, err = clients.TxnResult{Replica: failure.Replica}, nil
	}
	if !result.Succeeded {
		result.Results = result.Results[:min(len(result.Results), len(s.Else))] // without the check of jobRequiredByElse
	}
	return NewTxnResult(s, result), err
}
