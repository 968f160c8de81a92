package consul

import "github.com/epaxos/epaxos/clients"

// An undo leaves the steps of a lock alone, because they change keys with a lease (rule H16). But the semaphore of
// Consul's clients lists its holders in an ordinary key. Without a mark, an undo would give their slots to others.

// semaphoreFlags is what these clients store as the flags of such a key.
const semaphoreFlags = 0xe0f69a2baa414de0

func (op *kvOp) isSemaphoreStep() bool { return op.Flags == semaphoreFlags }

// newTxn begins a transaction. With isFinal, no undo takes it back.
func (r *request) newTxn(isFinal bool) *clients.Txn {
	txn := r.user.Client.Txn(r.ctx)
	if isFinal {
		txn.Final()
	}
	return txn
}
