package replica_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rules M6 and Y9: calls that have shared an instance at format level 2 are proposed again with the keys of all of them.
func TestPackedCallsSurviveTheRaiseToLevel3(t *testing.T) {
	keys := func(key string) commands.Keys { return commands.Write(key) }
	machine := state.NewMachine(commands.Machine(commands.Define("set", keys, func(tx *commands.Tx, key string) (bool, error) {
		tx.Put(key, []byte("set"))
		return true, nil
	})))
	c := newTestCluster(t, 3)
	for i := range c.configs {
		c.configs[i].Members.Format, c.configs[i].Machine = 2, machine
	}
	c.withoutHomes().runFor(time.Second)
	offer, _ := machine.Program()
	codec, _, err := wire.NewValueCodec(reflect.TypeFor[string](), nil)
	require.NoError(t, err)

	c.drop = func(e epaxos.Envelope) bool { return e.From == 3 }
	calls := map[string]epaxos.ProposalID{}
	for _, key := range []string{"a", "b"} {
		args, err := codec.Append(nil, &key)
		require.NoError(t, err)
		payload := wire.AppendCall(nil, offer.Commands[0], args)
		footprint, err := machine.Footprint(payload)
		require.NoError(t, err)
		calls[key] = c.propose(2, epaxos.Request{Payload: payload}, footprint)
	}
	c.turn(2)
	c.reconfigure(0, func(m *wire.Members) { m.Format = 3 })
	c.runFor(time.Second)
	require.Equal(t, []epaxos.Epoch{2, 2, 2}, c.epochs())
	c.drop = nil
	c.runFor(5 * time.Second)
	for key, id := range calls {
		require.Nil(t, c.mustAnswer(id).Failure, "the call for %q", key)
		require.Equal(t, "set", c.resultValue(c.readAndRun(0, key, wire.Linearizable, wire.ReadToken{})))
	}
}
