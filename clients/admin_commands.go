package clients

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// SlowWrites returns the slowest writes that a replica has led in the last five to ten minutes, including those in
// flight. If replica is 0, it asks the nearest one. Only administrators can call it.
func (a Admin) SlowWrites(ctx context.Context, replica ReplicaID) ([]CommandInfo, error) {
	return a.commandInfos(ctx, Request{ReadOnly: true, Replica: replica}, wire.RequestSlowLog)
}

// InFlight returns the commands on a key that a replica has not executed, oldest first. If replica is 0, it asks the
// nearest one. The user must be able to read the key.
func (a Admin) InFlight(ctx context.Context, replica ReplicaID, key string) ([]CommandInfo, error) {
	return a.commandInfos(ctx, Request{ReadOnly: true, Replica: replica, Payload: []byte(key)}, wire.RequestInFlight)
}

func (a Admin) commandInfos(ctx context.Context, r Request, kind wire.RequestKind) ([]CommandInfo, error) {
	reply, err := a.client.startOperation(ctx, r, kind).Wait()
	if err != nil {
		return nil, err
	}
	var all []CommandInfo
	if err := json.Unmarshal(reply.Result, &all); err != nil {
		return nil, protocolError(reply.Replica, fmt.Errorf("read its list of commands: %w", err))
	}
	return all, nil
}
