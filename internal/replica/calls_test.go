package replica_test

import (
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/wire"
)

// newCallCluster starts three nodes with the command "set", and returns a function that calls it for a key.
func newCallCluster(t *testing.T, adapt func(*replica.Config)) (*testCluster, func(node int, key string) epaxos.ProposalID) {
	keys := func(key string) commands.Keys { return commands.Write(key) }
	machine := state.NewMachine(commands.Machine(commands.Define("set", keys, func(tx *commands.Tx, key string) (bool, error) {
		tx.Put(key, []byte("set"))
		return true, nil
	})))
	c := newTestCluster(t, 3)
	for i := range c.configs {
		c.configs[i].Machine = machine
		adapt(&c.configs[i])
	}
	c.withoutHomes().runFor(time.Second)
	offer, _ := machine.Program()
	codec, _, err := wire.NewValueCodec(reflect.TypeFor[string](), nil)
	require.NoError(t, err)
	return c, func(node int, key string) epaxos.ProposalID {
		args, err := codec.Append(nil, &key)
		require.NoError(t, err)
		payload := wire.AppendCall(nil, offer.Commands[0], args)
		footprint, err := machine.Footprint(payload)
		require.NoError(t, err)
		return c.propose(node, epaxos.Request{Payload: payload}, footprint)
	}
}

// hangingRunner never ends a function.
type hangingRunner struct{}

func (r hangingRunner) Run(string, func()) calls.Running { return r }
func (hangingRunner) HasEnded() bool                     { return false }
func (hangingRunner) GiveUp()                            {}
func (hangingRunner) NewMutex() state.Mutex              { return new(sync.Mutex) }

// Rule Y8.
func TestCallOfAHangingFunctionEnds(t *testing.T) {
	c, call := newCallCluster(t, func(config *replica.Config) { config.Runner = hangingRunner{} })
	id := call(0, "a")
	c.runFor(2 * calls.RunTimeMax)
	require.Contains(t, c.answers, id, "violation of progress: the call waits for its function")
	require.ErrorContains(t, c.answers[id].Failure, calls.OverdueText)
}
